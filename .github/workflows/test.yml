# Runs the first two tiers of tests on each push and pull request. This workflow has never run: see CONTRIBUTING.md.
name: test

on: [push, pull_request]

permissions:
  contents: read

concurrency: # a newer commit cancels the run of the same branch or pull request
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        python: ["3.15"] # as in setup.cfg
    container:
      image: python:${{ matrix.python }}-bookworm # `make tools` installs the tests' tools from Debian 12, as root
      # Tests create network namespaces and run podman. They also need a process 1 that reaps orphans.
      options: --privileged --init
      volumes: ["/var/lib/containers"] # podman's storage cannot lie on the container's overlay file system
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests run earlier releases from the history
          persist-credentials: false
      - name: Let root use the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory '*'
      - uses: actions/setup-node@v6 # Debian 12 has only Node.js 18
        with:
          node-version: 26
      - run: .ci/run

  pip: # the usual commands, without make and the lock files
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: pip install -e '.[test]'
      - run: pytest

  macos: # for development only; the other tests need Linux
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make venv
      - run: .venv/bin/pytest --noconftest tests/integration/test_other_systems.py -k macos
      - name: Fetch the chat from each node of `make cluster`
        run: |
          make cluster &
          for port in 8081 8082 8083; do
            curl --fail --retry 60 --retry-delay 1 --retry-all-errors --output /dev/null "http://127.0.0.1:$port/chat/"
          done
