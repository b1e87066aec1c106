#!/usr/bin/env bash
# Follows "In production" of docs/guide-configuration.md as written, on five booted Debian machines with nginx. A good
# change reaches all of them, a syntax error none, and a change that breaks the site or the machine exactly one.
#
#   tests/machines/sync.sh PROGRAMS
#
#   PROGRAMS   the directory with quorate and quoratectl
#
# Needs root; see machines.sh.
# shellcheck disable=SC2016
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[ $# -eq 1 ] || { sed -n '2,/^# shellcheck/{/^# shellcheck/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2; exit 2; }
programs=$1
lab=$here/machines.sh
trap '"$lab" reset' EXIT

fleet=(m1 m2 m3 m4 m5)
# The member and the repository have a machine of their own, because any of the others may die.
store=m6
endpoint=10.0.0.6:2379
site=sites-available/default
# What a good site answers in its header X-Version.
version=''

# Runs the script $2 on the machine $1.
on() { "$lab" on "$1" env ETCDCTL_ENDPOINTS=$endpoint timeout 3m bash -ec "$2"; }
# Runs the script $1 in the repository, as the pipeline's user.
pipeline() { on $store "cd ~/nginx-config; export ETCDCTL_USER=deploy:deploy-secret; $1" 2>&1; }
# Prints the guide's shell block in the section $1 that contains $2.
block() { "$here/../blocks.sh" "$here/../../docs/guide-configuration.md" sh "$1" "${2:-}"; }

fail() {
    local machine
    echo "FAILED  $title: $*"
    {
        pipeline 'quoratectl rollout /nginx/' || true
        for machine in $("$lab" list); do on "$machine" 'journalctl --quiet --lines=15 --unit=nginx --unit=nginx-config'; done
    } | sed 's/^/    /'
    exit 1
}

# Runs the script $2 in the pipeline, and keeps what it prints in $output. It must exit with $1, and print all of the
# further arguments.
expect() {
    local status=0 text
    output=$(pipeline "$2") || status=$?
    [ $status = "$1" ] || fail "the exit code of '$2' is $status: $output"
    for text in "${@:3}"; do [[ $output = *"$text"* ]] || fail "'$2' does not print '$text': $output"; done
}

# Commits the sed script $1 for the site, and deploys it with the further flags $2.
change() { echo "sed -i '$1' conf/$site; git commit -qam 'Change the site'; sh deploy.sh --yes --wait ${2:-}"; }

# Prints a line for each machine, which changes whenever nginx loads its files.
workers() {
    local machine
    for machine in "${fleet[@]}"; do on "$machine" 'echo $(hostname) $(pgrep -xf "nginx: worker process")'; done
}

# Exactly $1 machines must have loaded files since the case began.
expect_reloads() {
    local reloaded
    reloaded=$(comm -13 <(echo "$workers_before") <(workers) | wc -l)
    [ "$reloaded" = "$1" ] || fail "$reloaded machines have reloaded nginx, instead of $1"
}

# Waits until the given machines serve the last good version.
until_serving() {
    local machine
    for machine in "$@"; do
        on "$machine" "until header=\$(curl -fso /dev/null -w '%header{x-version}' localhost) && [ \"\$header\" = '$version' ]
            do sleep 0.2; done" || fail "$machine does not serve the version '$version'"
    done
}

until_current() { expect 0 "until quoratectl rollout /nginx/ | grep -qx '${#fleet[@]} current'; do sleep 0.2; done"; }

# Runs the function $2 as the case with the title $1. Afterwards, all machines must be current and serve good files.
check() {
    local title=$1 began=$SECONDS output workers_before
    workers_before=$(workers)
    $2
    until_current
    until_serving "${fleet[@]}"
    echo "ok      $title ($((SECONDS - began)) s)"
}

set_up() {
    local machine
    output=$(on $store "export ETCDCTL_USER=root:secret; $(block 'In production')" 2>&1) || fail "$output"
    output=$(on $store "cd; $(block 'Create the repository')" 2>&1) || fail "$output"
    for machine in "${fleet[@]}"; do
        output=$(on "$machine" "$(block 'With systemd')" 2>&1) || fail "$machine: $output"
    done
    on m1 'runuser -u nobody -- test ! -r /etc/nginx/live/nginx.conf' || fail 'all users can read the files'
}

good_change() {
    local machine
    version=$((version + 1))
    expect 0 "$(change "/X-Version/d; s/^\tserver_name _;/&\n\tadd_header X-Version $version;/" --keys-only)" \
        'Applied by 5 reporters'
    # No old worker answers once the wait has ended.
    for machine in "${fleet[@]}"; do
        [[ $(on "$machine" 'curl -fsI localhost') = *"X-Version: $version"* ]] || fail "$machine serves the old files"
    done
    expect 0 'sh deploy.sh --dry-run --keys-only --exit-code; quoratectl history /nginx/ --prefix --limit=1' 'Change the site'
}

syntax_error() {
    expect 78 "$(change 's/try_files/try_flies/')" 'unknown directive'
    expect 0 "$(block 'A rollout stops' 'git revert')"
    expect_reloads 0
}

broken_site() {
    expect 0 "$(block 'A rollout stops' 'return 500')" 'gone back' 'error: 500' '4 behind, 1 rejected'
    until_serving "${fleet[@]}"
    expect 0 "$(block 'A rollout stops' 'git revert')"
    expect_reloads 1
}

broken_site_from_etcdctl() {
    local failed
    expect 78 "sed 's/try_files .*/return 500;/' conf/$site | etcdctl put /nginx/sites-enabled/default
        quoratectl rollout /nginx/ --wait" 'error: 500'
    until_serving "${fleet[@]}"
    expect_reloads 1
    failed=$(comm -13 <(echo "$workers_before") <(workers) | cut -d' ' -f1)
    "$lab" reboot "$failed"
    until_serving "$failed"
    expect 79 'sh deploy.sh --dry-run --keys-only --exit-code'
    expect 0 'sh deploy.sh --yes'
}

# nginx -t accepts a port that is in use. The reload then fails, and the old workers keep answering.
refused_reload() {
    local machine
    for machine in "${fleet[@]}"; do
        on "$machine" 'systemd-run --quiet --socket-property=ListenStream=82 true'
    done
    expect 78 "$(change 's/^\tserver_name _;/&\n\tlisten 82;/' --undo-on-failure)" 'timeout' 'undone'
    expect 0 "$(block 'A rollout stops' 'git revert' | head -n 1)"
    expect_reloads 1
}

# The first request for the site switches its machine off, without a signal to `sync`. nginx creates /run/fatal.log
# whenever it reads these files.
death_in_turn() {
    local machine dead
    for machine in "${fleet[@]}"; do
        on "$machine" 'systemd-run --quiet --socket-property=ListenStream=81 --property=SuccessAction=poweroff-immediate true'
    done
    expect 78 "$(change 's|try_files .*|proxy_pass http://127.0.0.1:81; access_log /run/fatal.log;|')"
    dead=$(printf '%s\n' "${fleet[@]}" | grep -vxFf <("$lab" list)) || fail "no machine has died: $output"
    [[ $dead = m? && $output = *"$dead: "* ]] || fail "$dead have died: $output"
    expect 0 'git revert --no-edit HEAD; sh deploy.sh --yes'
    "$lab" boot "$dead"
    until_current
    for machine in "${fleet[@]}"; do
        on "$machine" 'test ! -e /run/fatal.log' || fail "$machine has read the fatal files"
    done
}

# A machine that was off during a rollout lacks a file that the proven settings include.
rejection_at_boot() {
    local machine
    for machine in "${fleet[@]:1}"; do on "$machine" 'touch /etc/nginx/local.conf'; done
    "$lab" kill m1
    expect 0 "until quoratectl rollout /nginx/ | grep -q '1 gone'; do sleep 0.2; done
        $(change 's|^\tserver_name _;|&\n\tinclude /etc/nginx/local.conf;|' --ignore-gone)"
    "$lab" boot m1
    until_serving m1
    on m1 'touch /etc/nginx/local.conf'
}

reboots() {
    "$lab" reboot m1
    until_serving m1
    on $store 'systemctl stop quorate'
    "$lab" reboot m2
    until_serving m2
    start_member
    until_current
    good_change
}

package_upgrade() {
    "$lab" install m1 --reinstall nginx nginx-common
    [ -z "$(on m1 'dpkg --verify nginx-common')" ] || fail "the package's files have changed"
    good_change
}

start_member() {
    on $store "systemd-run --quiet --unit=quorate quorate --data-dir=/var/lib/quorate \
            --listen-client-urls=http://$endpoint --advertise-client-urls=http://$endpoint
        until curl -fs $endpoint/readyz; do sleep 0.2; done" >/dev/null
}

"$lab" reset
"$lab" up 6
"$lab" install $store nginx git etcd-client
"$lab" copy "$programs/quorate" $store:/usr/bin/
for name in "${fleet[@]}"; do "$lab" install "$name" nginx; done
for name in "${fleet[@]}" $store; do "$lab" copy "$programs/quoratectl" "$name:/usr/bin/"; done
start_member
on $store 'quoratectl user add root:secret; quoratectl user grant-role root root; quoratectl auth enable
    git config --global user.name test; git config --global user.email test@example.com' >/dev/null

check "five machines serve Debian's converted tree" set_up
check 'a site that answers 500 reaches one machine, which goes back' broken_site
check 'a good change reaches all machines' good_change
check 'a syntax error reaches no service' syntax_error
check 'a machine goes back from a change by etcdctl, and stays there after a reboot' broken_site_from_etcdctl
check 'a reload that nginx refuses stops the rollout' refused_reload
check 'a change that kills its machine kills one, which boots with the old files' death_in_turn
check 'a machine that boots keeps its files if its check rejects the new ones' rejection_at_boot
check 'machines reboot, also while the cluster is down' reboots
check "an upgrade of the package keeps the repository's files" package_upgrade
