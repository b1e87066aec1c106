#!/usr/bin/env bash
# Checks the models of early commits and of forks with Spin, which it installs. See "The model check" in
# docs/testing.md.
#
#   tests/model/check.sh                          all checks
#   tests/model/check.sh CONFIGURATION [VARIANT]  one search; prints its counterexample, and fails if there is one
#
# In early_commit.pml, these properties must hold in every state, while messages are delayed or lost and elections
# happen at any moment:
#
#   durable            any member that could win an election has every entry that a client may have seen
#   fresh_read         each kind of read round returns an index that covers those entries
#   electable          some member could win an election; in `restores`, even without the leader while no disk is old
#   lease_lasts        no leader expires a lease before the time that its client was promised
#   revocation_holds   a leader renews no lease from memory once a client may have seen a revocation in its log
#
# As in the server, a membership change takes one entry if every majority of the old voters intersects every majority of
# the new ones. Other changes pass through a joint membership. The searches cover both kinds, two changes in a row, and
# competing changes by two leaders.
#
# The model omits snapshots, feature levels, forgotten votes, clock drift, a new leader's limit on its clock, changes
# that affect only learners, and renewals that are answered before they are applied.
#
# In forks.pml, one of three voters gets its volume from a copy of the cluster. These properties must hold:
#
#   durable              any member that could win an election has every entry that the real side has committed
#   one_history          a member follows only a leader that has the entries which that member has committed
#   electable            the two real voters could elect a leader; before the swap, any two could
#   no_winner_refused    among real members, the rule refuses no vote that Raft would grant
#   only_copy_diverges   no real member is declared diverged
#   copy_diverges        the copy is, by any leader that has committed an entry of its term
#
# That model omits membership changes, reads, snapshots, the copy of an idle cluster, and commit indexes that a crash
# loses.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=tests/tools.sh
. tests/tools.sh

# OLD is the first set of voters, as a bit mask; member 0 leads first. Leaders may change it to NEW and to ALT, where
# these differ from OLD. WRITES does not count blank and membership entries. RESTORES=1 lets a crash restore an older
# log. Without TICKS, there is no lease.
bounds=(MEMBERS OLD NEW ALT TERMS WRITES CRASHES RESTORES TICKS PAUSES)
declare -A configurations=(
    [elections]="3 7 7 7 3 1 1 0 0 0"
    [restores]="3 7 7 7 2 2 2 1 0 0"
    [replace]="4 7 11 7 2 1 0 0 0 0"
    [remove_leader]="3 7 6 7 2 1 1 0 0 0"
    [grow]="4 7 15 7 2 1 0 0 0 0"
    [shrink]="5 31 7 31 1 2 1 0 0 0"
    [replace_of_two]="3 3 5 3 2 1 1 0 0 0"
    [grow_twice]="3 1 3 7 2 1 1 0 0 0"
    [shrink_twice]="3 7 3 1 2 1 1 0 0 0"
    [rival_changes]="4 15 7 11 2 1 0 0 0 0"
    [clock]="3 7 7 7 2 1 1 0 2 1"
    [leases]="3 7 7 7 2 2 0 0 2 0"
    [combined]="3 3 7 3 2 1 1 0 1 0"
)

# The configurations of forks.pml. Term 1 has a leader at the start, and both sides share the other terms. With FORKS=0,
# no copy is made.
fork_bounds=(TERMS WRITES RESTARTS FORKS)
declare -A fork_configurations=(
    [fork]="3 1 1 1"
    [fork_elections]="4 1 0 1"
    [no_fork]="4 1 1 0"
)

# Each row has a configuration, a variant, and the property that it must violate, or `safe`.
variants=(
    # Planted bugs.
    "elections announce_unflushed durable"
    "elections count_earlier_term durable"
    "elections count_after_later_vote durable"
    "replace announce_to_learner durable"
    "replace announce_in_joint durable"
    "shrink announce_to_five durable"
    "replace never_joint durable"
    "rival_changes change_before_blank durable"
    "shrink_twice overlapping_changes durable"
    "elections leader_read_ignores fresh_read"
    "elections follower_read_ignores fresh_read"
    "elections heartbeat_read_ignores fresh_read"
    "restores rejoin_ignores durable"
    "restores rejoin_reports_announced electable"
    "restores deposed_rejoin_ignores durable"
    "clock renew_while_revoking revocation_holds"
    "clock own_entry_sets_clock_back lease_lasts"
    "clock old_timestamp_confirms lease_lasts"
    "combined no_extension lease_lasts"
    "fork no_rule durable"
    "fork votes_unchecked durable"
    "fork leaders_unchecked one_history"
    "fork terms_not_unique durable"
    "fork rejoin_trusts_fork electable"
    "fork copy_resumes_leading only_copy_diverges"
    "no_fork uncommitted_is_fork no_winner_refused"
    "no_fork outdated_leader_counts only_copy_diverges"
    # Weaker rules that are still safe.
    "grow announce_to_four safe"
    "remove_leader always_joint safe"
    "replace announce_in_uncommitted safe"
    "elections announce_when_deposed safe"
    "no_fork short_lineage safe"
    # Guarantees that the design does not give.
    "restores restore_after_leader_restart durable"
    "restores restore_before_acknowledgement durable"
    "clock revoked_by_successor revocation_holds"
    "fork short_lineage durable"
    "fork real_voter_behind durable"
    "fork copy_uncommitted durable"
    "fork majority_of_copies durable"
)

# Searches the states of the configuration $1 with the variant $2, expecting $3. Writes the file `output`.
search() {
    local model=early_commit.pml names=("${bounds[@]}") values i defines=("-DVARIANT=$2")
    if [ -n "${fork_configurations[$1]:-}" ]; then
        model=forks.pml
        names=("${fork_bounds[@]}")
        # One bug violates several of its properties, so look only for the expected one.
        [ "$3" = safe ] || defines+=("-DEXPECTED=$3")
    fi
    read -ra values <<<"${fork_configurations[$1]:-${configurations[$1]:?unknown configuration}}"
    for i in "${!names[@]}"; do defines+=("-D${names[i]}=${values[i]}"); done
    rm -f ./*.trail
    spin "${defines[@]}" -a "$model"
    # Optimizing pays only for complete searches. States are stored in full, so no hash collision can hide one.
    local level=0
    [ "$3" != safe ] || level=1
    gcc -w "-O$level" -DSAFETY -DNOREDUCE -DNOFAIR -DNOCOMP -DMEMLIM=2048 -o pan pan.c
    # With -b, exceeding the depth limit is an error.
    ./pan -b -n -w22 >output || echo "Search not completed" >>output
}

# Prints `safe`, the violated property, or why the search proves nothing.
outcome() {
    if grep -q 'assertion violated' output; then
        sed -nE 's/^pan:.* assertion violated (.*) \(at depth.*/\1/p' output
    elif grep -qE 'Search not completed|too small|MEMLIM|out of memory' output || ! grep -q 'errors: 0$' output; then
        echo "incomplete search"
    elif ! grep -q '^reached ' output; then
        echo "goal not reached"
    else
        echo safe
    fi
}

# Requires the outcome $3 of the configuration $1 with the variant $2.
check() {
    search "$@"
    local found
    found=$(outcome)
    printf '%-14s %-30s %-18s %8s states\n' "$1" "$2" "$found" "$(awk '/states, stored/ { print $1 }' output)"
    "$root/tests/report.sh" ran 1
    [ "$found" != "$3" ] || return 0
    echo "FAILED: expected $3"
    status=1
    if compgen -G '*.trail' >/dev/null; then ./pan -S | grep -E '^([0-9] |the |pan:)'; else cat output; fi
}

if ! need_debian spin spin || ! need_debian gcc gcc; then
    tests/report.sh skipped "model check: spin or gcc cannot be installed"
    exit
fi
root=$PWD
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp tests/model/*.pml "$scratch"
cd "$scratch"

status=0
if [ $# -gt 0 ]; then
    check "$1" "${2:-none}" safe
else
    for configuration in "${!configurations[@]}" "${!fork_configurations[@]}"; do
        check "$configuration" none safe
    done
    for row in "${variants[@]}"; do
        read -r configuration variant expected <<<"$row"
        check "$configuration" "$variant" "$expected"
    done
fi
exit "$status"
