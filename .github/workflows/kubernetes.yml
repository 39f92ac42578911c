# Tests the Helm chart on kind. This workflow has never run: see CONTRIBUTING.md.
name: kubernetes

on: [push, pull_request]

permissions:
  contents: read

concurrency: # a newer commit cancels the run of the same branch or pull request
  group: kubernetes-${{ github.ref }}
  cancel-in-progress: true

jobs:
  chart:
    runs-on: ubuntu-24.04 # includes Python, Node.js, Docker, kind, kubectl and Helm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the tests upgrade from the last release
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make venv
      - name: Build the images
        run: |
          docker build --tag wampha:test .
          docker build --tag wampha:test-plugins --target plugins .
          last=$(.venv/bin/python -c 'from tests.support.releases import LAST; print(LAST)')
          git archive "$last" | docker build --tag wampha:test-earlier -
      - name: Start kind
        run: |
          kind create cluster --wait 5m
          kind load docker-image wampha:test wampha:test-plugins wampha:test-earlier
      - run: make test-kubernetes CONTEXT=kind-kind IMAGE=wampha:test
