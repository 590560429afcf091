# A tag such as v1.2.3 becomes a release with the files that `make release` builds.
name: release
on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  build:
    runs-on: ubuntu-latest
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - name: Check that the modules outbox and inbox have their tags
        run: for module in outbox inbox; do git tag --points-at HEAD | grep -Fx "$module/$GITHUB_REF_NAME"; done
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true # with the latest fixes of the standard library
          cache: false # a release contains nothing that another workflow has built
      - run: sudo --preserve-env=PATH,HOME make test-release # builds dist/ like `make release`, and installs the package in a fresh Debian, which needs root
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write # to create the release; this job runs no code of the repository
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." dist/*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
