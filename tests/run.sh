#!/usr/bin/env bash
# Runs Rust tests with cargo-nextest, which it installs, including the slow ones that `cargo test` leaves out. Fails if
# no test is selected.
#
#   tests/run.sh [OPTION...] [FILTER...]      the tests whose names contain one of the filters
#
#   --suite=NAME      only the tests of this profile in .config/nextest.toml, with its timeout: `ci` or `slow`
#   --profile=NAME    the cargo profile
#   --slow            only the tests that `cargo test` leaves out
#
# Other options, such as --features=failpoints and --nocapture, go to `cargo nextest run`. Without an option that
# selects targets, the tests are those of tests/process, tests/internals and crates/ctl/tests; --tests selects all.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=tests/tools.sh
. tests/tools.sh
need_nextest

# Cargo builds a program for the tests of its own package: the server for `internals`, and quoratectl for `prompt`.
targets=(--test=process --test=internals --test=prompt)
export QUORATE_TEST_PROGRAMS_ARE_BUILT=1
ignored=all
options=()
for argument in "$@"; do
    case $argument in
        --suite=*) options+=("--profile=${argument#*=}") ;;
        --profile=*) options+=("--cargo-profile=${argument#*=}") ;;
        --slow) ignored=only ;;
        --tests) targets=(--tests) ;;
        --lib | --test | --test=* | --bin | --bin=* | -p | --package | --package=*)
            targets=() options+=("$argument")
            unset QUORATE_TEST_PROGRAMS_ARE_BUILT
            ;;
        *) options+=("$argument") ;;
    esac
done

log=$(mktemp)
trap 'rm -f "$log"' EXIT
status=0
cargo nextest run --locked --color=never --run-ignored="$ignored" "${targets[@]}" "${options[@]}" 2>&1 |
    tee "$log" || status=$?
tests/report.sh ran "$(sed -nE 's/^ *Summary \[.*\] ([0-9]+).*/\1/p' "$log")"
exit "$status"
