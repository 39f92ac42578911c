# Builds the release files when a version tag is pushed. This workflow has never run: see CONTRIBUTING.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04 # includes podman
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: make release-check ONLY=vulnerabilities || { cat build/release-check/*/vulnerabilities.log; exit 1; }
      - run: make release
        env:
          RELEASE_TAG: ${{ github.ref_name }}
      - uses: actions/upload-artifact@v6
        with:
          name: wampha-${{ github.ref_name }}
          path: dist/release/
          if-no-files-found: error
