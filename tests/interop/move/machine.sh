#!/usr/bin/env bash
# Takes the place of ssh and scp in tests/interop/move.sh, which links to this script under both names.
#
#   ssh [-n] [-o OPTION]... root@IP COMMAND
#   scp [-r] FILE... root@IP:DIRECTORY
#
# The machine IP is the directory $MACHINES/IP, which has its /etc and /var. Its services are processes of this host,
# each with its settings in /etc/default, or as in its unit. Commands get functions in place of the programs that would
# affect this host. With a file `unreachable`, the machine refuses logins; with a file `dead`, they time out.
set -euo pipefail

if [ "${0##*/}" = scp ]; then
    target=${!#}
    target=${target#root@}
    exec cp "${@:1:$#-1}" "${MACHINES:?}/${target/:/}"
fi

[ "$1" != -n ] || { exec </dev/null && shift; }
# Without a ConnectTimeout, ssh waits as long as TCP does.
connect_seconds=127
while [ "$1" = -o ]; do
    [[ $2 != ConnectTimeout=* ]] || connect_seconds=${2#*=}
    shift 2
done
machine=${MACHINES:?}/${1#root@}
if [ -e "$machine/dead" ]; then
    sleep "$connect_seconds"
    echo "ssh: connection to $1 timed out" >&2
    exit 255
fi
if [ -e "$machine/unreachable" ]; then
    echo "ssh: cannot reach $1" >&2
    exit 255
fi

# Paths in commands and in settings must not lead to this host's directories.
relocate="s,/(etc|var)/,$machine&,g"
for settings in "$machine"/etc/default/*; do
    [ ! -e "$settings" ] || grep -qF "$machine" "$settings" || sed -i -E "$relocate" "$settings"
done

# A service holds the lock on this file while it runs, so a stale pid is never used.
is_running() { ! flock --shared --nonblock "$machine/$1.lock" true; }

# Starts the service $1, unless it runs, is masked, or is a static pod without a manifest.
start() {
    [ ! -e "$machine/$1.masked" ] || return 0
    [ ! -d "$machine/etc/kubernetes" ] || [ -e "$machine/etc/kubernetes/manifests/$1.yaml" ] || return 0
    local settings=/etc/default/$1 words=("$1") unit=${UNITS:?}/$1.service
    if [ "$1" = quorate-follow ]; then
        settings=$(sed -n 's/^EnvironmentFile=//p' "$unit")
        read -ra words < <(sed -n 's/ .FLAGS$//; s,^ExecStart=/usr/local/bin/,,p' "$unit")
    fi
    (
        flock --nonblock 9 || exit 0
        mapfile -t variables < <(sed -E "s,=/(etc|var)/,=$machine/\1/," "$machine$settings")
        # The machines share this host, so each member listens on its own address, by which it finds itself in the list.
        [ "$1" != quorate ] || variables+=("ETCD_LISTEN_CLIENT_URLS=https://${machine##*/}:${CLIENT_PORT:?}"
            "ETCD_LISTEN_PEER_URLS=https://${machine##*/}:${PEER_PORT:?}")
        env -i PATH="$PATH" QUORATE_DEFAULT_FLAGS="${QUORATE_DEFAULT_FLAGS:-}" "${variables[@]}" "${words[@]}" \
            </dev/null >>"$machine/$1.log" 2>&1 &
        echo $! >"$machine/$1.pid"
    ) 9>"$machine/$1.lock"
}

# Kills the service $1, and waits until it has exited.
stop() {
    ! is_running "$1" || kill -KILL "$(cat "$machine/$1.pid")"
    flock --shared --timeout 60 "$machine/$1.lock" true
}

# Like systemd and the kubelet, this restarts a killed service unless something prevents it.
crash() { stop "$1" && start "$1"; }

systemctl() {
    local service=${!#}
    case ${*:1:$#-1} in
        'enable --now' | 'enable --now --no-block' | 'start --no-block') start "$service" ;;
        'kill --signal=KILL') crash "$service" ;;
        mask) touch "$machine/$service.masked" ;;
        unmask) rm -f "$machine/$service.masked" ;;
        *) echo "machine.sh cannot run: systemctl $*" >&2 && return 1 ;;
    esac
}

pkill() { [ "$*" = '-KILL -x etcd' ] && crash etcd; }

chown() { :; }

eval "$(sed -E "$relocate" <<<"$2")"
