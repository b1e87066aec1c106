#!/usr/bin/env bash
# Runs login.py against three members whose ZooKeeper clients seem to be on another machine. It needs a network
# namespace of its own, in which it adds an address.
#
#   unshare --map-root-user --net tests/interop/zookeeper/login.sh DIR PYTHON [CURATOR_CLASSPATH]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/interop/members.sh
. "$here/../members.sh"
scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT

if [ -n "$(ip -oneline address)" ]; then
    echo 'this is no new network namespace' >&2
    exit 2
fi
ip link set lo up
ip address add 192.0.2.1/32 dev lo
zookeeper=yes zookeeper_host=192.0.2.1 start_members "$1/quorate" "$scratch" 3 --bcrypt-cost=4
"$2" "$here/login.py" "$endpoints" "${zookeeper_addresses[*]}" "${member_pids[*]}" "${3:-}"
