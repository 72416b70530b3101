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
  change:
    name: What a change must pass
    runs-on: ubuntu-24.04
    timeout-minutes: 60 # twice what it takes on two cores
    steps: &stages
      - &checkout
        uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - &python
        uses: actions/setup-python@v6
        with: {python-version: "3.15"}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-java@v5
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v6
        with: {node-version: "26"}
      - run: sudo .ci/install
      - run: sudo sysctl kernel.yama.ptrace_scope=0 # --pid reads the memory of the test clients
      - run: xargs .ci/run <<<"$STAGES" # without STAGES, those of a change

  weekly:
    name: ${{ matrix.name }}
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Whole incidents and interrupted runs
            stages: slow_table monitoring stories real_life
          - name: The previous release, coverage and simulated clusters
            stages: all_macos compare coverage long_simulation answers # coverage includes `slow`
          - name: Every alarm, on a fake clock and in real time
            stages: alarms real_alarms
          - name: The newest libraries, and each release of etcd
            stages: newest all_etcds
    env:
      STAGES: prepare ${{ matrix.stages }}
    steps: *stages

  macos:
    name: The demo and the tests on macOS
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - *checkout
      - *python
      - run: brew install etcd
      - run: make demo
      - run: env -u CI make test # with CI set, a test fails if one of Debian's programs is missing

  audit:
    name: Known vulnerabilities in the pinned dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - *checkout
      - *python
      - run: python -m pip install 'pip-audit>=2.10.1,<3'
      - run: pip-audit --strict --require-hashes --disable-pip -r requirements/constraints.txt
