# What a change must pass. Every job calls make or .ci/run, as any machine can.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # weekly, for the longer stages of .ci/run
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  python:
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        python: ["3.10", "3.11", "3.12", "3.13", "3.14", "3.15"]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: requirements/constraints.txt
      - run: sudo .ci/install
      - run: make test

  macos:
    name: The demo and the tests on macOS
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: brew install etcd
      - run: make demo
      - run: env -u CI make test # with CI set, a test fails if one of Debian's programs is missing

  whole:
    name: What a change must pass
    runs-on: ubuntu-24.04
    timeout-minutes: 60 # twice what it takes on two cores
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v6
        with: {node-version: "26"}
      - run: sudo .ci/install
      - run: sudo sysctl kernel.yama.ptrace_scope=0 # --pid reads the memory of the test clients
      - run: .ci/run

  audit:
    name: Known vulnerabilities in the pinned dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: python -m pip install 'pip-audit>=2.10,<3'
      - run: pip-audit --strict --require-hashes --disable-pip -r requirements/constraints.txt

  real-time:
    name: Whole incidents and interrupted runs
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v6
        with: {node-version: "26"}
      - run: sudo .ci/install
      - run: sudo sysctl kernel.yama.ptrace_scope=0
      - run: .ci/run prepare slow_table monitoring stories real_life

  long:
    name: The previous release, coverage and simulated clusters
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v6
        with: {node-version: "26"}
      - run: sudo .ci/install
      - run: sudo sysctl kernel.yama.ptrace_scope=0
      - run: .ci/run prepare all_macos compare coverage long_simulation answers # coverage includes `slow`

  newest:
    name: Each Python, and the oldest and newest libraries
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180 # six Pythons, one after another
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: | # the last one is python3
            3.10
            3.11
            3.12
            3.13
            3.14
            3.15
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v6
        with: {node-version: "26"}
      - run: sudo .ci/install
      - run: .ci/run prepare pythons oldest # pythons includes `newest`

  releases:
    name: Every test that meets etcd, on each of its releases
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v6
        with: {node-version: "26"}
      - run: sudo .ci/install
      - run: .ci/run prepare all_etcds
