#!/usr/bin/env bash
# The tests that take too long for every change: run them before landing a change to raft, wal, state or storage.
#
#   tests/long.sh            all steps, which takes hours
#   tests/long.sh STEP...    only these: slow sim faults isolation fuzz sanitizers clients mutants releases
#
#   slow      the slow tests, which `cargo test` leaves out
#   sim       2,000 fresh seeds of the simulation (QUORATE_SIM_SEEDS=A..B: these)
#   faults    kills, power loss, replaced machines, elections of programs and failpoints, many rounds of each
#   isolation  every command of every API at its largest size costs no other client its lock
#   fuzz      random input for every decoder, 30 seconds each: six minutes on two cores
#   sanitizers  the tests of scripts and their fuzzer, with Lua under ASan and UBSan
#   clients   real clients, and applications of Redis libraries
#   mutants   every planted bug is detected
#   releases  members of earlier releases and of this one form a cluster
#
# Each step stops its own processes, is limited to an hour and a half, and prints how many tests it ran and what it
# skipped. A selection that matches no test fails. If a step fails, the others still run, and the script fails at the
# end. QUORATE_PROFILE selects another of cargo's profiles than `optimized`, such as `dev` or `release`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

step_seconds_max=5400
profile=${QUORATE_PROFILE:-optimized}

say() { printf '[long] %s\n' "$*"; }
run() { tests/run.sh --profile="$profile" "$@"; }

step_slow() { QUORATE_KILLS=${QUORATE_KILLS:-50} tests/oracles.sh tests/run.sh --profile="$profile" --tests --slow; }

step_sim() {
    local first=$((10000000 + $(date +%s) % 1000000 * 1000))
    QUORATE_SIM_SEEDS=${QUORATE_SIM_SEEDS:-$first..$((first + 2000))} run --nocapture sim::
}

step_faults() {
    local status=0
    QUORATE_KILLS=${QUORATE_KILLS:-50} run crash:: || status=1
    QUORATE_POWER_CYCLES=${QUORATE_POWER_CYCLES:-60} run power_loss:: || status=1
    QUORATE_CHANGES=${QUORATE_CHANGES:-50} run replacement:: || status=1
    QUORATE_FAULT_MINUTES=${QUORATE_FAULT_MINUTES:-20} run --nocapture cluster::faults:: || status=1
    QUORATE_ELECTION_FAULTS=${QUORATE_ELECTION_FAULTS:-200} run --nocapture five_candidates || status=1
    tests/run.sh --features=failpoints failpoints:: crashing_entry:: || status=1
    return "$status"
}

step_isolation() { run --nocapture every_command::; }

# The fuzz tests of private decoders are unit tests of their packages.
step_fuzz() { QUORATE_FUZZ_SECONDS=${QUORATE_FUZZ_SECONDS:-30} run --tests fuzz; }

step_sanitizers() { tests/sanitizers.sh; }

step_clients() {
    tests/interop/all.sh "$profile"
    local programs=${CARGO_TARGET_DIR:-target}/${profile/#dev/debug}
    tests/interop/redis_libraries.sh "$programs"
    tests/interop/redis_failover.sh "$programs"
    tests/report.sh ran 2
}

step_mutants() { tests/mutants.sh; }

step_releases() { tests/releases.sh; }

if [ "${1:-}" = --inner ]; then
    "step_$2"
    exit
fi
steps=("$@")
[ ${#steps[@]} -gt 0 ] || steps=(slow sim faults isolation fuzz sanitizers clients mutants releases)
for step in "${steps[@]}"; do
    declare -F "step_$step" >/dev/null || { say "unknown step '$step'; see the header comment of this script"; exit 2; }
done
QUORATE_REPORT=$(mktemp)
export QUORATE_REPORT
trap 'rm -f "$QUORATE_REPORT"' EXIT
summary=()
status=0
for step in "${steps[@]}"; do
    began=$SECONDS outcome=passed
    : >"$QUORATE_REPORT"
    timeout --kill-after=30 "$step_seconds_max" "${BASH_SOURCE[0]}" --inner "$step" || outcome=FAILED
    count=$(tests/report.sh count)
    [ "$count" -gt 0 ] || outcome=FAILED
    [ "$outcome" = passed ] || status=1
    summary+=("$step: $outcome after $((SECONDS - began)) s; tests run: $count")
    say "${summary[-1]}"
    while read -r skip; do summary+=("$step: skipped $skip"); done < <(tests/report.sh skips)
done
say "summary:"
for line in "${summary[@]}"; do say "  $line"; done
[ "$status" -eq 0 ]
