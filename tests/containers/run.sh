#!/usr/bin/env bash
# Builds the image, and runs the manual's commands for it under a real container runtime.
#
#   tests/containers/run.sh docker PROGRAMS [PART...]       README's `docker run`, and Compose
#   tests/containers/run.sh kubernetes PROGRAMS [PART...]   the chart and the manifests of docs/kubernetes.md
#
#   PROGRAMS   the directory with quorate and quoratectl
#   PART       runs only the tests of test_docker.py or test_kubernetes.py whose names contain it, such as lost_node
#
# Needs root and cgroup v1, and installs the runtimes. Everything that it starts ends with it. For Kubernetes, it also
# gets the last release from tests/releases.sh, which builds it once.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/containers/sandbox.sh
. "$here/sandbox.sh"
# shellcheck source=tests/tools.sh
. "$here/../tools.sh"
[[ $# -ge 2 && $1 =~ ^(docker|kubernetes)$ ]] || usage
programs=$(realpath "$2")
PATH=$programs:$PATH

need_debian python3 python3
need_debian strip binutils
scratch=$(mktemp -d)
# Background jobs ignore Ctrl-C, so they are stopped here.
# shellcheck disable=SC2016
on_exit 'jobs -pr | xargs -r kill || true; wait; rm -rf "$scratch"'
export QUORATE_IMAGE=$scratch/image.tar
QUORATE_BIN=$programs/quorate QUORATECTL_BIN=$programs/quoratectl "$here/../../deploy/image.sh" -o "$QUORATE_IMAGE"

# The interpreter's own path, because a version manager's shim may need the home directory, which the sandbox replaces.
tests=("$(python3 -c 'import sys; print(sys.executable)')" -B "$here/test_$1.py" "${@:3}")
if [ "$1" = docker ]; then
    "$here/docker.sh" "${tests[@]}"
    exit
fi
need_conda minio minio-server=2025.01
last_server=$("$here/../releases.sh" --server)
export QUORATE_LAST_COMMIT=${last_server##*-} QUORATE_LAST_IMAGE=$scratch/last-image.tar
QUORATE_BIN=$last_server QUORATECTL_BIN=${last_server%/*}/quoratectl-$QUORATE_LAST_COMMIT \
    "$here/../../deploy/image.sh" -o "$QUORATE_LAST_IMAGE" -t quorate:last
if [ $# -gt 2 ]; then
    "$here/kubernetes.sh" run "$QUORATE_IMAGE" "${tests[@]}"
    exit
fi

# Two clusters each run half of the tests, because those mostly wait for Kubernetes.
"$here/kubernetes.sh" install
clusters=()
for half in 0 1; do
    "$here/kubernetes.sh" run "$QUORATE_IMAGE" "${tests[@]}" --half=$half &
    clusters+=($!)
done
status=0
for cluster in "${clusters[@]}"; do wait "$cluster" || status=1; done
exit "$status"
