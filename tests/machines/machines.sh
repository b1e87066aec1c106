#!/usr/bin/env bash
# Small Debian machines with a booted systemd on this host, to try packages, units and the runbook as an operator does.
#
#   machines.sh up COUNT        boots m1, m2, ... at 10.0.0.1, 10.0.0.2, ... in networks of their own
#   machines.sh on m2 CMD...    runs a command there; without CMD the script on standard input
#   machines.sh here CMD...     runs a command of this host in that network, where the machines' names resolve
#   machines.sh reboot m2       shuts it down and boots it again
#   machines.sh kill m2         pulls the plug; `boot m2` starts it again
#   machines.sh address m2 IP   gives it another address under the same name
#   machines.sh delete m2       deletes it; `up` creates it anew
#   machines.sh copy FILE m2:PATH
#   machines.sh install m2 PACKAGE...
#   machines.sh list            names the machines that run
#   machines.sh reset           deletes all machines, but keeps the base system for the next `up`
#   machines.sh down            deletes everything
#
# Needs root, and Debian's packages debootstrap, systemd-container and iproute2, which it installs. The machines are in
# $MACHINES (/var/tmp/quorate-machines), and their packages come from the mirror that this host uses.
set -euo pipefail
lab=${MACHINES:-/var/tmp/quorate-machines}
suite=${SUITE:-bookworm}
packages=systemd-sysv,dbus,iproute2,hostname,curl,ca-certificates,openssl,procps
fail() { echo "machines: $*" >&2; exit 1; }

build_base() {
    [ ! -e "$lab/base.ready" ] || return 0
    type debootstrap systemd-nspawn ip >/dev/null 2>&1 ||
        apt-get install -y -q --no-install-recommends debootstrap systemd-container iproute2 >/dev/null
    mkdir -p "$lab"
    rm -rf "$lab/base"
    local mirror
    # A host may lack either of these paths.
    mirror=$({ cat /etc/apt/sources.list /etc/apt/sources.list.d/* 2>/dev/null || true; } |
        sed -nE 's/^(deb|URIs:) +(\[[^]]*\] +)?(https?:[^ ]*debian\/?)( .*)?$/\3/p' | head -n 1)
    debootstrap --variant=minbase --include="$packages" "$suite" "$lab/base" ${mirror:+"$mirror"} >"$lab/base.log" 2>&1 ||
        fail "debootstrap failed: $(tail -n 1 "$lab/base.log")"
    : >"$lab/base/etc/machine-id"
    touch "$lab/base.ready"
}

# The process id of a machine's systemd-nspawn. Fails if it has exited, even if another process has its id by now.
container_of() {
    local pid
    pid=$(cat "$lab/$1/pid" 2>/dev/null) && grep -qszxF -- "--directory=$lab/$1/tree" "/proc/$pid/cmdline" && echo "$pid"
}

# The process id that a machine's init has on this host.
init_of() {
    local outer
    outer=$(container_of "$1") && pgrep -P "$outer" | head -n 1
}

# The control groups of a machine, one in each hierarchy that systemd uses.
cgroups_of() {
    local hierarchy
    for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
        [ ! -e $hierarchy/cgroup.procs ] || echo "$hierarchy/quorate-$1"
    done
}

# Moves this process to control groups of the machine. Without them, machines would share the groups of their services,
# and stopping one would fail.
enter_cgroups() {
    local cgroup
    for cgroup in $(cgroups_of "$1"); do
        mkdir -p "$cgroup"
        echo $BASHPID >"$cgroup/cgroup.procs"
    done
}

running() {
    local machine
    for machine in m{1..9}; do
        [ -z "$(init_of $machine)" ] || echo $machine
    done
}

boot() {
    local machine=$1 folder=$lab/$1
    (enter_cgroups "$machine" && exec setsid systemd-nspawn --quiet --directory="$folder/tree" --machine="$machine" --hostname="$machine" \
        --network-namespace-path="/run/netns/quorate-$machine" --register=no --keep-unit --boot) \
        >"$folder/console" 2>&1 </dev/null &
    echo $! >"$folder/pid"
    for _ in $(seq 600); do
        # The command prints `degraded` and fails if one of the machine's services has failed.
        if [ -n "$(init_of "$machine")" ] &&
            [[ $(on "$machine" systemctl is-system-running 2>/dev/null || true) = @(running|degraded) ]]; then return; fi
        sleep 0.1
    done
    fail "$machine does not boot: $(tail -n 1 "$folder/console")"
}

# Runs a command on a machine, with an environment of its own.
on() {
    local machine=$1 init
    shift
    init=$(init_of "$machine") && [ -n "$init" ] || fail "$machine is not running"
    [ $# -gt 0 ] || set -- bash -euo pipefail -s
    nsenter --target "$init" --all /usr/bin/env -i HOME=/root LANG=C.UTF-8 TERM="${TERM:-dumb}" \
        PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
}

# Copies a file to a running machine, where it keeps its name if the path ends with a slash.
copy() {
    local path=$3
    [[ $path != */ ]] || path+=${1##*/}
    on "$2" sh -c 'cat >"$1" && chmod "$2" "$1"' sh "$path" "$(stat -c %a "$1")" <"$1"
}

# Installs Debian's packages. A machine cannot reach the mirror, so this host downloads them, once for all machines.
install_packages() {
    local machine=$1 downloads url file
    shift
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends
        -o Dpkg::Options::=--force-unsafe-io "$@")
    downloads=$(on "$machine" "${apt[@]}" --print-uris)
    while read -r url file _; do
        [ -n "$file" ] || continue
        [ -e "$lab/packages/$file" ] || curl -fsSL --create-dirs --remove-on-error -o "$lab/packages/$file" "${url//\'/}"
        copy "$lab/packages/$file" "$machine" /var/cache/apt/archives/
    done <<<"$downloads"
    on "$machine" "${apt[@]}" >"$lab/$machine/apt.log" 2>&1 || fail "apt-get failed: $(tail -n 1 "$lab/$machine/apt.log")"
}

# Stops a machine and waits until it is down: `off` shuts it down, `now` kills it.
halt() {
    local machine=$1 outer init
    outer=$(container_of "$machine") || return 0
    init=$(init_of "$machine" || true)
    [ "$2" = now ] || on "$machine" systemctl poweroff --no-wall >/dev/null 2>&1 || true
    for _ in $(seq 900); do
        [ -d "/proc/$outer" ] || return 0
        if [ "$2" = now ] && [ -n "$init" ]; then kill -9 "$init" 2>/dev/null || true; fi
        sleep 0.1
    done
    fail "$machine does not stop"
}

# Writes the addresses in $lab/hosts to each machine. Its own name leads to 127.0.1.1, as Debian's installer writes it.
write_hosts() {
    local tree machine
    for tree in "$lab"/m[0-9]*/tree; do
        machine=$(<"$tree/etc/hostname")
        sed "s/.* $machine\$/127.0.1.1 $machine/" "$lab/hosts" >"$tree/etc/hosts"
    done
}

set_address() {
    local hosts
    ip -n "quorate-$1" addr flush dev eth0
    ip -n "quorate-$1" addr add "$2/24" dev eth0
    # Not `sed -i`, because commands of `here` have this file mounted.
    hosts=$(sed "s/.* $1\$/$2 $1/" "$lab/hosts")
    echo "$hosts" 1<>"$lab/hosts"
    truncate --size=$((${#hosts} + 1)) "$lab/hosts"
    write_hosts
}

up() {
    build_base
    [ -e "$lab/hosts" ] || { echo 127.0.0.1 localhost; seq 9 | sed 's/.*/10.0.0.& m&/'; } >"$lab/hosts"
    ip netns add quorate-lan 2>/dev/null || true
    ip -n quorate-lan link add br0 type bridge 2>/dev/null || true
    ip -n quorate-lan addr replace 10.0.0.254/24 dev br0
    ip -n quorate-lan link set lo up
    ip -n quorate-lan link set br0 up
    local number machine
    for number in $(seq "$1"); do
        machine=m$number
        [ ! -e "$lab/$machine/pid" ] || continue
        mkdir -p "$lab/$machine"
        cp -a --reflink=auto "$lab/base" "$lab/$machine/tree"
        echo "$machine" >"$lab/$machine/tree/etc/hostname"
        ip netns add "quorate-$machine"
        # A machine that is created anew keeps its hardware address, which the others have cached.
        ip -n quorate-lan link add "v$number" type veth peer name eth0 address "02:00:00:00:00:0$number" \
            netns "quorate-$machine"
        ip -n quorate-lan link set "v$number" master br0 up
        set_address "$machine" "10.0.0.$number"
        ip -n "quorate-$machine" link set lo up
        ip -n "quorate-$machine" link set eth0 up
        boot "$machine"
    done
}

delete() {
    halt "$1" now
    # The kernel would delete the link only some time after its namespace.
    ip -n quorate-lan link del "v${1#m}" 2>/dev/null || true
    ip netns del "quorate-$1" 2>/dev/null || true
    find $(cgroups_of "$1") -depth -type d -exec rmdir {} + 2>/dev/null || true
    rm -rf "${lab:?}/$1"
}

reset() {
    local folder
    for folder in "$lab"/m[0-9]*; do
        [ ! -d "$folder" ] || delete "${folder##*/}"
    done
    rm -f "$lab/hosts"
    ip netns del quorate-lan 2>/dev/null || true
}

[ "$(id -u)" = 0 ] || fail "needs root"
verb=${1:-}
shift || true
case $verb in
    up) up "${1:-3}" ;;
    on) on "$@" ;;
    # `ip netns exec` also creates a mount namespace.
    here) exec ip netns exec quorate-lan sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$lab/hosts" "$@" ;;
    reboot) halt "$1" off; boot "$1" ;;
    kill) halt "$1" now ;;
    boot) boot "$1" ;;
    address) set_address "$1" "$2" ;;
    delete) delete "$1" ;;
    copy) copy "$1" "${2%%:*}" "${2#*:}" ;;
    install) install_packages "$@" ;;
    list) running ;;
    reset) reset ;;
    down) reset; rm -rf "$lab" ;;
    *) sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2; exit 2 ;;
esac
