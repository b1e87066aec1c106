#!/usr/bin/env bash
# Runs a command beside a real Docker daemon with Compose, in a sandbox that ends with the command.
#
#   docker.sh COMMAND...      such as: docker.sh bash -c 'docker load -i image.tar && docker compose up --wait'
#
# Like a rootless daemon, this one cannot raise its resource limits. Needs root and cgroup v1; see sandbox.sh.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/containers/sandbox.sh
. "$here/sandbox.sh"

install_tools() {
    # shellcheck source=tests/tools.sh
    . "$here/../tools.sh"
    need_runtime
    # The package would start a service. dmsetup brings the library that dockerd links.
    need_unpacked dockerd docker.io
    need_debian dmsetup dmsetup
    # Prefer the client that belongs to this daemon.
    PATH=$tools/docker.io/usr/bin:$PATH
    need_conda docker-compose docker-compose=5.5
}

is_up_or_dead() { docker info || ! kill -0 "$1"; }

start_daemon() {
    mount_kernel_files
    unset DOCKER_{CONFIG,CONTEXT,TLS_VERIFY}
    export DOCKER_HOST=unix:///run/docker.sock
    mkdir -p "$HOME/.docker/cli-plugins"
    ln -s "$(command -v docker-compose)" "$HOME/.docker/cli-plugins/"
    echo '{}' >"$QUORATE_SANDBOX/daemon.json"
    prlimit --nofile=4096 setpriv --bounding-set=-sys_resource --inh-caps=-sys_resource \
        dockerd --config-file="$QUORATE_SANDBOX/daemon.json" --data-root="$QUORATE_SANDBOX/data" \
        --exec-opt=native.cgroupdriver=cgroupfs --oom-score-adjust=0 >"$QUORATE_SANDBOX/dockerd.log" 2>&1 &
    await is_up_or_dead $!
    docker info >/dev/null || fail "$(tail "$QUORATE_SANDBOX/dockerd.log")"
}

case ${1:-} in
    '') usage ;;
    --in-sandbox)
        isolate_files
        enter_cgroups docker
        exec unshare --cgroup "$0" --in-cgroups "${@:2}"
        ;;
    --in-cgroups)
        start_daemon
        "${@:2}"
        ;;
    *)
        install_tools
        run_in_sandbox --in-sandbox "$@"
        ;;
esac
