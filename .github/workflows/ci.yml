name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, docs, unit, interop, package]
    uses: ./.github/workflows/stage.yml
    with:
      stage: ${{ matrix.stage }}

  clusters:
    strategy:
      fail-fast: false
      matrix:
        shard: [1/3, 2/3, 3/3]
    uses: ./.github/workflows/stage.yml
    with:
      stage: clusters
      shard: ${{ matrix.shard }}

  # The stage unit covers Node.js 20. Without CI=true, the tests that need other programs are skipped.
  node:
    strategy:
      fail-fast: false
      matrix:
        node: [22, 24, 26]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: ${{ matrix.node }}
      - run: npm ci && CI=false npm test

  # The test suites require Linux. Elsewhere, the package is built, installed, and used by the sample applications.
  platforms:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
        node: [20, 24]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 15
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: ${{ matrix.node }}
      - run: .ci/run platform
