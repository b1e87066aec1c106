#!/usr/bin/env bash
# Runs a few real clients against the development build: etcdctl, the etcd clients of Go and Python, and Redis
# libraries of Node.js. tests/interop/all.sh runs these and all others.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

cargo build --locked --bin quorate
programs=${CARGO_TARGET_DIR:-target}/debug
scratch=$(mktemp -d)
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh
trap 'stop_members; rm -rf "$scratch"' EXIT
start_members "$programs/quorate" "$scratch" 1

timeout --kill-after=30 600 tests/interop/run.sh "$endpoints" etcdctl go python
timeout --kill-after=30 600 tests/interop/redis.sh "$programs"
