#!/usr/bin/env bash
# Checks that unchanged programs with etcd's Go client and Node's etcd3 keep watching across compactions and rolling
# restarts of a new cluster:
#
#   tests/interop/compaction.sh DIR
#
# DIR contains the programs quorate and quoratectl. go/compaction/, next to this script, has the checks.
set -euo pipefail

programs=$(cd "${1:?the directory of the programs quorate and quoratectl}" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=tests/tools.sh
. tests/tools.sh
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh

# The same settings as in go/run.sh, so that the compiled modules are reused.
export CGO_ENABLED=0 GOFLAGS=-mod=readonly
if ! { need_debian go golang-go && go -C tests/interop/go mod download; }; then
    tests/report.sh skipped 'interop compaction: cannot install Go or the modules of go.sum'
    exit
fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp tests/interop/node/{package.json,package-lock.json,connect.js,standby.js} "$scratch"
if ! (cd "$scratch" && npm ci --silent --no-audit --no-fund --ignore-scripts); then
    tests/report.sh skipped 'interop compaction: cannot install the packages of package-lock.json'
    exit
fi
go -C tests/interop/go build -o "$scratch/compaction" ./compaction
mapfile -t ports < <(free_ports 6)
if ! "$scratch/compaction" "$programs" "$scratch" "${ports[@]}"; then
    tail -n 10 "$scratch"/*.log >&2
    exit 1
fi
tests/report.sh ran 6
