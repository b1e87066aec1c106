#!/usr/bin/env bash
# Runs the AWS SDKs for Python, Go and JavaScript against three members, while the leader is killed:
#
#   tests/interop/dynamodb.sh DIR
#
# DIR contains the program quorate. Requires Python with pip. Go is skipped without go, JavaScript
# without node and npm.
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

cp -r "$here"/dynamodb/* "$scratch"
if ! python3 -m venv "$scratch/python" ||
    ! "$scratch/python/bin/pip" install --quiet --disable-pip-version-check boto3==1.45.15; then
    "$here/../report.sh" skipped 'interop dynamodb: cannot install boto3'
    exit 0
fi
if command -v go >/dev/null && (cd "$scratch/go" && GOFLAGS=-mod=readonly go mod download); then
    (cd "$scratch/go" && CGO_ENABLED=0 GOFLAGS=-mod=readonly go build -o "$scratch/coordinate" .)
else
    "$here/../report.sh" skipped 'interop dynamodb: no go, or cannot get the SDK for Go'
fi
dynamodb=yes start_members "$programs/quorate" "$scratch/members" 3

# The SDKs must neither search for credentials nor contact anything but the members.
export AWS_ACCESS_KEY_ID=any AWS_SECRET_ACCESS_KEY=any AWS_REGION=us-east-1 AWS_DEFAULT_REGION=us-east-1
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
export DYNAMODB_URLS="${dynamodb_urls[*]}"

"$scratch/python/bin/python" "$scratch/patterns.py"
"$scratch/python/bin/python" "$scratch/streams.py"

# Count and take locks while the leader is killed.
"$scratch/python/bin/python" "$scratch/count.py" "$scratch/counting" &
count=$!
coordinate=''
if [ -x "$scratch/coordinate" ]; then
    "$scratch/coordinate" 6 &
    coordinate=$!
fi
# Wait until the Python program counts, because it creates its table through one member. If it has failed, `wait` below
# reports that.
until [ -e "$scratch/counting" ] || ! kill -0 "$count" 2>/dev/null; do sleep 0.05; done
leader=''
for number in 0 1 2; do
    page=$(curl -s "$(cut -d, -f$((number + 1)) <<<"$endpoints")/metrics")
    ! grep -q '^etcd_server_is_leader 1' <<<"$page" || leader=$number
done
{ kill -9 "${member_pids[leader]}" && wait "${member_pids[leader]}"; } 2>/dev/null || true
unset "member_pids[leader]"
wait "$count"
[ -z "$coordinate" ] || wait "$coordinate"

if command -v node >/dev/null && (cd "$scratch" && npm install --silent --no-audit --no-fund --ignore-scripts); then
    DYNAMODB_URL=${dynamodb_urls[$(((leader + 1) % 3))]} node "$scratch/sdk.js"
else
    "$here/../report.sh" skipped 'interop dynamodb: no node, or cannot get the SDK for JavaScript'
fi
"$here/../report.sh" ran 1
