#!/usr/bin/env bash
# Sends a mix of everyday loads to an instrumented server, for the profile-guided build of deploy/package.sh.
#
#   benches/train.sh SERVER QUORATECTL
#
# Rates and sizes differ from those of compare.py, so that the benchmarks do not measure what was trained on. Most loads
# have a fixed rate: closed loops would outweigh them in the profile, and few clusters are ever that busy.
set -euo pipefail
server=$(realpath "$1")
client=$(realpath "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh
scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT
# Variables of the calling shell would otherwise configure the members, or send the load elsewhere.
unset "${!ETCD_@}" "${!ETCDCTL_@}" "${!QUORATE_@}" "${!QUORATECTL_@}"

client_flags=()
query() { "$client" --endpoints="$endpoints" --command-timeout=30s "${client_flags[@]}" "$@"; }
ctl() { query "$@" >/dev/null; }
member_id() { query member list | awk -F ', ' -v name="$1" '$3 == name { print $1 }'; }

# Services that read settings, follow them, and keep sessions, all at once.
services() {
    local loads=() load
    ctl bench mixed --key-prefix=settings/ --clients=12 --conns=6 --rate=700 --read-percent=60 --val-size=700 \
        --key-space-size=3000 --prefill --duration=12s &
    loads+=($!)
    ctl bench txn --key-prefix=locks/ --clients=4 --conns=4 --rate=80 --val-size=40 --key-space-size=200 --duration=12s &
    loads+=($!)
    ctl bench watch --key-prefix=flags/ --watchers=150 --streams=150 --conns=50 --watched-keys=3 --rate=15 --total=180 &
    loads+=($!)
    ctl bench lease --leases=300 --ttl=20 --clients=30 --conns=30 --rate=300 --keep-alives=3000 &
    loads+=($!)
    for load in "${loads[@]}"; do wait "$load"; done
}

# Scripts, whose commands each open a connection.
scripts() {
    local number
    for number in {1..100}; do
        ctl put "hosts/$number" "10.0.0.$number"
        ctl get hosts/ --prefix
        ctl lock deployment true
    done
}

kubernetes() {
    ctl bench kubernetes --pods=4000 --nodes=200 --pod-rate=150 --lease-rate=100 --duration=10s --list-interval=2s \
        --compact-interval=4s
}

bursts() {
    ctl bench put --clients=24 --conns=3 --val-size=90 --total=10000
    ctl bench get --clients=24 --conns=3 --val-size=90 --key-space-size=2000 --prefill --total=20000
    ctl bench range --clients=4 --range-keys=30 --key-space-size=2000 --prefill --total=2000
}

# Trains on a new cluster of three members with the flags $@.
train() {
    # The cache is small, so that lists read from the disk, too.
    start_members "$server" "$(mktemp -d -p "$scratch")" 3 --quorate-value-cache-bytes=16777216 "$@"
    ctl move-leader "$(member_id m0)"
    services
    scripts
    kubernetes
    bursts
    # A member writes its profile when it exits, but not when a signal terminates it. So remove a follower and the
    # leader, which makes them exit.
    endpoints=${endpoints##*,}
    ctl member remove "$(member_id m1)"
    ctl member remove "$(member_id m0)"
    timeout 60 tail --pid="${member_pids[0]}" --follow /dev/null
    timeout 60 tail --pid="${member_pids[1]}" --follow /dev/null
    stop_members
}

echo "train: without TLS" >&2
train

echo "train: with TLS" >&2
"$client" cert init --dir="$scratch/certs" member=127.0.0.1 >/dev/null
certs=$scratch/certs/member
client_flags=(--tls-dir="$scratch/certs/root")
scheme=https train --{,peer-}client-cert-auth --{,peer-}cert-file="$certs/tls.crt" \
    --{,peer-}key-file="$certs/tls.key" --{,peer-}trusted-ca-file="$certs/ca.crt"
