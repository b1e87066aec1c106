#!/usr/bin/env bash
# Runs a real kube-apiserver on three members. A client creates, lists, watches and deletes config maps of 6 KiB through
# it. Fails if a request fails, an object or event is missing or wrong, or the API server logs a storage error.
#
#   tests/interop/kube_apiserver.sh DIR [OBJECTS]
#
# DIR contains the program quorate. OBJECTS is 50000 by default. Requires Python, openssl and micromamba.
set -euo pipefail

if [ $# -lt 1 ] || [ $# -gt 2 ]; then
    echo "usage: $0 DIR [OBJECTS]" >&2
    exit 2
fi
programs=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
endpoints=''
# shellcheck source=/dev/null
. "$here/members.sh"
# shellcheck source=tests/tools.sh
. "$here/../tools.sh"
if ! need_conda kube-apiserver kubernetes-server=1.34 || ! need_debian openssl openssl; then
    "$here/../report.sh" skipped 'interop kube-apiserver: it cannot be installed'
    exit 0
fi
scratch=$(mktemp -d)
apiserver=

clean_up() {
    [ -z "$apiserver" ] || { kill -9 "$apiserver" && wait "$apiserver"; } 2>/dev/null || true
    stop_members
    rm -rf "$scratch"
}
trap clean_up EXIT

start_members "$programs/quorate" "$scratch/members" 3
port=$(free_ports 1)
openssl genrsa -out "$scratch/accounts.key" 2048 2>/dev/null
echo 'secret,admin,1,system:masters' >"$scratch/tokens.csv"
# Without the watch cache for config maps, the client's lists and watches are served by the members.
kube-apiserver --etcd-servers="$endpoints" --watch-cache-sizes='configmaps#0' --etcd-compaction-interval=1m \
    --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --secure-port="$port" \
    --cert-dir="$scratch/certificates" --token-auth-file="$scratch/tokens.csv" --authorization-mode=AlwaysAllow \
    --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/16 \
    --service-account-{key-file,signing-key-file}="$scratch/accounts.key" >"$scratch/apiserver.log" 2>&1 &
apiserver=$!

if ! python3 "$here/kube_apiserver/objects.py" "$port" secret "${2:-50000}"; then
    tail -n 20 "$scratch/apiserver.log" >&2
    exit 1
fi
# After five minutes, the API server begins to ask for compacted revisions of idle resources, also from etcd.
if grep -E 'etcdserver: |retrying of unary invoker failed|watch chan error' "$scratch/apiserver.log" |
    grep -v 'required revision has been compacted' >&2; then
    echo "the API server has logged these storage errors" >&2
    exit 1
fi
