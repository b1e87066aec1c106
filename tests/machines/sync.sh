#!/usr/bin/env bash
# Runs the systemd units of docs/guide-configuration.md as written, on a booted Debian machine: a value that the service
# does not accept fails the wait, and `undo` brings the service back.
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

on() { "$lab" on m1 timeout 5m "$@"; }
ctl() { on quoratectl --command-timeout=60s "$@"; }
# shellcheck disable=SC2016
write() { on sh -c 'mkdir -p "${1%/*}" && cat >"$1" && chmod "$2" "$1"' sh "$1" "${2:-644}"; }
fail() {
    echo "FAILED  $*"
    on journalctl --no-pager --lines=40 --unit=app --unit=app-config | sed 's/^/    /'
    exit 1
}

# Prints the guide's block of unit settings with the number $1.
unit() {
    awk -v wanted="$1" '/^```/ { inside = /^```ini/ && ++count == wanted; next } inside' \
        "$here/../../docs/guide-configuration.md"
}

# Fails unless the service runs with the port $1.
expect_port() {
    on systemctl --quiet is-active app || fail "$title: the service does not run"
    [ "$(on appctl show db/port)" = "$1" ] || fail "$title: the service does not have the port $1"
}

# Runs the case with the title $1. $2 is what the service does with an invalid port, and $3 adds to its unit.
try() {
    local title=$1 began=$SECONDS error status=0 undo
    on systemctl stop app-config app
    printf '[Service]\nEnvironment="ON_INVALID=%s"\n%b\n' "$2" "$3" | write /etc/systemd/system/app.service.d/case.conf
    ctl put /app/db/port 5432 >/dev/null
    ctl del --prefix quorate-reports: >/dev/null
    on systemctl daemon-reload
    on systemctl start app-config
    on sh -c 'until quoratectl rollout /app/ | grep -q "^1 current"; do sleep 0.2; done' || fail "$title: no report"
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

"$lab" reset
"$lab" up 1
for program in quorate quoratectl; do "$lab" copy "$1/$program" m1:/usr/bin/; done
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
load
while :; do sleep 0.1; done
END
printf '#!/bin/sh\ncat /run/app/port\n' | write /usr/bin/appctl 755
write /etc/systemd/system/app.service <<'END'
[Service]
ExecStart=/usr/bin/app
User=app
RuntimeDirectory=app
Restart=on-failure
END
unit 1 | write /etc/systemd/system/app-config.service
echo ETCDCTL_ENDPOINTS=127.0.0.1:2379 | write /etc/default/app-config 600
on useradd --system --user-group app
on systemd-run --quiet --unit=quorate quorate --data-dir=/var/lib/quorate
on sh -c 'until quoratectl put /app/db/host db1; do sleep 0.2; done' >/dev/null 2>&1

# shellcheck disable=SC2016
reloads='ExecReload=kill -HUP $MAINPID'
try 'a service that exits at its start' 'exit 1' ''
try 'a service that exits on a reload' 'exit 1' "$reloads"
try 'a service that is active between its crashes' 'sleep 2; exit 1' ''
{ printf '[Service]\nExecStart=\n' && unit 2; } | write /etc/systemd/system/app-config.service.d/ask.conf
try 'a service that survives a refused reload' true "$reloads"
