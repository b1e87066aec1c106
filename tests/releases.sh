#!/usr/bin/env bash
# Builds the last release and a next one. Then runs `tests/process/compatibility/releases.rs`, which mixes members of
# each with members of this tree.
#
#   tests/releases.sh [--last] [FILTER...]
#   tests/releases.sh --server               only builds the last release, and prints the path of its server
#
#   --last    only with the last release
#   FILTER    only the tests whose names contain it
#
# The next release is the last commit with `tests/next-level.patch`. If the patch no longer applies, run
# `git apply --3way` with it, resolve the conflicts, replace it by the output of
# `git diff -U1 --full-index HEAD -- . ':!Cargo.lock'`, and revert the changes. This script updates Cargo.lock itself.
#
# The other releases are built without optimisation, and kept in target/releases.
#
#   QUORATE_PROFILE=dev    tests this tree without optimisation, too
#   QUORATE_RELEASES=DIR   keeps the programs there; one that exists as quorate-COMMIT is not built
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Release 0.8.0.
last=95dcf05b
# Each has a module of tests with its name.
releases=(last next)
if [ "${1:-}" = --last ]; then
    releases=(last)
    shift
fi

patch=tests/next-level.patch
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
programs=$(realpath -m "${QUORATE_RELEASES:-$target/releases}")
tree=$target/releases/tree
# Also holds the files that an aborted test leaves behind.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch" "$tree"' EXIT

say() { printf '[releases] %s\n' "$*"; }
fail() { say "$*" && exit 1; }

# Checks commit $1 out to $tree, with the profiles of this tree, so that it shares the dependencies of `cargo test`.
check_out() {
    git cat-file -e "$1^{commit}" 2>/dev/null ||
        fail "commit $1 is missing in this clone; fetch the complete history with: git fetch --unshallow"
    rm -rf "$tree"
    mkdir -p "$tree" "$programs"
    git archive "$1" | tar -x --touch -C "$tree"
    sed -i '/^\[profile\./,$d' "$tree/Cargo.toml"
    sed -n '/^quorate-/d; /^\[profile\./,$p' Cargo.toml >>"$tree/Cargo.toml"
}

# Builds the programs $2... in $tree, and stores them with the suffix $1.
build() {
    local suffix=$1 program
    shift
    say "building $suffix"
    # Some assertions in the alpha releases of openraft are wrong. They are off in the programs that users run.
    CARGO_INCREMENTAL=0 CARGO_BUILD_BUILD_DIR=$target CARGO_TARGET_DIR=$tree/target cargo build --locked \
        --manifest-path="$tree/Cargo.toml" --config=profile.dev.package.openraft.debug-assertions=false "${@/#/--bin=}"
    for program in "$@"; do
        # Renamed last, so that a program with the final name is complete.
        cp "$tree/target/debug/$program" "$programs/unfinished"
        mv "$programs/unfinished" "$programs/$program-$suffix"
    done
}

provide_last() {
    export QUORATE_OLD_SERVER=$programs/quorate-$last QUORATE_OLD_CTL=$programs/quoratectl-$last
    [ ! -x "$QUORATE_OLD_SERVER" ] || [ ! -x "$QUORATE_OLD_CTL" ] || return 0
    check_out "$last"
    build "$last" quorate quoratectl
}

provide_next() {
    # Named after its sources, so that a commit of tests or documents causes no build.
    local suffix
    suffix=next-$(git rev-parse HEAD:{src,apis,crates,proto,console/dist,Cargo.toml,Cargo.lock,"$patch"} | git hash-object --stdin)
    export QUORATE_NEXT_SERVER=$programs/quorate-$suffix
    [ ! -x "$QUORATE_NEXT_SERVER" ] || return 0
    check_out HEAD
    GIT_CEILING_DIRECTORIES=${tree%/*} git -C "$tree" apply "$patch" ||
        fail "$patch no longer applies to the last commit; the header comment of this script describes how to update it"
    # The patch changes the version of every package, so the packages must not require the old one of each other.
    sed -i -E '/^quorate-/s/, version = "[^"]*"//' "$tree/Cargo.toml"
    cargo update --quiet --workspace --offline --manifest-path "$tree/Cargo.toml"
    rm -f "$programs"/quorate-next-*
    build "$suffix" quorate
}

if [ "${1:-}" = --server ]; then
    provide_last >&2
    echo "$QUORATE_OLD_SERVER"
    exit
fi

# The exit code of nextest if no test is selected.
no_tests=4
runs=0
failed=()
for release in "${releases[@]}"; do
    "provide_$release"
    say "testing this tree alongside the $release release"
    status=0
    TMPDIR=$scratch tests/run.sh --suite=ci --profile="${QUORATE_PROFILE:-optimized}" --features=failpoints \
        --test-threads=1 --success-output=immediate --ignore-default-filter \
        --filterset="test(/^compatibility::releases::$release::/)" "$@" || status=$?
    if [ "$status" -eq "$no_tests" ] && [ $# -gt 0 ]; then continue; fi
    [ "$status" -eq 0 ] || failed+=("$release")
    runs=$((runs + 1))
done
[ "$runs" -gt 0 ] || fail "no test matches '$*'"
[ ${#failed[@]} -eq 0 ] || fail "FAILED alongside ${failed[*]}"
say "passed in $SECONDS s"
