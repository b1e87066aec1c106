#!/usr/bin/env bash
# Tests go-redis, and rueidis with its client-side cache, while the leader of three members is killed: once as cluster
# clients, and once through the Sentinel ports.
#
#   tests/interop/redis_failover.sh DIR
#
# DIR contains the program quorate. Requires Go.
set -euo pipefail

if [ $# -ne 1 ]; then
    echo "usage: $0 DIR" >&2
    exit 2
fi
programs=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
member_pids=() redis_urls=() endpoints=''
# shellcheck source=/dev/null
. "$here/members.sh"
scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT
(cd "$here/redis_failover" && GOFLAGS=-mod=readonly CGO_ENABLED=0 go build -o "$scratch/clients" .)

kill_leader() {
    local number page
    for number in 0 1 2; do
        page=$(curl -s "$(cut -d, -f$((number + 1)) <<<"$endpoints")/metrics")
        if grep -q '^etcd_server_is_leader 1' <<<"$page"; then
            { kill -9 "${member_pids[number]}" && wait "${member_pids[number]}"; } 2>/dev/null || true
            return
        fi
    done
    echo "no member is the leader" >&2
    return 1
}

# Runs the clients with the given arguments, and kills the leader once they are ready.
fail_over() {
    local line clients
    mkfifo "$scratch/$1.in" "$scratch/$1.out"
    "$scratch/clients" "$@" <"$scratch/$1.in" >"$scratch/$1.out" &
    clients=$!
    exec 3>"$scratch/$1.in" 4<"$scratch/$1.out"
    read -r line <&4
    kill_leader
    echo >&3
    read -r line <&4
    wait "$clients"
    echo "interop redis: $line"
    exec 3>&- 4<&-
    stop_members
}

redis=yes start_members "$programs/quorate" "$scratch/cluster" 3 --quorate-redis-cluster-mode
fail_over cluster "${redis_urls[@]#redis://}"

redis=yes start_members "$programs/quorate" "$scratch/sentinel" 3 --quorate-redis-sentinel-urls=redis://127.0.0.1:0
sentinels=()
for log in "$scratch"/sentinel/m?.log; do
    # A member logs this port right after it has become ready.
    until line=$(grep 'serving Sentinel clients' "$log"); do sleep 0.1; done
    sentinels+=("$(grep -o '127.0.0.1:[0-9]*' <<<"$line")")
done
fail_over sentinel "${sentinels[@]}"
