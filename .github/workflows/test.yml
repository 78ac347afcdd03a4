# The targets that need only make and Python. `.ci/run` has all of them, but needs root on Debian.
name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: Linux amd64, runner: ubuntu-24.04, targets: test lint }
          - { name: Linux arm64, runner: ubuntu-24.04-arm, targets: test lint }
          - { name: macOS, runner: macos-15, targets: test }
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: make --keep-going ${{ matrix.targets }}
