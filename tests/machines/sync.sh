#!/usr/bin/env bash
# Runs the systemd units of docs/guide-configuration.md as written, on booted Debian machines. On one machine, a value
# that the service does not accept fails the wait, and `undo` brings the service back. Five machines apply a change in
# turn, so a bad one costs only one of them.
#
#   tests/machines/sync.sh PROGRAMS
#
#   PROGRAMS   the directory with quorate and quoratectl
#
# Needs root; see machines.sh.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[ $# -eq 1 ] || { sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2; exit 2; }
lab=$here/machines.sh
trap '"$lab" reset' EXIT

fleet=(m1 m2 m3 m4 m5)
# The member has a machine of its own, because any of the others may die.
store=m6
endpoint=10.0.0.6:2379
# The machine that `on`, `write` and `fail` refer to.
machine=m1

on() { "$lab" on "$machine" timeout 5m "$@"; }
on_store() { machine=$store on env ETCDCTL_ENDPOINTS=$endpoint "$@"; }
ctl() { on_store quoratectl --command-timeout=60s "$@"; }
# shellcheck disable=SC2016
write() { on sh -c 'mkdir -p "${1%/*}" && cat >"$1" && chmod "$2" "$1"' sh "$1" "${2:-644}"; }
fail() {
    echo "FAILED  $*"
    { ctl rollout /app/; on journalctl --no-pager --lines=40 --unit=app --unit=app-config; } | sed 's/^/    /'
    exit 1
}

# Prints the block of unit settings in the guide's section $1.
unit() { "$here/../blocks.sh" "$here/../../docs/guide-configuration.md" ini "$1" ExecStart=; }

# Fails unless the service runs with the port $1.
expect_port() {
    on systemctl --quiet is-active app || fail "$title: the service of $machine does not run"
    [ "$(on appctl show db/port)" = "$1" ] || fail "$title: the service of $machine does not have the port $1"
}

# Waits until $1 machines are current.
until_current() {
    on_store sh -c "until quoratectl rollout /app/ | grep -qx '$1 current'; do sleep 0.2; done" ||
        fail "$title: $1 machines do not become current"
}

# Runs the case with the title $1. $2 is what the service does with an invalid port, and $3 adds to its unit.
try() {
    local title=$1 began=$SECONDS error status=0 undo
    on systemctl stop app-config app
    printf '[Service]\nEnvironment="ON_INVALID=%s"\n%b\n' "$2" "$3" | write /etc/systemd/system/app.service.d/case.conf
    ctl put /app/db/port 5432 >/dev/null
    ctl del --prefix quorate-reports: >/dev/null
    on systemctl daemon-reload
    on systemctl start app-config app
    until_current 1
    ctl put /app/db/port 5433 --wait >/dev/null 2>&1 || fail "$title: a good value fails the wait"
    expect_port 5433

    error=$(echo 'db: {port: 5432x}' | ctl import - --prefix=/app/ --yes --wait 2>&1) || status=$?
    [[ $status = 78 && $error = *'m1: rejected'*'To undo: quoratectl '* ]] ||
        fail "$title: a bad value gives the exit code $status: $error"
    read -ra undo <<<"${error##*To undo: quoratectl }"
    error=$(ctl "${undo[@]}" --yes --wait 2>&1) || fail "$title: undo fails: $error"
    expect_port 5433
    echo "ok      $title ($((SECONDS - began)) s)"
}

# Installs the service and the guide's unit. The service logs in /var/lib/app/states when it goes up and down.
install_app() {
    write /usr/bin/app 755 <<'END'
#!/bin/sh
load() {
    port=$(cat /etc/app/config/db/port)
    case $port in
        *[!0-9]*) eval "$ON_INVALID" ;;
        *) echo "$port" >/run/app/port ;;
    esac
}
trap load HUP
sleep "${START_SECONDS:-0}"
load
app-state up
while :; do sleep 0.1; done
END
    write /usr/bin/app-state 755 <<'END'
#!/bin/sh
echo "$(date +%s%N) $(hostname) $1" >>/var/lib/app/states
END
    printf '#!/bin/sh\ncat /run/app/port\n' | write /usr/bin/appctl 755
    write /etc/systemd/system/app.service <<'END'
[Service]
ExecStart=/usr/bin/app
ExecStopPost=/usr/bin/app-state down
User=app
RuntimeDirectory=app
StateDirectory=app
Restart=on-failure

[Install]
WantedBy=multi-user.target
END
    unit 'With systemd' | write /etc/systemd/system/app-config.service
    echo ETCDCTL_ENDPOINTS=$endpoint | write /etc/default/app-config 600
    on useradd --system --user-group app
    on systemctl --quiet enable app-config app
}

# Begins the case of the fleet with the title $1. On each machine, $2 adds to the unit of a service that exits if its
# port is invalid. It takes a second to start, so restarts at about the same time overlap.
begin() {
    title=$1 began=$SECONDS
    local machine
    for machine in "${fleet[@]}"; do
        printf '[Service]\nEnvironment="ON_INVALID=exit 1" START_SECONDS=1\n%b\n' "$2" |
            write /etc/systemd/system/app.service.d/case.conf
        on systemctl daemon-reload
        on systemctl start app-config app
    done
    until_current ${#fleet[@]}
    for machine in "${fleet[@]}"; do on truncate --size=0 /var/lib/app/states; done
}

# Ends a case of the fleet. All services must run with the port $1. Exactly $2 must have been down, and never two at once.
finish() {
    local machine states='' down
    for machine in "${fleet[@]}"; do
        expect_port "$1"
        states+=$(on cat /var/lib/app/states)$'\n'
    done
    # The machines share the clock of this host.
    down=$(sort -n <<<"$states" | awk '
        $3 == "down" && !is_down[$2] { is_down[$2] = 1; if (!seen[$2]++) ever++; if (++now > most) most = now }
        $3 == "up" && is_down[$2] { is_down[$2] = 0; now-- }
        END { print ever + 0 " in all, " most + 0 " at once" }')
    [ "$down" = "$2 in all, 1 at once" ] || fail "$title: services that were down: $down"$'\n'"$states"
    echo "ok      $title ($((SECONDS - began)) s)"
}

good_change() {
    local title began error
    begin 'a good change restarts one of five services at a time' ''
    error=$(ctl put /app/db/port 5434 --wait 2>&1) || fail "$title: the wait fails: $error"
    finish 5434 5
}

value_kills_service() {
    local title began error status=0
    begin 'a value that kills the service costs one of five, and is undone' ''
    error=$(ctl put /app/db/port 5434x --undo-on-failure 2>&1) || status=$?
    [[ $status = 78 && $error = *rejected* ]] || fail "$title: the exit code is $status: $error"
    [ "$(ctl get /app/db/port --print-value-only)" = 5434 ] || fail "$title: the value is not undone: $error"
    finish 5434 1
}

value_kills_machine() {
    local title began error status=0 dead undo
    # The machine stops at once, without a signal to `sync`.
    begin 'a value that kills the machine costs one of five' 'Restart=no\n[Unit]\nFailureAction=poweroff-immediate'
    error=$(ctl put /app/db/port 5434y --wait 2>&1) || status=$?
    dead=$(printf '%s\n' "${fleet[@]}" | grep -vxFf <("$lab" list)) || fail "$title: no machine has died: $error"
    [[ $dead = m? ]] || fail "$title: several machines have died: $dead"
    [[ $status = 78 && $error = *"$dead: "*'To undo: quoratectl '* ]] ||
        fail "$title: the exit code is $status: $error"
    read -ra undo <<<"${error##*To undo: quoratectl }"
    error=$(ctl "${undo[@]}" --yes 2>&1) || fail "$title: undo fails: $error"
    # The machine still has the fatal files, so it dies again unless they are replaced before the service starts.
    "$lab" boot "$dead"
    until_current ${#fleet[@]}
    finish 5434 1
}

"$lab" reset
"$lab" up 6
for name in "${fleet[@]}" $store; do "$lab" copy "$1/quoratectl" "$name:/usr/bin/"; done
"$lab" copy "$1/quorate" $store:/usr/bin/
for name in "${fleet[@]}"; do machine=$name install_app; done
on_store systemd-run --quiet --unit=quorate quorate --data-dir=/var/lib/quorate \
    --listen-client-urls=http://$endpoint --advertise-client-urls=http://$endpoint
on_store sh -c 'until quoratectl put /app/db/host db1; do sleep 0.2; done' >/dev/null 2>&1

# shellcheck disable=SC2016
reloads='ExecReload=kill -HUP $MAINPID'
try 'a service that exits at its start' 'exit 1' ''
try 'a service that exits on a reload' 'exit 1' "$reloads"
try 'a service that is active between its crashes' 'sleep 2; exit 1' ''
{ printf '[Service]\nExecStart=\n' && unit 'Know that the service runs the settings'; } |
    write /etc/systemd/system/app-config.service.d/ask.conf
try 'a service that survives a refused reload' true "$reloads"

on rm /etc/systemd/system/app-config.service.d/ask.conf
on systemctl daemon-reload
on systemctl restart app-config
good_change
value_kills_service
value_kills_machine
