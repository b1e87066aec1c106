#!/usr/bin/env bash
# The tests that take too long for every change.
#
#   tests/long.sh gate       before landing a change to raft, wal, state or storage
#   tests/long.sh            all other steps, which takes hours: before a release
#   tests/long.sh STEP...    only these
#   tests/long.sh --list     prints the steps of a plain run, one in each line
#
#   gate        the slow unit tests of wal, storage and state, 200 fresh seeds of the simulation, failpoints, power loss,
#               three minutes of the lifecycle, and a rolling upgrade from the last release
#   slow        the slow tests, which `cargo test` leaves out
#   sim         2,000 fresh seeds of the simulation, each with and without a fork (QUORATE_SIM_SEEDS=A..B: these)
#   model       the model checks of early commits and forks, and their planted bugs
#   faults      kills, power loss, replaced machines, volumes of copies, elections of programs, turns and failpoints,
#               many rounds of each
#   lifecycle   elections, configuration and backups keep working through an hour of the runbook's procedures
#   runbook     there is one cluster throughout an hour of the runbook's chapters and of slips, on fresh seeds
#   restore     1 GiB (QUORATE_RESTORE_MIB) from a bucket that fails a fifth of the requests and is away for two minutes
#   strict      the limits on downtime and latency, one test at a time; needs an otherwise idle machine
#   isolation   large commands of every API, and random programs of them, cost no other client its lock; needs an
#               otherwise idle machine, because three members share its CPU for entries that take many seconds.
#               Also, a share that one object fills is loaded within the memory
#   ageing      a member's memory stops growing under short-lived clients; 3 minutes (QUORATE_AGEING_MINUTES) per API
#   fuzz        random input for every decoder, 30 seconds each
#   sanitizers  the tests of scripts and their fuzzer, with Lua under ASan and UBSan
#   clients     real clients, applications of Redis libraries, and kube-apiserver; the move from etcd 3.5 to 3.7
#   docker      README's `docker run` and Compose, under a real Docker; needs root, and is skipped without cgroup v1
#   kubernetes  the Helm sections of the manual, with lost nodes, in a real Kubernetes; needs the same.
#               QUORATE_PARTS selects tests by name; see tests/containers/run.sh
#   install     the archive, the package and `cargo install --git` each run the guides; `cargo package` works
#   machines    the package, the runbook, the unit of `sync` and kubeadm's migration on booted machines; needs root
#   mutants     every planted bug is detected
#   releases    members of this release form a cluster with those of the last one, and of a next one
#   platforms   the code compiles for macOS and Windows; members on x86-64 and emulated arm64 have the same data
#
# Each step stops its own processes, is limited to an hour and a half, and prints how many tests it ran and what it
# skipped. A selection that matches no test fails. If a step fails, the others still run, and the script fails at the
# end. QUORATE_PROFILE selects another of cargo's profiles than `optimized`, such as `dev` or `dist`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=tests/tools.sh
. tests/tools.sh

step_seconds_max=5400
profile=${QUORATE_PROFILE:-optimized}
target=${CARGO_TARGET_DIR:-target}
programs=$target/${profile/#dev/debug}
# All steps share one build. A failpoint has no effect unless a test activates it.
build=(--profile="$profile" --features=failpoints)

say() { printf '[long] %s\n' "$*"; }
run() { tests/run.sh "${build[@]}" "$@"; }

# Prints a range of $1 seeds that starts elsewhere each second.
fresh_seeds() {
    local first=$((10000000 + $(date +%s) % 1000000 * 1000))
    echo "${QUORATE_SIM_SEEDS:-$first..$((first + $1))}"
}

step_gate() {
    # In the build of `cargo test`, because optimising all unit tests would take longer than these run.
    tests/run.sh --tests --slow --filterset='package(quorate-wal) | package(quorate-storage) | package(quorate-state)'
    # The lifecycle test shares the CPU with the others here, so its services get longer to recover.
    QUORATE_SIM_SEEDS=$(fresh_seeds 200) QUORATE_POWER_CYCLES=${QUORATE_POWER_CYCLES:-8} QUORATE_RECOVERY_SECONDS=90 \
        tests/lifecycle.sh tests/run.sh "${build[@]}" --test-threads=$(($(nproc) + 2)) \
        sim:: ::failpoints:: durability::power_loss:: durability::first_start:: lifecycle::
    tests/releases.sh --last rolling_upgrade
}

step_slow() {
    QUORATE_KILLS=${QUORATE_KILLS:-50} QUORATE_EVERY_ETCD=1 \
        tests/oracles.sh tests/run.sh "${build[@]}" --suite=slow --tests --slow
}

step_sim() { QUORATE_SIM_SEEDS=$(fresh_seeds 2000) run --success-output=immediate sim::; }

step_model() { tests/model/check.sh; }

step_faults() {
    QUORATE_KILLS=${QUORATE_KILLS:-50} QUORATE_POWER_CYCLES=${QUORATE_POWER_CYCLES:-60} \
        QUORATE_CHANGES=${QUORATE_CHANGES:-50} QUORATE_FAULT_MINUTES=${QUORATE_FAULT_MINUTES:-20} \
        QUORATE_ELECTION_FAULTS=${QUORATE_ELECTION_FAULTS:-200} QUORATE_REPAIRS=${QUORATE_REPAIRS:-50} \
        QUORATE_TURN_ROUNDS=${QUORATE_TURN_ROUNDS:-100} QUORATE_FORK_ROUNDS=${QUORATE_FORK_ROUNDS:-20} \
        run durability::crash:: durability::power_loss:: ::failpoints:: cluster::replacement:: cluster::faults:: \
        cluster::health:: divergence::forks:: election::random_faults:: turns_random::
}

step_lifecycle() {
    QUORATE_LIFECYCLE_MINUTES=${QUORATE_LIFECYCLE_MINUTES:-60} \
        tests/lifecycle.sh tests/run.sh "${build[@]}" --nocapture lifecycle::
}

step_runbook() {
    if tests/interop/etcd-oracle.sh "$tools/etcd"; then
        export ETCD_SERVER=$tools/etcd/etcd ETCDUTL=$tools/etcd/etcdutl
    fi
    QUORATE_RUNBOOK_MINUTES=${QUORATE_RUNBOOK_MINUTES:-60} run --nocapture runbook::sequence::
}

step_restore() {
    need_debian curl curl
    need_conda minio minio-server=2025.01
    MINIO=$tools/bin/minio QUORATE_RESTORE_MIB=${QUORATE_RESTORE_MIB:-1024} \
        QUORATE_OUTAGE_SECONDS=${QUORATE_OUTAGE_SECONDS:-120} run --nocapture continuous::outage::
}

step_strict() {
    export QUORATE_STRICT=1
    run --test-threads=1 --success-output=immediate durability::crash:: cluster::replacement:: \
        election::random_faults:: etcd::lease::busy:: rollout::many_reporters turns_scale::
    tests/interop/move.sh "$programs" full
    tests/interop/move.sh "$programs" dead
    tests/releases.sh --last rolling_upgrade_can_be_reverted
}

# The random programs cover Redis. Each of its commands at the largest size, QUORATE_CASES=redis, takes 15 minutes more.
step_isolation() {
    QUORATE_CASES=${QUORATE_CASES:-etcd,zookeeper,dynamodb} run --nocapture every_command:: one_object::long::
}

step_ageing() { run --nocapture ageing::; }

# The fuzz tests of private decoders are unit tests of their packages.
step_fuzz() { QUORATE_FUZZ_SECONDS=${QUORATE_FUZZ_SECONDS:-30} run --tests fuzz; }

step_sanitizers() { tests/sanitizers.sh; }

step_clients() {
    tests/interop/all.sh "$profile" --features=failpoints
    tests/interop/redis_libraries.sh "$programs"
    tests/interop/redis_failover.sh "$programs"
    tests/interop/kube_apiserver.sh "$programs"
    tests/interop/move.sh "$programs" full
    tests/interop/move.sh "$programs" kubernetes
    for release in 3.5 3.6; do
        tests/interop/move.sh "$programs" quick "$release"
        tests/interop/move.sh "$programs" dead "$release"
    done
    tests/report.sh ran 3
}

step_docker() {
    run --no-run
    tests/containers/run.sh docker "$programs"
}

step_kubernetes() {
    local parts
    read -ra parts <<<"${QUORATE_PARTS:-}"
    run --no-run
    tests/containers/run.sh kubernetes "$programs" "${parts[@]}"
}

step_install() { tests/install.sh; }

step_machines() {
    run --no-run
    rm -rf "$target/packages"
    DPKG_DEB_COMPRESSOR_LEVEL=1 QUORATE_BIN=$programs/quorate QUORATECTL_BIN=$programs/quoratectl \
        deploy/package.sh "$target/packages"
    tests/interop/etcd-oracle.sh "$tools/etcd"
    need_conda kube-apiserver kubernetes-server=1.34
    local status=0
    tests/machines/runbook.sh "$target/packages" || status=1
    tests/machines/sync.sh "$programs" || status=1
    tests/machines/kubeadm.sh "$target/packages" "$tools/etcd" "$tools/bin/kube-apiserver" || status=1
    tests/report.sh ran 3
    return "$status"
}

step_mutants() { tests/mutants.sh; }

step_releases() { tests/releases.sh; }

step_platforms() { tests/platforms.sh; }

if [ "${1:-}" = --inner ]; then
    "step_$2"
    exit
fi
steps=(slow sim model faults lifecycle runbook restore strict isolation ageing fuzz sanitizers clients docker
    kubernetes install machines mutants releases platforms)
if [ "${1:-}" = --list ]; then
    printf '%s\n' "${steps[@]}"
    exit
fi
[ $# -eq 0 ] || steps=("$@")
for step in "${steps[@]}"; do
    declare -F "step_$step" >/dev/null || { say "unknown step '$step'; see the header comment of this script"; exit 2; }
done
QUORATE_REPORT=$(mktemp)
export QUORATE_REPORT
trap 'rm -f "$QUORATE_REPORT"' EXIT
summary=()
status=0
for step in "${steps[@]}"; do
    if [[ $step =~ ^(docker|kubernetes)$ && ! -d /sys/fs/cgroup/memory ]]; then
        summary+=("$step: skipped, because this machine lacks cgroup v1; see docs/testing.md")
        say "${summary[-1]}"
        continue
    fi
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
