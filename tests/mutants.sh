#!/usr/bin/env bash
# Applies deliberate bugs (mutants) to a copy of this tree, and checks that the simulation detects each of them.
#
#   tests/mutants.sh            QUORATE_MUTANT=NAME tries only that one; QUORATE_BLESS=1 writes
#                               the table in tests/mutants.md
#   tests/mutants.sh renew      updates tests/mutants.patch after lines around a mutant have changed;
#                               if that is ambiguous, it leaves the copy to be resolved by hand
#
# The copy includes uncommitted changes. It is in the target directory and is removed at the end.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

patch=$PWD/tests/mutants.patch
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tree=$target/mutants

say() { printf '[mutants] %s\n' "$*"; }

# Creates the copy: the last commit, and the changes since.
rm -rf "$tree"
git worktree add --quiet --force --detach "$tree" HEAD
trap 'git worktree remove --force "$tree"' EXIT
git diff --binary HEAD | git -C "$tree" apply --allow-empty --index
git -C "$tree" -c user.name=mutants -c user.email= commit --quiet --allow-empty --message "uncommitted changes"
# With the files' original times, cargo reuses the packages that the patch does not affect.
git -C "$tree" ls-files -z | xargs -0 cp --no-dereference --preserve=timestamps --parents --target-directory="$tree"
git -C "$tree" update-index -q --refresh

if ! git -C "$tree" apply --3way "$patch"; then
    trap - EXIT
    say "resolve the conflicts in $tree, then run there:"
    say "  git diff -U1 --full-index HEAD -- src apis crates > $patch"
    say "and here: git worktree remove --force $tree"
    exit 1
fi
if [ "${1:-}" = renew ]; then
    git -C "$tree" diff -U1 --full-index HEAD -- src apis crates >"$patch"
    exit
fi

# A setting of their own gives the patched packages other file names, so that they do not replace the real ones. It
# also shortens the build of the packages that depend on them.
patched=()
for package in quorate quorate-{base,grpc,member,raft,state,wal} quorate-{dynamodb,redis,zookeeper}-server; do
    patched+=(--config=profile.optimized.package."$package".{opt-level=1,codegen-units=8})
done
status=0
CARGO_TARGET_DIR=$target "$tree/tests/run.sh" --profile=optimized --features=failpoints --test=internals \
    --nocapture "${patched[@]}" --ignore-default-filter sim::mutants:: || status=$?
if [ "${QUORATE_BLESS:-0}" = 1 ]; then cp "$tree/tests/mutants.md" tests/mutants.md; fi
exit "$status"
