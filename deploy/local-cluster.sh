#!/usr/bin/env bash
# Starts a cluster on this machine in one command and stops it with Ctrl-C. `quorate demo` does the same with temporary
# data.
#
#   deploy/local-cluster.sh [-n MEMBERS] [-d DIR] [-p PORT] [--redis] [--fresh] [-- FLAG...]
#
#   -n MEMBERS   number of members, 1 to 9 (3)
#   -d DIR       directory for data and logs (./local-cluster); a second start continues with the data in it
#   -p PORT      client port of the first member (2379); the others have PORT+20000, PORT+30000…; peer ports are +1
#   --redis      also serve Redis clients, on ports from 6379
#   --fresh      delete the data of an earlier run first
#   -- FLAG...   further flags for every member, e.g. -- --log-level=debug
#
# QUORATE_BIN names a server binary to use in place of the development build, which is brought up to date first. Only
# the processes started here are stopped, by their process ids.
set -euo pipefail
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

members=3
base=local-cluster
first_port=2379
fresh=no
redis=no
fail() { echo "local-cluster: $*" >&2; exit 2; }
usage() { sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}"; }
while [ $# -gt 0 ]; do
    case $1 in
        -n) members=${2:?-n needs a number}; shift 2 ;;
        -d) base=${2:?-d needs a directory}; shift 2 ;;
        -p) first_port=${2:?-p needs a port}; shift 2 ;;
        --fresh) fresh=yes; shift ;;
        --redis) redis=yes; shift ;;
        -h | --help) usage; exit 0 ;;
        --) shift; break ;;
        *) usage >&2; fail "unknown option $1" ;;
    esac
done
[[ $members =~ ^[1-9]$ ]] || fail "-n must be 1 to 9"
[[ $first_port =~ ^[0-9]+$ ]] && [ "$first_port" -ge 1 ] || fail "-p must be a port"

# Three members get etcd's customary ports 2379, 22379, 32379; steps shrink when they would not fit.
step=10000
[ $((first_port + members * step + 1)) -le 65535 ] || step=10
[ $((first_port + members * step + 1)) -le 65535 ] || fail "-p $first_port leaves no room for ports"
client_port() { echo $((first_port + ($1 == 1 ? 0 : $1 * step))); }
client_url() { echo "http://127.0.0.1:$(client_port "$1")"; }
peer_url() { echo "http://127.0.0.1:$(($(client_port "$1") + 1))"; }

server=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$repository/target}/debug/quorate}
if [ -n "${QUORATE_BIN:-}" ]; then
    [ -x "$server" ] || fail "QUORATE_BIN=$QUORATE_BIN is not a program"
else
    (cd "$repository" && cargo build --locked --bin quorate --bin quoratectl)
fi
# A second cluster in the same directory would delete or overwrite files of the running one.
for lock in "$base"/n*.data/member/LOCK; do
    [ ! -e "$lock" ] || flock --nonblock "$lock" true || fail "a member runs in ${lock%/member/LOCK}; stop that cluster first, or use -d and -p"
done
[ "$fresh" = no ] || for i in $(seq "$members"); do rm -rf "$base/n$i.data"; done
mkdir -p "$base"

initial=
endpoints=
for i in $(seq "$members"); do
    initial+=${initial:+,}n$i=$(peer_url "$i")
    endpoints+=${endpoints:+,}127.0.0.1:$(client_port "$i")
done

pids=()
# Stops every member, and kills those that do not exit.
stop_all() {
    trap - EXIT INT TERM
    [ ${#pids[@]} -gt 0 ] || return 0
    kill "${pids[@]}" 2>/dev/null || true
    for _ in $(seq 100); do
        kill -0 "${pids[@]}" 2>/dev/null || break
        sleep 0.1
    done
    kill -9 "${pids[@]}" 2>/dev/null || true
    wait 2>/dev/null || true
    echo "local-cluster: stopped; data and logs stay in $base"
}
trap stop_all EXIT
# Ctrl-C is the normal way to stop, so exit with 0.
trap 'exit 0' INT
trap 'exit 143' TERM

# Starts member $1, appending to its log.
start() {
    local flags=()
    [ "$redis" = no ] || flags=("--quorate-redis-urls=redis://127.0.0.1:$((6378 + $1))")
    "$server" --name="n$1" --data-dir="$base/n$1.data" \
        --listen-client-urls="$(client_url "$1")" --advertise-client-urls="$(client_url "$1")" \
        --listen-peer-urls="$(peer_url "$1")" --initial-advertise-peer-urls="$(peer_url "$1")" \
        --initial-cluster="$initial" --initial-cluster-token=local-cluster \
        "${flags[@]}" "${more[@]}" >>"$base/n$1.log" 2>&1 &
    pids[$(($1 - 1))]=$!
}
runs() { kill -0 "${pids[$(($1 - 1))]}" 2>/dev/null; }

more=("$@")
for i in $(seq "$members"); do
    : >"$base/n$i.log"
    start "$i"
done

# Waits until member $1 is ready. Fails if any member exits, or after 30 seconds.
await_ready() {
    local other failed=$1
    for _ in $(seq 300); do
        ! grep -q "ready to serve client requests" "$base/n$1.log" || return 0
        for other in $(seq "$members"); do runs "$other" || { failed=$other; break 2; }; done
        sleep 0.1
    done
    echo "local-cluster: member n$failed did not start; its log ends with:" >&2
    tail -n 5 "$base/n$failed.log" >&2
    exit 1
}
for i in $(seq "$members"); do await_ready "$i"; done

ctl=${server%/*}/quoratectl
[ -x "$ctl" ] || ctl=quoratectl
command -v "$ctl" >/dev/null || ctl=etcdctl
cat <<TEXT
local-cluster: $members members are running, data and logs are in $base
  endpoints  $endpoints
  processes  ${pids[*]}
  try        $ctl --endpoints=$endpoints put hello world
             $ctl --endpoints=$endpoints endpoint status -w table
  fail over  kill one of the processes; the others continue while they are a majority
Ctrl-C stops all.
TEXT
[ "$redis" = no ] || echo "Redis clients: ports 6379 to $((6378 + members))"

# Reports members that exit, and starts them again on request.
reported=' '
while :; do
    running=0
    for i in $(seq "$members"); do
        if runs "$i"; then
            running=$((running + 1))
        elif [[ $reported != *" $i "* ]]; then
            reported+="$i "
            hint=
            [ ! -t 0 ] || hint="; press $i to start it again"
            echo "local-cluster: n$i has exited$hint"
        fi
    done
    if [ -t 0 ]; then
        key=
        read -rsn 1 -t 0.5 key || true
        if [[ $key =~ ^[1-9]$ && $reported = *" $key "* ]]; then
            start "$key"
            reported=${reported/ $key / }
            echo "local-cluster: n$key starts again, as process ${pids[$((key - 1))]}"
        fi
    else
        [ $running -gt 0 ] || exit 0
        sleep 0.5
    fi
done
