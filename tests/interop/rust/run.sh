#!/bin/sh
# Runs coordination.rs and leader_election.rs with the Rust client etcd-client.
#
# That crate needs protoc at build time; protoc/ next to this script replaces it.
set -u

here=$(cd "$(dirname "$0")" && pwd)
if [ "${INTEROP_COORDINATION:-1}" = 0 ]; then
    "$here/../../report.sh" skipped 'interop rust: INTEROP_COORDINATION=0, and this client is tried with nothing else'
    exit 77
fi
if ! command -v cargo >/dev/null; then
    "$here/../../report.sh" skipped 'interop rust: no cargo'
    exit 77
fi
target=$INTEROP_CACHE/rust
cd "$here" || exit 1
CARGO_TARGET_DIR=$target
export CARGO_TARGET_DIR
if ! cargo fetch --quiet --locked; then
    "$here/../../report.sh" skipped 'interop rust: cannot get the crates of Cargo.lock'
    exit 77
fi
cargo build --quiet --locked -p quorate-interop-protoc || exit 1
PROTOC=$target/debug/protoc cargo build --quiet --locked || exit 1
"$target/debug/coordination" "$1" || exit 1
# leader_election.rs has no TLS support.
[ "${1#https:}" != "$1" ] || exec "$target/debug/leader_election" "$1"
