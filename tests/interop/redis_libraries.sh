#!/usr/bin/env bash
# Tests applications of popular Redis libraries (sessions, rate limits and jobs) against three members, which are killed
# one after another.
#
#   tests/interop/redis_libraries.sh DIR
#
# DIR contains the program quorate. Requires node, npm, and Python with pip.
set -euo pipefail

if [ $# -ne 1 ]; then
    echo "usage: $0 DIR" >&2
    exit 2
fi
programs=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
. "$here/members.sh"
scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT

cp "$here"/redis_libraries/* "$scratch"
(cd "$scratch" && npm install --silent --no-audit --no-fund --ignore-scripts)
python3 -m venv "$scratch/python"
"$scratch/python/bin/pip" install --quiet rq==3.1.0
redis=yes start_members "$programs/quorate" "$scratch/members" 3

# Kills member $1 and restarts it with the same command line.
restart_member() {
    local log=$scratch/members/m$1.log command
    mapfile -d '' -t command <"/proc/${member_pids[$1]}/cmdline"
    { kill -9 "${member_pids[$1]}" && wait "${member_pids[$1]}"; } 2>/dev/null || true
    "${command[@]}" >"$log" 2>&1 &
    member_pids[$1]=$!
    until_ready "$log" "${member_pids[$1]}"
}

# Runs a program while other members are killed in turn; clients use member 0, which stays up.
export REDIS_URL=${redis_urls[0]}
among_the_dying() {
    "$@" &
    local program=$!
    while kill -0 "$program" 2>/dev/null; do
        restart_member 1
        sleep 1
        restart_member 2
        sleep 1
    done
    wait "$program"
}

"$scratch/python/bin/python" "$scratch/jobs.py" add &
add=$!
among_the_dying "$scratch/python/bin/python" "$scratch/jobs.py" work
wait "$add"
among_the_dying node "$scratch/web.js"
