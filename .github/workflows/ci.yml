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
