#!/usr/bin/env bash
# Runs the programs of examples/redis, unchanged, against three members, and kills the leader meanwhile:
#
#   tests/interop/redis.sh DIR
#
# DIR contains the program quorate.
set -euo pipefail

if [ $# -ne 1 ]; then
    echo "usage: $0 DIR" >&2
    exit 2
fi
programs=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
examples=$here/../../examples/redis
. "$here/members.sh"
if ! command -v node >/dev/null || ! command -v npm >/dev/null; then
    "$here/../report.sh" skipped 'interop redis: no node or no npm'
    exit 0
fi
scratch=$(mktemp -d)
web=''
trap '[ -z "$web" ] || kill "$web"; stop_members; rm -rf "$scratch"' EXIT

cp "$examples"/* "$scratch"
if ! (cd "$scratch" && npm ci --silent --no-audit --no-fund --ignore-scripts); then
    "$here/../report.sh" skipped 'interop redis: cannot install the packages of package-lock.json'
    exit 0
fi
redis=yes start_members "$programs/quorate" "$scratch/members" 3

# The number of the leader. The programs connect to the member after it.
leader=''
for number in 0 1 2; do
    page=$(curl -s "$(cut -d, -f$((number + 1)) <<<"$endpoints")/metrics")
    ! grep -q '^etcd_server_is_leader 1' <<<"$page" || leader=$number
done
export REDIS_URL=${redis_urls[$(((leader + 1) % 3))]}

# The length of the value of key $1, read by an inline command as with telnet.
length() {
    local address=${REDIS_URL#redis://} answer
    exec 3<>"/dev/tcp/${address%:*}/${address#*:}"
    printf 'STRLEN %s\r\n' "$1" >&3
    read -r answer <&3
    exec 3>&-
    answer=${answer#:}
    echo "${answer%$'\r'}"
}

expect() {
    if [ "$2" != "$3" ]; then
        echo "interop redis: $1: '$3' instead of '$2'" >&2
        exit 1
    fi
    echo "interop redis: $1: $3"
}

PORT=$(free_ports 1)
export PORT
node "$scratch/cache.js" &
web=$!
page() { curl -s --retry 50 --retry-connrefused --retry-delay 1 -w ' %{time_total}' "http://127.0.0.1:$PORT/withcache/index.html"; }
expect 'a page that is made' '<h1>index.html</h1> 3' "$(page | cut -d. -f1-2)"
expect 'the same page, kept' '<h1>index.html</h1> 0' "$(page | cut -d. -f1-2)"

node "$scratch/lock.js" >"$scratch/lock" &
lock=$!
# Waits until the fencing number has two digits, after ten turns. If the program has failed, `wait` below reports it.
until [ "$(length printer:fence)" -ge 2 ] || ! kill -0 "$lock" 2>/dev/null; do sleep 0.05; done
{ kill -9 "${member_pids[leader]}" && wait "${member_pids[leader]}"; } 2>/dev/null || true
wait "$lock"
expect 'a lock, while the leader is killed' '100 turns, never two at once, with rising numbers' "$(cat "$scratch/lock")"
expect 'a limit' '5 served, 95 refused' "$(node "$scratch/limit.js")"
expect 'the limit, asked again' '0 served, 100 refused' "$(node "$scratch/limit.js")"
"$here/../report.sh" ran 1
