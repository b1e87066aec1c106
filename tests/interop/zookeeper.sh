#!/usr/bin/env bash
# Tests the ZooKeeper API with kazoo and, if there are java and mvn, Curator: their recipes work on three members while
# these are killed in turn, and they log in as users of the cluster.
#
#   tests/interop/zookeeper.sh DIR
#
# DIR contains the program quorate.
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

if ! python3 -m venv "$scratch/python" ||
    ! "$scratch/python/bin/pip" install --quiet --disable-pip-version-check kazoo==2.11.0; then
    "$here/../report.sh" skipped 'interop zookeeper: cannot install kazoo'
    exit 0
fi
zookeeper=yes start_members "$programs/quorate" "$scratch/members" 3

# Kills member $1 and restarts it with the same command line.
restart_member() {
    local log=$scratch/members/m$1.log command
    mapfile -d '' -t command <"/proc/${member_pids[$1]}/cmdline"
    { kill -9 "${member_pids[$1]}" && wait "${member_pids[$1]}"; } 2>/dev/null || true
    "${command[@]}" >"$log" 2>&1 &
    member_pids[$1]=$!
    until_ready "$log" "${member_pids[$1]}"
}

hosts=$(IFS=, && echo "${zookeeper_addresses[*]}")
"$scratch/python/bin/python" "$here/zookeeper/basics.py" "$hosts"

# Runs a command while one member after the other is killed and restarted.
turn=0
among_kills() {
    "$@" &
    local client=$!
    while kill -0 "$client" 2>/dev/null; do
        restart_member $((turn++ % 3))
        sleep 2
    done
    wait "$client"
}

among_kills "$scratch/python/bin/python" "$here/zookeeper/recipes.py" "$hosts"

# Tests logins in a network namespace, with Curator if $1 is its class path.
logins() {
    if unshare --map-root-user --net ip link set lo up 2>/dev/null; then
        unshare --map-root-user --net "$here/zookeeper/login.sh" "$programs" "$scratch/python/bin/python" "$@"
    else
        "$here/../report.sh" skipped 'interop zookeeper: logins need a network namespace'
    fi
}

if ! command -v java >/dev/null || ! command -v mvn >/dev/null ||
    ! mvn -q -B -Dstyle.color=never -f "$here/zookeeper/curator/pom.xml" \
        org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath -Dmdep.outputFile="$scratch/classpath"; then
    logins
    "$here/../report.sh" skipped 'interop zookeeper: no java or no mvn, or cannot get Curator'
    exit 0
fi
among_kills java -cp "$(cat "$scratch/classpath")" "$here/zookeeper/curator/Recipes.java" "$hosts"
logins "$(cat "$scratch/classpath")"
"$here/../report.sh" ran 1
