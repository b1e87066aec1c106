# shellcheck shell=bash
# The namespaces and cgroups in which docker.sh and kubernetes.sh run their daemons; sourced by both.
#
# A sandbox has its own processes, mounts and network, without a route off the machine. Its files are in the temporary
# directory $QUORATE_SANDBOX, and its cgroups are below the caller's, so several sandboxes can run at the same time.

fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

usage() {
    sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "$0" >&2
    exit 2
}

# Runs the command $1 when the script exits. A signal is often sent twice, and the second must not interrupt that.
on_exit() {
    # shellcheck disable=SC2064
    trap "trap '' HUP INT TERM; $1" EXIT
    trap "trap '' HUP INT TERM; exit 1" HUP INT TERM
}

# Repeats a command until it succeeds, for up to three minutes.
await() {
    local deadline=$((SECONDS + 180)) output
    until output=$("$@" 2>&1); do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out: $*: $output"
        sleep 0.2
    done
}

# Installs what both runtimes need. containerd is only unpacked, because its package starts a service.
need_runtime() {
    [ "$(id -u)" -eq 0 ] || fail "needs root"
    [ -d /sys/fs/cgroup/memory ] || fail "needs cgroup v1; boot with systemd.unified_cgroup_hierarchy=0"
    need_debian ip iproute2
    need_debian iptables iptables
    need_debian pgrep procps
    need_debian runc runc
    need_unpacked containerd containerd
}

# Prints a line for each cgroup hierarchy: its mount point, its mount options, and the cgroup of this process.
hierarchies() {
    local controllers path
    while IFS=: read -r _ controllers path; do
        if [ -n "$controllers" ]; then
            echo "/sys/fs/cgroup/${controllers#name=} ${controllers/#name=/none,name=} $path"
        elif [ -d /sys/fs/cgroup/unified ]; then
            echo "/sys/fs/cgroup/unified v2 $path"
        fi
    done </proc/$$/cgroup
}

# Runs this script with the arguments $@ as process 1 of a new sandbox, which is deleted when the caller exits.
run_in_sandbox() {
    QUORATE_SANDBOX=$(mktemp -d -t quorate-sandbox.XXXXXX)
    export QUORATE_SANDBOX
    on_exit delete_sandbox
    # In the background, so that a signal interrupts the wait. Neither unshare nor process 1 would react to it.
    unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@" <&0 &
    wait $!
}

delete_sandbox() {
    local job init mount path
    for job in $(jobs -pr); do
        # The kernel kills all other processes of the namespace before process 1 is reaped.
        if init=$(pgrep --parent "$job"); then kill -KILL "$init"; else kill -KILL "$job"; fi || true
        wait "$job" || true
    done
    while read -r mount _ path; do
        for path in "$mount$path/${QUORATE_SANDBOX##*/}"-*; do
            [ ! -d "$path" ] || find "$path" -depth -type d -delete
        done
    done < <(hierarchies)
    rm -rf "${QUORATE_SANDBOX:?}"
}

# Redirects what daemons and clients write outside their data directories into the sandbox.
isolate_files() {
    local directory layer
    for directory in /etc /opt; do
        layer=$QUORATE_SANDBOX/overlay$directory
        mkdir -p "$layer"/{upper,scratch}
        mount -t overlay -o "lowerdir=$directory,upperdir=$layer/upper,workdir=$layer/scratch" overlay "$directory"
    done
    mount -t tmpfs run /run
    # Daemons must not use the machine's name servers, or proxies.
    rm -f /etc/resolv.conf
    touch /etc/resolv.conf
    unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
    export HOME=$QUORATE_SANDBOX/user
    unset XDG_{CACHE,CONFIG,DATA}_HOME
    mkdir "$HOME"
    ip link set lo up
}

# Moves this process into new cgroups whose name ends in $1.
enter_cgroups() {
    local mount options path group
    while read -r mount options path; do
        group=$mount$path/${QUORATE_SANDBOX##*/}-$1
        mkdir "$group"
        # A new cpuset has no CPUs and no memory nodes.
        [ "$options" != cpuset ] || cp "$mount$path"/cpuset.{cpus,mems} "$group"
        echo $$ >"$group/cgroup.procs"
    done <<<"$(hierarchies)"
}

# Mounts /sys for the network and cgroup namespaces of this process, and makes the kernel's global settings read-only.
mount_kernel_files() {
    local all mount options directory
    all=$(hierarchies)
    mount -t sysfs sysfs /sys
    mount -t tmpfs cgroup /sys/fs/cgroup
    while read -r mount options _; do
        mkdir "$mount"
        case $options in
            v2) mount -t cgroup2 cgroup "$mount" ;;
            *) mount -t cgroup -o "$options" cgroup "$mount" ;;
        esac
    done <<<"$all"
    for directory in /proc/sys/{fs,kernel,vm} /sys/module; do mount --bind -o ro "$directory" "$directory"; done
}
