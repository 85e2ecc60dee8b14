name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        stage: [sweeps, mutants, simulation, ecosystem]
    uses: ./.github/workflows/stage.yml
    with:
      stage: ${{ matrix.stage }}
      timeout-minutes: 300
