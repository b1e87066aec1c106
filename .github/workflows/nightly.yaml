name: Nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
      - run: QUORATE_ADVISORIES=1 .ci/run deny
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 110
    strategy:
      fail-fast: false
      matrix:
        # All steps but `strict`, whose limits on latency need a machine that is not shared.
        step: [slow, sim, model, faults, lifecycle, restore, isolation, fuzz, sanitizers, clients, chart, machines,
               platforms, install, mutants, releases]
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" tests/long.sh ${{ matrix.step }}
