#!/usr/bin/env bash
# Builds the programs and runs every client test against them: plain, with TLS and users, with the examples, with
# clients of the other APIs, and with a browser.
#
#   tests/interop/all.sh dev        as built by `cargo test`, or built now if they are missing
#   tests/interop/all.sh release    as users run them
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

profile=${1:?a profile of cargo, such as dev or release}
folder=$profile
[ "$profile" != dev ] || folder=debug
programs=${CARGO_TARGET_DIR:-target}/$folder
# Reuses the binaries of `cargo test`.
if [ "$profile" != dev ] || [ ! -x "$programs/quorate" ] || [ ! -x "$programs/quoratectl" ]; then
    cargo build --locked --profile "$profile" --bins
fi

scratch=$(mktemp -d)
. tests/interop/members.sh
trap 'stop_members; rm -rf "$scratch"' EXIT
start_members "$programs/quorate" "$scratch" 1
tests/interop/run.sh "$endpoints"
stop_members
tests/interop/secure.sh "$programs"
tests/interop/examples.sh "$programs"
tests/interop/grpc.sh "$programs"
tests/interop/redis.sh "$programs"
tests/interop/zookeeper.sh "$programs"
tests/interop/dynamodb.sh "$programs"
tests/interop/helm.sh "$programs"
tests/interop/console/test.sh "$programs"
