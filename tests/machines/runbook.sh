#!/usr/bin/env bash
# Runs the chapters of docs/operations.md as written, on booted Debian machines, and reboots them afterwards.
#
#   tests/machines/runbook.sh DIST [CHAPTER...]
#
#   DIST      the directory that deploy/package.sh has written
#   CHAPTER   titles such as "Replace a machine"; all chapters without them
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
dpkg-deb --fsys-tarfile "$dist"/quorate_*.deb | tar -x --to-stdout ./usr/bin/quoratectl >"$work/bin/quoratectl"
cat >"$work/bin/ssh" <<END
#!/usr/bin/env bash
if [ "\$1" = -n ]; then exec </dev/null; shift; fi
exec "$lab" on "m\${1##*.}" bash -c "\${*:2}"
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
chapter() { awk -v title="## $1" '/^## /{ inside = $0 == title } inside' "$page"; }
# The text from a heading of any level to the next.
section() { awk -v title="$1" '/^###? /{ inside = substr($0, length($1) + 2) == title } inside' "$page"; }

# Simulates the event $1 of a `test:` comment.
happened() {
    case $1 in
        "run "*) section "${1#run }" | run ;;
        *" dies" | *" may die") "$lab" kill "${1%% *}" ;;
        *" boots") [[ " $(names) " = *" ${1%% *} "* ]] || "$lab" boot "${1%% *}" ;;
    esac
}

# Runs code on the operator's machine. Variables and functions last until the end of the chapter. These clusters have no
# leases that a restore would have to wait for.
operator() {
    (cd "$work" && env PATH="$work/bin:$PATH" LONGEST_TTL=0 "$lab" here timeout 10m bash -euo pipefail -c "
        [ ! -e shell ] || . ./shell
        trap '{ export -p; declare -f; } >shell' EXIT
        set -a
        $1")
}

# Runs the blocks of the chapter on standard input.
run() {
    local line code machines machine
    while IFS= read -r line; do
        if [[ $line =~ ^'<!-- test: '(.*)' -->'$ ]]; then happened "${BASH_REMATCH[1]}" </dev/null; fi
        [[ $line = '```sh'* ]] || continue
        machines=${line#'```sh'} code=
        while IFS= read -r line && [ "$line" != '```' ]; do code+=$line$'\n'; done
        if [ -z "$machines" ]; then operator "$code" </dev/null; fi
        for machine in $machines; do
            "$lab" on "$machine" bash -euo pipefail -c "$code" </dev/null
        done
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

# Creates the cluster that the chapter with the title $1 and the text $2 begins with.
prepare() {
    case $2 in
        *'<!-- test: only m1 -->'*)
            "$lab" on m1 bash -euo pipefail -c "systemctl enable --now quorate; $keys"
            return
            ;;
        *'<!-- test: etcd -->'*)
            section 'Set up three members' | sed '/^ETCD_CORS=/d; /^ETCD_QUORATE_/d; s/quorate/etcd/g; s/etcdctl --/quoratectl --/' | run
            ;;
        *'<!-- test: no TLS -->'*) section 'Set up three members' | run ;;
        *)
            section 'Set up three members with TLS' | run
            [ "$1" = 'Users and roles' ] || section 'Users and roles' | run
            ;;
    esac
    operator "$keys"
    if [[ $2 =~ '<!-- test: after '([^>]*)' -->' ]]; then section "${BASH_REMATCH[1]}" | run; fi
}

try() {
    local text count=3
    text=$(chapter "$1")
    [ -n "$text" ] || { echo "$page has no such chapter"; return 1; }
    "$lab" reset
    # The spare machine boots only for the chapters that use it.
    [[ $text != *10.0.0.4* ]] || count=4
    "$lab" up $count
    rm -rf "${work:?}"/{shell,certs,backup,backup.key,*.db}
    ln -sfn "$dist" "$work/dist"
    section Install | sed "s/in 1 2 3;/in $(seq -s ' ' $count);/" | run
    section 'Prepare your shell' | run
    [[ $1 != Install && $1 != 'Prepare your shell' ]] || return 0
    [[ $text != *' etcd -->'* ]] || install_etcd
    if [[ $text = *'<!-- test: no cluster -->'* ]]; then
        run <<<"$text"
        operator "$keys"
    else
        prepare "$1" "$text"
        run <<<"$text"
    fi
    operator "$check"
    for machine in $(names); do "$lab" reboot "$machine"; done
    operator "$check"
    for machine in $(names); do
        if "$lab" on "$machine" journalctl --unit=quorate | grep 'members have different data'; then return 1; fi
    done
}

if [ $# -eq 0 ]; then
    mapfile -t all < <(titles)
    set -- "${all[@]}"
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
    else
        failed=$((failed + 1))
        echo "FAILED  $title ($((SECONDS - began)) s)"
        tail -n 40 "$work/log" | sed 's/^/    /'
    fi
done
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
