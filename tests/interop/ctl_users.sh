#!/usr/bin/env bash
# Runs the commands for users, roles and logins through etcdctl and quoratectl, and compares standard output, exit code
# and the error message byte by byte.
#
#   tests/interop/ctl_users.sh ENDPOINT ETCDCTL QUORATECTL
#
# ENDPOINT is a disposable member whose users the test may change; authentication is off before and after. Both rounds
# begin without users and roles. CTL_COMPARE_VERBOSE=1 prints every case.
set -u

endpoint=$1 etcdctl=$2 quoratectl=$3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for name in $(compgen -e); do
    case $name in ETCDCTL_* | QUORATECTL_*) unset "$name" ;; esac
done
export ETCDCTL_ENDPOINTS=$endpoint
declare -a lines=()
number=0

# Removes all users and roles, which an interrupted round may have left behind.
reset() {
    "$etcdctl" auth disable --user root:secret >/dev/null 2>&1
    local name
    for name in $("$etcdctl" user list); do "$etcdctl" user delete "$name" >/dev/null; done
    for name in $("$etcdctl" role list); do "$etcdctl" role delete "$name" >/dev/null; done
    "$etcdctl" del --prefix users/ >/dev/null
}

auth_revision() { "$etcdctl" auth status | sed -n 's/^AuthRevision: //p'; }

# Revisions are made relative to the beginning of the round. Log lines, usage texts and the output of `stty` without a
# terminal are specific to etcdctl, and the hint below an error to quoratectl.
normalise() {
    perl -e '
        my ($store, $auth) = @ARGV; undef $/; $_ = <STDIN>;
        s/^\{"level":.*\n//gm; s/^Usage:.*//ms; s/^stty: .*\n//gm;
        s/^(Error: .*\n).+\n/$1/gm;
        s/((?:[Rr]evision)"? ?: ?)(\d+)/$1 . ($2 >= $store ? "+" . ($2 - $store) : $2)/ge;
        s/((?:authR|AuthR)evision"? ?: ?)(\+?\d+)/$1 . "A"/ge;
        print;' "$1" "$2"
}

# round CTL LABEL: runs all cases with one client.
round() {
    local ctl=$1 label=$2 store auth format
    reset
    number=0
    store=$("$etcdctl" get x -w fields | sed -n 's/^"Revision" : //p')
    auth=$(auth_revision)
    # typed TEXT ARGUMENTS...: a command line with TEXT on standard input.
    typed() {
        number=$((number + 1))
        local text=$1 out=$work/$label.$number
        shift
        lines[number]="$*"
        # shellcheck disable=SC2059 # the text is a format
        printf "$text" | timeout 20 "$ctl" "$@" >"$out.raw" 2>"$out.error"
        local code=${PIPESTATUS[1]}
        { normalise "$store" "$auth" <"$out.raw"; echo "exit $code"; normalise "$store" "$auth" <"$out.error"; } >"$out"
    }
    run() { typed '' "$@"; }

    # Users, while authentication is off.
    run user list
    run user add ann:secret
    run user add ann:secret
    run user add bob --new-user-password secret -w json
    run user add cid:with:colon
    run user add cid:x --no-password
    run user add :secret
    run user add
    run user add a b
    run user add dan: -w fields
    typed 'secret\nsecret\n' user add eve
    typed ' secret \nsecret' user add fay
    typed 'secret\nother\n' user add gus
    typed '\n' user add gus
    typed 'secret word\n' user add gus --interactive=false
    typed '' user add hal --interactive=false
    typed 'new\nnew\n' user passwd eve
    typed 'new\n' user passwd eve --interactive=false -w json
    typed 'new\n' user passwd nobody --interactive=false
    run user passwd
    run user delete hal
    run user delete hal
    run user delete
    run user get nobody
    run user get
    run user list x

    # Roles.
    run role list
    run role add reader
    run role add reader
    run role add
    run role add writer -w json
    run role add other -w fields
    run role get nobody
    run role grant-permission reader read users/ --prefix
    run role grant-permission reader READ key
    run role grant-permission writer readwrite users/a users/c -w json
    run role grant-permission writer write x --from-key -w fields
    run role grant-permission other write '' --from-key
    run role grant-permission other read '' --prefix
    run role grant-permission other read ''
    run role grant-permission other read b a
    run role grant-permission other own key
    run role grant-permission other read
    run role grant-permission nobody read key
    run role grant-permission other read a b --prefix
    run role grant-permission other read a b --from-key
    run role grant-permission other read a --from-key --prefix
    run role revoke-permission other '' --from-key
    run role revoke-permission reader key
    run role revoke-permission reader key
    run role revoke-permission writer users/a users/c
    run role revoke-permission writer x --from-key
    run role revoke-permission reader
    run role grant-permission writer readwrite users/a users/c

    # Grants and permissions, in all formats.
    run user grant-role ann reader
    run user grant-role ann writer -w json
    run user grant-role ann nothing
    run user grant-role ann
    for format in simple json fields table bogus; do
        run role list -w $format
        run role get reader -w $format
        run role get writer -w $format
        run user list -w $format
        run user get ann -w $format
        run user get ann --detail -w $format
        run auth status -w $format
    done
    run user revoke-role ann reader
    run user revoke-role ann reader
    run user revoke-role ann
    run role delete other
    run role delete other

    # Authentication on and off.
    run auth status x
    run auth enable
    run auth enable x
    run user add root:secret
    run auth enable
    run auth status
    run get users/a
    run get users/a --user ann:wrong
    run get users/a --user nobody:secret
    run get users/a --user ann:secret
    run get users/z --user ann:secret
    run put users/a v --user ann --password secret
    typed 'secret\n' put users/b v --user ann >/dev/null
    run put users/z v --user ann:secret
    run put users/z v --user root:secret
    run get --prefix users/ --user root:secret -w json
    run user list
    run user list --user ann:secret
    run user get ann --user ann:secret
    run user get bob --user ann:secret
    run role get writer --user ann:secret
    run role get root --user root:secret
    run role get root --user root:secret -w json
    run user get root --user root:secret --detail
    run endpoint health --user ann:wrong
    run member list --user ann:secret -w bogus
    run lease list
    run compaction 1
    run auth disable
    run auth disable --user ann:secret
    ETCDCTL_USER=root:secret run user list
    run auth disable --user root:secret
    run auth disable
    run get users/a --user ann:wrong

    # Commands that no other script compares, run here while users exist.
    run downgrade validate 3.6
    run downgrade validate 3.6 -w json
    run downgrade validate 3.6 -w fields
    run downgrade validate 3.3
    run downgrade validate x
    run downgrade validate ''
    run downgrade validate
    run downgrade enable 3.6 extra
    run downgrade cancel
    run downgrade cancel -w table
    run check perf --load huge
    run check perf --prefix users/
    run check datascale --load huge
    run check datascale --prefix users/
    run make-mirror
    run make-mirror a b
    run make-mirror "$endpoint" --dest-prefix x --no-dest-prefix
    run make-mirror "$endpoint" --max-txn-ops x
    run user
    run role
    run auth
    run completion
    run completion tcsh
    reset
}

round "$etcdctl" want
round "$quoratectl" have
failed=0
for ((case = 1; case <= number; case++)); do
    # Each client prints its own name.
    sed -i -E 's/\b(etcdctl|quoratectl)\b/CTL/g' "$work/want.$case" "$work/have.$case"
    # Help texts differ on purpose. Only the exit code is compared.
    case ${lines[case]} in user | role | auth | completion*)
        sed -i -n '/^exit /p' "$work/want.$case" "$work/have.$case" ;;
    esac
    if diff -u "$work/want.$case" "$work/have.$case" >"$work/diff"; then
        [ -z "${CTL_COMPARE_VERBOSE:-}" ] || echo "same: ${lines[case]}"
    else
        failed=$((failed + 1))
        echo "DIFFERENT: ${lines[case]}"
        tail -n +3 "$work/diff" | sed 's/^/    /' | cut -c 1-300
    fi
done
# Checks that the member still runs. Otherwise both clients would have failed alike, and the comparison passed.
"$etcdctl" endpoint health >/dev/null 2>&1 || { echo "the member does not answer any more"; exit 1; }
echo "$((number - failed)) of $number command lines are the same"
[ "$failed" -eq 0 ]
