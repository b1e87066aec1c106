name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 70
    strategy:
      fail-fast: false
      matrix:
        # The steps of `.ci/run all`.
        step: [format, lint, proto, docs, deny, console, test, slow, interop]
    steps:
      - uses: actions/checkout@v7
        # The scripts compare with earlier releases.
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      # As root, because the tests of mounts and network namespaces must not be skipped.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run ${{ matrix.step }}
