#!/usr/bin/env bash
# Runs the Rust tests whose names contain one of the filters, including the slow ones that `cargo test` leaves out.
# Fails if a filter matches no test.
#
#   tests/run.sh [OPTION...] FILTER...
#
#   --slow[=RUNNER]   adds the tests that are marked as slow, or those whose mark names RUNNER, as filters
#   --nocapture       shows the output of passing tests, too
#
# Other options go to `cargo test` and must be one word each, as in --features=failpoints. Without an option that
# selects targets, the tests are those of tests/it.
#
# An ignored test counts if its mark ends with "runs it", as in #[ignore = "slow: .ci/run runs it"]. The other ignored
# tests are measurements, or child processes of tests.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() {
    echo "tests/run.sh: $*" >&2
    exit 1
}

# The names of the functions whose `ignore` attribute matches the pattern $1.
marked() {
    find src crates tests -name '*.rs' -exec awk -v mark="^ *#.ignore = \"$1" '
        $0 ~ mark { is_marked = 1 }
        is_marked && match($0, /fn [a-z_0-9]+\(/) { print substr($0, RSTART + 3, RLENGTH - 4); is_marked = 0 }
    ' {} +
}

cargo=(cargo test --locked)
targets=(--test=it)
harness=()
filters=()
for argument in "$@"; do
    case $argument in
        --slow | --slow=*)
            runner=${argument#--slow}
            mapfile -t -O "${#filters[@]}" filters < <(marked "slow: ${runner#=}")
            ;;
        --nocapture) harness+=("$argument") ;;
        --lib | --tests | --test=* | --bin=*) targets=() cargo+=("$argument") ;;
        -*) cargo+=("$argument") ;;
        *) filters+=("$argument") ;;
    esac
done
cargo+=("${targets[@]}")
[ ${#filters[@]} -gt 0 ] || fail "no test is selected; see the header comment of this script"

"${cargo[@]}" --no-run
list() { "${cargo[@]}" --quiet -- --list "$@" "${filters[@]}" | sed -n 's/: test$//p'; }
matching=$(list)
ignored=$(list --ignored)
runnable=$(marked '.*runs it"')
tests=()
for name in $matching; do
    if ! grep -qxF "$name" <<<"$ignored" || grep -qxF "${name##*::}" <<<"$runnable"; then tests+=("$name"); fi
done
for filter in "${filters[@]}"; do
    [[ "${tests[*]}" == *"$filter"* ]] || fail "no test matches '$filter'"
done

tests/report.sh ran "${#tests[@]}"
"${cargo[@]}" --no-fail-fast -- --exact --include-ignored "${harness[@]}" "${tests[@]}"
