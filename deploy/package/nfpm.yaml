# The deb and rpm packages. scripts/release sets the variables. Each file has an owner and a mode here, so that the packages do not depend
# on the machine that builds them.
name: outbox-relay
version: ${VERSION}
arch: ${ARCH}
section: net
maintainer: The outbox-relay authors <outbox-relay@users.noreply.github.com>
homepage: https://github.com/outbox-relay/outbox-relay
license: MIT
description: |-
  publishes the events of a PostgreSQL outbox table to RabbitMQ
  Services save an event in the transaction that changes their data. The relay
  publishes it after the commit, and again after a failure.

recommends: [ca-certificates] # for TLS
overrides: # preinstall.sh needs useradd, which small systems lack
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd]} # the name of its package differs between distributions
rpm:
  buildhost: localhost
scripts:
  preinstall: deploy/package/preinstall.sh
  postinstall: deploy/package/postinstall.sh
  preremove: deploy/package/preremove.sh
  postremove: deploy/package/postremove.sh

contents:
  - src: dist/${NAME}/outbox-relay
    dst: /usr/bin/outbox-relay
    expand: true
    file_info: {owner: root, group: root, mode: 0755}
  - src: deploy/package/outbox-relay.service
    dst: /usr/lib/systemd/system/outbox-relay.service
    file_info: &text {owner: root, group: root, mode: 0644}

  # Administrators add the files with the URLs. The mode of the folder hides these files, whatever their own mode is.
  - dst: /etc/outbox-relay
    type: dir
    file_info: {owner: root, group: outbox-relay, mode: 0750}
  - {src: bin/reference/config.yaml, dst: /etc/outbox-relay/config.yaml, type: config|noreplace, file_info: *text}

  - {src: bin/reference/outbox-relay.1.gz, dst: /usr/share/man/man1/outbox-relay.1.gz, file_info: *text}
  - {src: bin/reference/completion.bash, dst: /usr/share/bash-completion/completions/outbox-relay, file_info: *text}
  - {src: bin/reference/completion.fish, dst: /usr/share/fish/vendor_completions.d/outbox-relay.fish, file_info: *text}
  - {src: bin/reference/completion.zsh, dst: /usr/share/zsh/vendor-completions/_outbox-relay, packager: deb, file_info: *text}
  - {src: bin/reference/completion.zsh, dst: /usr/share/zsh/site-functions/_outbox-relay, packager: rpm, file_info: *text}

  - {src: bin/reference/doc, dst: /usr/share/doc/outbox-relay, file_info: *text}
  - {src: bin/reference/changelog.gz, dst: /usr/share/doc/outbox-relay/changelog.gz, packager: deb, file_info: *text}
  # All licenses once more, where systems that install no documentation keep them.
  - {src: bin/reference/copyright, dst: /usr/share/doc/outbox-relay/copyright, packager: deb, file_info: *text}
  - {src: bin/reference/copyright, dst: /usr/share/licenses/outbox-relay/copyright, type: license, packager: rpm, file_info: *text}
