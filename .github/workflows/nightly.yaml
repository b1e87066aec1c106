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
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
      - run: QUORATE_ADVISORIES=1 .ci/run deny
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      # All steps but `strict`, whose limits on latency need a machine that is not shared.
      - id: list
        shell: bash
        run: |
          steps=$(tests/long.sh --list | jq --raw-input --null-input --compact-output '[inputs] - ["strict"]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"
  long:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 110
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" tests/long.sh ${{ matrix.step }}
