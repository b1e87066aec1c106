#!/usr/bin/env bash
# Runs the chapters of docs/operations.md as written, on booted Debian machines, and reboots them afterwards.
#
#   tests/machines/runbook.sh DIST [TITLE...]
#
#   DIST    the directory that deploy/package.sh has written
#   TITLE   a chapter such as "Replace a machine", or one of these; all without it
#
#   "Under writes"    the first start, reboots, a new disk, address and image, other names, five members and three again,
#                     while a client writes. No acknowledged write may be lost, and none may take long
#   "From a release"  a cluster that release 0.8.0 and its runbook have set up is upgraded under writes, with the same
#                     settings, and has machines replaced. tests/releases.sh provides the programs
#
# tests/process/operations/runbook/page.rs explains where blocks run, and the comments that begin with `test:`. Before
# each chapter the machines are new, the package is installed, and a cluster with TLS, users and 20 keys runs; afterwards
# the keys must still be there, also after all machines were rebooted.
#
# ETCD names a directory with `etcd`, `etcdctl` and `etcdutl` for the chapters that need them; without it Debian's
# packages of etcd 3.4 are used. Needs root; see machines.sh.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[ $# -ge 1 ] || { sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2; exit 2; }
dist=$(cd "$1" && pwd)
shift
page=$here/../../docs/operations.md
release=95dcf05b
lab=$here/machines.sh
work=$(mktemp -d)
finish() {
    "$lab" reset
    rm -rf "$work"
}
trap finish EXIT

# The programs of the operator's machine: quoratectl, age-keygen, and an `ssh` and `scp` that need no server.
# shellcheck source=tests/tools.sh
. "$here/../tools.sh"
need_unpacked age-keygen age
mkdir -p "$work/bin"
dpkg-deb --raw-extract "$dist"/quorate_*.deb "$work/package"
cat >"$work/bin/ssh" <<END
#!/usr/bin/env bash
if [ "\$1" = -n ]; then exec </dev/null; shift; fi
exec "$lab" on "m\${1: -1}" bash -c "\${*:2}"
END
cat >"$work/bin/scp" <<'END'
#!/usr/bin/env bash
set -euo pipefail
[ "$1" != -r ] || shift
target=${!#}
for file in "${@:1:$#-1}"; do
    tar -c -C "$(dirname "$file")" "${file##*/}" | ssh "${target%%:*}" \
        "cd \$(mktemp -d) && tar -x --no-same-owner && cp -r * '${target#*:}' && rm -r \$PWD"
done
END
chmod +x "$work"/bin/*

# The machines that run, on one line.
names() { "$lab" list | xargs; }
titles() { sed -n 's/^## //p' "$page"; }
# The steps of the chapter $1, including its sections.
chapter() { "$here/../blocks.sh" --chapter "$page" sh "$1"; }
# The steps of the section $1, or only its block that contains $2.
section() { "$here/../blocks.sh" --steps "$page" sh "$@"; }

# Follows the section $1. Further arguments are `sed` commands that adapt it.
follow() { section "$1" | sed "$(printf '%s\n' "${@:2}")" | run; }

install_on() { follow Install "s/m1 m2 m3/$*/"; }
deploy_to() { follow 'Deploy the settings' "s/m1 m2 m3/$*/"; }

# Lets the operator use the package in the directory $1, and the quoratectl $2.
use_package() {
    ln -sfn "$1" "$work/dist"
    ln -sf "$2" "$work/bin/quoratectl"
}

# Boots the machines $@ with empty disks.
lose_disks() {
    local machine
    for machine in "$@"; do
        "$lab" on "$machine" sh -c 'systemctl kill --signal=KILL quorate; systemctl stop quorate
            rm -r /var/lib/quorate/data'
    done
    for machine in "$@"; do "$lab" reboot "$machine"; done
}

# Creates the machine $1 anew, and does what a template would do. Other machines up to its number must exist.
new_image() {
    "$lab" delete "$1"
    "$lab" up "${1#m}"
    install_on "$1"
    deploy_to "$1"
}

# Waits until the backup has all writes, and has reached the next second.
await_backup() {
    "$lab" on m1 timeout 60 bash -c 'now=$(date +%s)
        until awk -v now=$now "/^quorate_backup_continuous_timestamp_seconds/ { ok = \$2 >= now + 1 } END { exit !ok }" \
            /var/lib/quorate-backup/quorate_backup.prom; do sleep 0.2; done'
}

# Simulates the event $1 of a `test:` comment.
happened() {
    case $1 in
        "run "*) follow "${1#run }" ;;
        "deploy "*) deploy_to "${1#deploy }" ;;
        *" dies" | *" may die") "$lab" kill "${1%% *}" ;;
        *" is replaced") lose_disks "${1%% *}" ;;
        *" is new") new_image "${1%% *}" ;;
        "all disks are lost") await_backup && lose_disks m1 m2 m3 ;;
        "time passes")
            await_backup
            # The restore has to undo this key, which would be one too many.
            operator 'TIME=$(date -u +%FT%TZ); quoratectl put check/later 1'
            await_backup
            ;;
        "certificates are copied")
            local machine
            for machine in m1 m2 m3; do
                "$lab" on $machine sh -c 'chown -R quorate: /etc/quorate/tls
                    sed -i s,etcd/tls,quorate/tls, /etc/default/quorate'
            done
            ;;
    esac
}

# Runs code on the operator's machine. Variables and functions last until the end of the chapter. These clusters have no
# leases that a restore would have to wait for.
operator() {
    (cd "$work" && env PATH="$work/bin:$PATH" LONGEST_TTL=0 "$lab" here timeout 5m bash -euo pipefail -c "
        [ ! -e shell ] || . ./shell
        trap '{ export -p; declare -f; } >shell' EXIT
        set -a
        ${1//member apply/member apply --yes --allow-removal}")
}

# Runs the steps on standard input, which are in the format of tests/blocks.sh.
run() {
    local line code='' machine
    while IFS= read -r line; do
        if [[ $line =~ ^'<!-- test: '(.*)' -->'$ ]]; then
            happened "${BASH_REMATCH[1]}" </dev/null
        elif [[ $line = @end* ]]; then
            if [ "$line" = @end ]; then operator "$code" </dev/null; fi
            for machine in ${line#@end}; do
                "$lab" on "$machine" timeout 5m bash -euo pipefail -c "$code" </dev/null
            done
            code=
        else
            code+=$line$'\n'
        fi
    done
}

# Installs etcd on all machines, without starting it.
install_etcd() {
    (cd "$work" && [ -e etcd-server*.deb ] 2>/dev/null || apt-get download -q etcd-server etcd-client >/dev/null)
    for machine in m1 m2 m3; do
        for file in "$work"/etcd-*.deb; do "$lab" copy "$file" $machine:/tmp/; done
        "$lab" on $machine sh -c 'printf "#!/bin/sh\nexit 101\n" >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
            dpkg --install /tmp/etcd-*.deb >/dev/null; rm /usr/sbin/policy-rc.d; systemctl disable etcd 2>/dev/null'
        if [ -n "${ETCD:-}" ]; then
            for program in etcd etcdctl etcdutl; do "$lab" copy "$ETCD/$program" $machine:/usr/bin/$program; done
        fi
    done
}

keys='for n in $(seq 20); do quoratectl --command-timeout=60s put check/$n $n >/dev/null; done'
check='for n in $(seq 300); do
    [ "$(quoratectl --command-timeout=10s get --prefix check/ --keys-only 2>/dev/null | grep -c check/)" = 20 ] && exit 0
    sleep 0.2
done
quoratectl get --prefix check/; exit 1'

# Boots $1 new machines.
begin() {
    "$lab" reset
    "$lab" up "$1"
    rm -rf "${work:?}"/{shell,settings,certs,backup.key,*.db}
    use_package "$dist" "$work/package/usr/bin/quoratectl"
}

# Checks the keys, also after a reboot of all machines.
finish_checks() {
    local machine
    operator "$check"
    for machine in $(names); do "$lab" reboot "$machine"; done
    operator "$check"
    for machine in $(names); do
        if "$lab" on "$machine" journalctl --unit=quorate | grep 'members have different data'; then return 1; fi
    done
}

# Installs release 0.8.0, and follows its runbook. Its package is this one with the programs and scripts of that release.
set_up_release() {
    local server tree=$work/release/tree page=$work/release/operations.md title
    server=$("$here/../releases.sh" --server)
    if [ ! -e "$page" ]; then
        mkdir -p "$work/release"
        cp -a "$work/package" "$tree"
        strip -o "$tree/usr/bin/quorate" "$server"
        strip -o "$tree/usr/bin/quoratectl" "${server%/*}/quoratectl-$release"
        git -C "$here" show $release:deploy/debian/postinst >"$tree/DEBIAN/postinst"
        git -C "$here" show $release:deploy/quorate.service | sed s,/usr/local/,/usr/, \
            >"$tree/usr/lib/systemd/system/quorate.service"
        sed -i 's/^Version: .*/Version: 0.8.0/' "$tree/DEBIAN/control"
        dpkg-deb -Znone --build "$tree" "$work/release/quorate_0.8.0.deb"
        git -C "$here" show $release:docs/operations.md >"$page"
    fi
    use_package "$work/release" "$tree/usr/bin/quoratectl"
    for title in Install 'Set up three members with TLS' 'Deploy the settings' 'Form the cluster' 'Users and roles'; do
        follow "$title"
    done
    use_package "$dist" "$work/package/usr/bin/quoratectl"
}

# Creates the cluster that the chapter with the title $1 and the steps $2 begins with.
prepare() {
    case $2 in
        *'<!-- test: only m1 -->'*)
            "$lab" on m1 bash -euo pipefail -c "systemctl enable --now quorate; $keys"
            return
            ;;
        *'<!-- test: etcd -->'*)
            follow 'Set up three members with TLS'
            operator 'for M in m1 m2 m3; do scp certs/$M/* root@$M:/etc/quorate/tls/; done'
            section 'Move back to etcd' '> /etc/default/etcd' |
                sed '/> \/etc\/default\/etcd/a systemctl enable --now --no-block etcd' | run
            follow 'Form the cluster' '/member init/d'
            ;;
        *'<!-- test: no TLS -->'*)
            chapter 'Set up three members with TLS' |
                sed -E 's/TLS_DIR=\/.*/TRUSTED_NETWORK=true/; /cert init|scp certs/d; s/QUORATECTL_TLS_DIR=\S*//' | run
            ;;
        *)
            chapter 'Set up three members with TLS' | run
            [ "$1" = 'Users and roles' ] || follow 'Users and roles'
            ;;
    esac
    operator "$keys"
    if [[ $2 =~ '<!-- test: after '([^>]*)' -->' ]]; then follow "${BASH_REMATCH[1]}"; fi
}

try_chapter() {
    local text count=3
    text=$(chapter "$1")
    # The spare machine boots only for the chapters that use it.
    [[ $text != *m4* ]] || count=4
    begin $count
    install_on "$(names)"
    [[ $text != *' etcd -->'* ]] || install_etcd
    case $text in
        *'<!-- test: by hand -->'*)
            run <<<"${text/quorate --quorate-members/systemd-run --working-directory=/var/tmp quorate --quorate-members}"
            return
            ;;
        *'<!-- test: no cluster -->'*)
            run <<<"$text"
            operator "$keys"
            ;;
        *)
            prepare "$1" "$text"
            run <<<"$text"
            ;;
    esac
    finish_checks
}

# Writes through any machine while the file `writing` exists, and appends each acknowledged key and its time to `written`.
writer='n=0
while [ -e writing ]; do
    if quoratectl --command-timeout=2s put written/$n 1 >/dev/null 2>&1; then echo written/$((n++)) $SECONDS >>written; fi
    sleep 0.2
done
echo end $SECONDS >>written'

# The longest time without an acknowledged write. It allows for an election on a busy host.
gap_seconds_max=15

start_writer() {
    rm -f "$work/written"
    touch "$work/writing"
    (cd "$work" && exec env PATH="$work/bin:$PATH" QUORATECTL_TLS_DIR=certs/root \
        ETCDCTL_ENDPOINTS="$(echo m{1..6}:2379 | tr ' ' ,)" "$lab" here timeout 30m bash -c "$writer") &
    writer_pid=$!
    trap 'rm -f "$work/writing"; wait $writer_pid' EXIT
}

# Checks that no acknowledged write is lost, and that none has taken long.
stop_writer() {
    rm "$work/writing"
    wait $writer_pid
    trap - EXIT
    operator "quoratectl get --prefix written/ --keys-only | sort >stored
        grep -o '^written/[0-9]*' written | sort | comm -23 - stored | { ! grep .; }"
    awk -v max=$gap_seconds_max 'NR > 1 && $2 - last > gap { gap = $2 - last } { last = $2 }
        END { print NR - 1 " writes, at most " gap " s apart"; exit (NR < 2 || gap > max) }' "$work/written"
}

# Changes the members to the list $1, of which the machines $2 are new, and the machines $3 stay.
change_members() {
    follow 'Change the members' '/may die/d' "s/m1,m3,m4/$1/" "s/deploy m4 /deploy $2 /" "s/deploy m1 m3 /deploy $3 /"
    operator "[ \$(quoratectl member list | cut -d, -f3 | sort | xargs | tr ' ' ,) = $1 ]"
}

try_under_writes() {
    local machine healthy='quoratectl --command-timeout=60s endpoint health'
    begin 6
    install_on "$(names)"
    follow 'Set up three members with TLS'
    deploy_to m1 m2 m3
    start_writer
    follow 'Form the cluster'
    follow 'Users and roles'
    operator "$keys"
    for machine in m1 m2 m3; do
        "$lab" reboot $machine
        operator "$healthy"
    done
    follow 'Replace a machine'
    "$lab" kill m2
    "$lab" address m2 10.0.0.12
    "$lab" boot m2
    operator "$healthy"
    new_image m1
    operator "$healthy"
    change_members m1,m3,m4 m4 'm1 m3'
    change_members m1,m3,m4,m5,m6 'm5 m6' 'm1 m3 m4'
    change_members m4,m5,m6 '' 'm4 m5 m6'
    stop_writer
    finish_checks
}

try_from_a_release() {
    begin 4
    set_up_release
    operator "$keys"
    start_writer
    follow 'Upgrade, one by one'
    stop_writer
    install_on m4
    follow 'Replace a machine'
    follow 'Change the members'
    finish_checks
}

try() {
    case $1 in
        'Under writes') try_under_writes ;;
        'From a release') try_from_a_release ;;
        *) try_chapter "$1" ;;
    esac
}

if [ $# -eq 0 ]; then
    mapfile -t all < <(titles)
    set -- "${all[@]}" 'Under writes' 'From a release'
fi
failed=0 passed=0
for title in "$@"; do
    began=$SECONDS
    # `set -e` has no effect in a condition, so the status is tested later.
    set +e
    (set -e; try "$title") >"$work/log" 2>&1
    status=$?
    set -e
    if [ $status -eq 0 ]; then
        passed=$((passed + 1))
        echo "ok      $title ($((SECONDS - began)) s)"
        sed -n 's/.* writes, at most .*/    &/p' "$work/log"
    else
        failed=$((failed + 1))
        echo "FAILED  $title ($((SECONDS - began)) s)"
        tail -n 40 "$work/log" | sed 's/^/    /'
    fi
done
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
