# All checks, and the tests with the versions of PostgreSQL and RabbitMQ that people run. Each is a target of the Makefile, in a bare
# Debian.
name: test
on:
  push:
  pull_request:
  schedule:
    - cron: "0 4 * * 1" # the servers get new versions without a push

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {debian: bookworm, make: check} # PostgreSQL 15, RabbitMQ 3.10
          - {debian: trixie, make: test test-slow} # PostgreSQL 17, RabbitMQ 4.0
          - {debian: forky, make: test test-slow} # PostgreSQL 18, RabbitMQ 4.3
          - {debian: bookworm, make: test-frameworks}
          - {debian: trixie, make: test-frameworks}
          - {debian: bookworm, make: test-on POSTGRES=14}
          - {debian: bookworm, make: test-on POSTGRES=16}
          - {debian: bookworm, make: test-on POSTGRES=18 RABBITMQ=4.2}
    runs-on: ubuntu-latest
    container: debian:${{ matrix.debian }}
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26" # go.mod names the oldest version that works, which may have known vulnerabilities
          check-latest: true
      - uses: mamba-org/setup-micromamba@v2
      - run: make ${{ matrix.make }}
