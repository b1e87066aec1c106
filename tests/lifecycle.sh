#!/usr/bin/env bash
# Runs a command with the programs that tests/process/lifecycle needs, which it installs or builds:
#
#   tests/lifecycle.sh tests/run.sh --nocapture lifecycle::
#
#   HAPROXY               Debian's HAProxy
#   QUORATE_GO_EXAMPLES   a directory with the programs of examples/go
#   QUORATE_PYTHON        a Python with the packages of examples/python
#   QUORATE_OLD_SERVER    the server of the last release
#
# A variable that is set already is kept. If a tool cannot be installed, the test reports a skip.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=tests/tools.sh
. tests/tools.sh

PATH=$PATH:/usr/sbin
if [ -z "${HAPROXY:-}" ] && need_debian haproxy haproxy; then
    HAPROXY=$(command -v haproxy)
fi
if [ -z "${QUORATE_GO_EXAMPLES:-}" ] && need_debian go golang-go; then
    QUORATE_GO_EXAMPLES=$(realpath -m "${CARGO_TARGET_DIR:-target}/go-examples")
    CGO_ENABLED=0 go -C examples/go build -buildvcs=false -o "$QUORATE_GO_EXAMPLES/" ./...
fi
grpcio_tools=$(grep -o 'grpcio-tools==[0-9.]*' examples/python/configuration.py)
if [ -z "${QUORATE_PYTHON:-}" ] && need_python python-grpc-tools-protoc "$grpcio_tools"; then
    QUORATE_PYTHON=$tools/${grpcio_tools/==/-}/bin/python
fi
QUORATE_OLD_SERVER=${QUORATE_OLD_SERVER:-$(tests/releases.sh --server)}
export HAPROXY QUORATE_GO_EXAMPLES QUORATE_PYTHON QUORATE_OLD_SERVER
exec "$@"
