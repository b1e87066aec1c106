#!/usr/bin/env bash
# Runs the chapters of docs/operations.md as written, on booted Debian machines, and reboots them afterwards.
#
#   tests/machines/runbook.sh DIST [CHAPTER...]
#
#   DIST      the directory that deploy/package.sh has written
#   CHAPTER   titles such as "Replace a machine"; all chapters without them. With the suffix " (TLS and users)", the
#             chapter runs on a cluster that has both
#
# A block of code with machine names after `sh` is run on these machines, one after the other, and any other block on
# the operator's machine. Comments that begin with `test:` name an event to simulate first, such as `m3 dies`. Before
# each chapter the machines are new, the package is installed, and a cluster with 20 keys runs; afterwards the keys must
# still be there, also after all machines were rebooted.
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

# The programs of the operator's machine: quoratectl, and an `scp` that needs no SSH server.
mkdir -p "$work/bin"
dpkg-deb --fsys-tarfile "$dist"/quorate_*.deb | tar -x --to-stdout ./usr/bin/quoratectl >"$work/bin/quoratectl"
cat >"$work/bin/scp" <<END
#!/usr/bin/env bash
set -euo pipefail
[ "\$1" != -r ] || shift
remote=\${!#}
[[ \$remote = *:* ]] || remote=\$1
host=\${remote%%:*} path=\${remote#*:}
machine=m\${host##*[.m]}
# The spare machine boots only for the chapters that use it.
[[ " \$("$lab" list | xargs) " = *" \$machine "* ]] || exit 0
if [ "\$remote" = "\$1" ]; then
    "$lab" on "\$machine" tar -c -C "\${path%/*}" "\${path##*/}" | tar -x --no-same-owner -C "\$2"
elif [ -d "\$1" ]; then
    tar -c "\$1" | "$lab" on "\$machine" tar -x -C "\$path"
else
    for file in "\${@:1:\$#-1}"; do "$lab" copy "\$file" "\$machine:\$path"; done
fi
END
chmod +x "$work"/bin/*

# The machines that run, on one line.
names() { "$lab" list | xargs; }
titles() { sed -n 's/^## //p' "$page"; }
chapter() { awk -v title="## $1" '/^## /{ inside = $0 == title } inside' "$page"; }

# Simulates the event $1 of a `test:` comment.
happened() {
    case $1 in
        "only m1")
            for machine in m2 m3; do "$lab" on $machine sh -c 'systemctl disable --now quorate; rm -rf /var/lib/quorate/data'; done
            # The package creates the settings of a single member.
            "$lab" on m1 bash -euo pipefail -c "systemctl stop quorate; rm -rf /var/lib/quorate/data /etc/default/quorate
                /var/lib/dpkg/info/quorate.postinst configure; systemctl start quorate
                $keys"
            ;;
        *" dies") "$lab" kill "${1% dies}" ;;
    esac
}

# Runs code on the operator's machine. Variables last until the end of the chapter.
operator() {
    (cd "$work" && env PATH="$work/bin:$PATH" "$lab" here bash -euo pipefail -c "
        [ ! -e variables ] || . ./variables
        $1
        declare -p \$(compgen -v | grep -E '^(ETCDCTL_.*|FILE|HOME|OLD|PASSWORD|REVISION)\$') >variables")
}

# Runs the blocks of the chapter on standard input.
run() {
    local line code machines machine
    while IFS= read -r line; do
        if [[ $line =~ ^'<!-- test: '(.*)' -->'$ ]]; then happened "${BASH_REMATCH[1]}"; fi
        [[ $line = '```sh'* ]] || continue
        machines=${line#'```sh'} code=
        while IFS= read -r line && [ "$line" != '```' ]; do code+=$line$'\n'; done
        if [ -z "$machines" ]; then operator "$code" </dev/null; fi
        for machine in $machines; do
            [[ " $(names) " != *" $machine "* ]] || "$lab" on "$machine" bash -euo pipefail -c "$code" </dev/null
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

secured=' (TLS and users)'

try() {
    local title=${1%"$secured"} text set_up
    text=$(chapter "$title")
    [ -n "$text" ] || { echo "$page has no such chapter"; return 1; }
    "$lab" reset
    if [[ $text = *'```sh m4'* ]]; then "$lab" up 4; else "$lab" up 3; fi
    rm -rf "$work"/{variables,certs,backup,*.env,*.db}
    ln -sfn "$dist" "$work/dist"
    chapter Install | run
    [ "$title" != Install ] || return 0
    set_up=$(chapter 'Set up three members')
    [ "$title" = "$1" ] || set_up=$(chapter 'Set up three members with TLS' && chapter 'Users and roles')
    case $text in
        *'<!-- test: no cluster -->'*) set_up= ;;
        *'<!-- test: etcd -->'*) install_etcd; set_up=${set_up//quorate/etcd} set_up=${set_up//etcdctl --/quoratectl --} ;;
        *'<!-- test: needs etcd -->'*) install_etcd ;;
    esac
    if [ -n "$set_up" ]; then
        run <<<"$set_up"
        operator "$keys"
    fi
    [ "$title" = 'Set up three members' ] || run <<<"$text"
    [ -n "$set_up" ] || operator "$keys"
    operator "$check"
    for machine in $(names); do "$lab" reboot "$machine"; done
    operator "$check"
}

if [ $# -eq 0 ]; then
    mapfile -t all < <(titles)
    set -- "${all[@]}" "Back up, and restore$secured"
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
