#!/usr/bin/env bash
# Builds the releases that users upgrade from, and a next release. Then runs `tests/it/compatibility/releases.rs`, which
# mixes members of each release with members of this tree. Takes up to 85 minutes, so it runs at night.
#
#   tests/releases.sh [TEST]      TEST is the start of a test's name
#
# The next release is the last commit with `tests/next-level.patch`. If the patch no longer applies, run
# `git apply --3way` with it, resolve the conflicts, replace it by the output of
# `git diff -U1 --full-index HEAD -- . ':!Cargo.lock'`, and revert the changes. This script updates Cargo.lock itself.
#
# Releases are built once, the next one once per commit, and kept in target/releases. All other files are in a temporary
# directory, which is removed at the end. After 85 minutes, or when it is stopped, the script kills every process that
# it started.
#
#   QUORATE_PROFILE=dev       builds and tests without optimisation
#   QUORATE_RELEASES=DIR   keeps the programs there; one that exists as quorate-COMMIT is not built
#   QUORATE_STRICT=1          also checks time limits; see docs/testing.md
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The releases from which members can be upgraded, each with its tests: 0.1.0 (feature level 0, log format 1), 0.2.0
# (level 1, format 2) and 0.3.0 (level 2, with ZooKeeper and DynamoDB).
old_commits=(7d85cd2 bd8c99c 17a4ed03)
declare -A tests=(
    [7d85cd2]='rolling_upgrade members_of_two_releases'
    [bd8c99c]='rolling_upgrade members_of_two_releases'
    [17a4ed03]='rolling_upgrade members_of_two_releases four_apis absent_member'
    [next]=new_command
)

# Turns the last commit into a release with an additional feature level and command.
patch=tests/next-level.patch

budget_seconds=5100
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
programs=$(realpath -m "${QUORATE_RELEASES:-$target/releases}")
profile=${QUORATE_PROFILE:-optimized}
filter=${1:-}
scratch=$(mktemp -d)
tree=
group=

say() { printf '[releases] %s\n' "$*"; }

# Kills the remaining processes of the last `bounded` command, including cluster members.
end_group() {
    [ -n "$group" ] || return 0
    { kill "$group" && wait "$group"; } 2>/dev/null || true
    kill -KILL -- "-$group" 2>/dev/null || true
    group=
}

clean_up() {
    trap - EXIT INT TERM
    end_group
    if [ -n "$tree" ]; then git worktree remove --force "$tree" || true; fi
    rm -rf "$scratch"
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# Runs a command for at most the remaining time. `timeout` creates a process group for it, whose id is that of
# `timeout` itself.
bounded() {
    local left=$((budget_seconds - SECONDS)) status=0
    if [ "$left" -le 0 ]; then
        say "the limit of $budget_seconds s is reached"
        return 1
    fi
    timeout --kill-after=30 "$left" "$@" &
    group=$!
    wait "$group" || status=$?
    end_group
    return "$status"
}

# Checks commit $1 out to the temporary directory $tree.
check_out() {
    tree=$scratch/$1
    git worktree add --quiet --detach "$tree" "$1"
}

# Builds the server in $tree as the program $1, and removes the tree.
build() {
    # Earlier releases do not define the profile.
    bounded env CARGO_TARGET_DIR="$scratch/build" cargo build --locked --profile="$profile" --bin quorate \
        --config='profile.optimized.inherits="release"' --config=profile.optimized.lto=false \
        --manifest-path "$tree/Cargo.toml"
    # Renamed last, so that a program with the final name is complete.
    cp "$scratch/build/${profile/#dev/debug}/quorate" "$1.new"
    mv "$1.new" "$1"
    git worktree remove --force "$tree"
    tree=
}

# Builds the release of commit $1.
build_old() {
    local program=$programs/quorate-$1
    [ ! -x "$program" ] || return 0
    if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
        say "commit $1 is missing in this clone; fetch the complete history with: git fetch --unshallow"
        return 1
    fi
    say "building $1"
    check_out "$1"
    build "$program"
}

build_next() {
    [ ! -x "$next_program" ] || return 0
    say "building the last commit with $patch"
    check_out HEAD
    if ! git -C "$tree" apply --3way "$patch"; then
        say "$patch no longer applies to the last commit; the header comment of this script describes how to update it"
        return 1
    fi
    # The patch changes the version of every package.
    cargo update --quiet --workspace --offline --manifest-path "$tree/Cargo.toml"
    rm -f "$programs"/quorate-next-*
    build "$next_program"
}

mkdir -p "$programs" "$scratch/tmp"
next_program=$programs/quorate-next-$(git rev-parse HEAD)

# Sets $selected to the tests of release $1 that the argument of this script asks for; fails if there are none.
select_tests() {
    selected=()
    for name in ${tests[$1]}; do
        if [[ $name == "$filter"* ]]; then
            selected+=("releases::$name")
        elif [[ $filter == "$name"* ]]; then
            selected+=("releases::$filter")
        fi
    done
    [ ${#selected[@]} -gt 0 ]
}

# Runs the selected tests with the variable $1. Files that an aborted test leaves behind are removed with the temporary
# directory.
run_tests() {
    bounded env TMPDIR="$scratch/tmp" "$1" tests/run.sh --profile="$profile" --nocapture "${selected[@]}"
    runs=$((runs + 1))
}

runs=0
for commit in "${old_commits[@]}"; do
    select_tests "$commit" || continue
    build_old "$commit"
    say "testing this tree alongside $commit"
    run_tests "QUORATE_OLD_SERVER=$programs/quorate-$commit"
done
if select_tests next; then
    build_next
    say "testing this tree alongside the next release"
    run_tests "QUORATE_NEXT_SERVER=$next_program"
fi
[ "$runs" -gt 0 ] || { say "no test begins with '$filter'"; exit 1; }
say "passed in $SECONDS s"
