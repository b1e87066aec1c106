# shellcheck shell=bash
# Finds the programs of a release. package.sh and image.sh source this file.
#
# Sets $server, $client and $architecture. Cargo builds the programs, unless QUORATE_BIN and QUORATECTL_BIN name others.
# Expects $repository and the function `fail`. With $pgo=yes, the server is built with a profile.

case $(uname -sm) in
    'Linux x86_64') architecture=amd64 ;;
    'Linux aarch64') architecture=arm64 ;;
    *) fail "$(uname -sm) is not supported; use cargo install" ;;
esac
for tool in cargo python3; do
    command -v "$tool" >/dev/null || fail "$tool is missing; it collects the licence notices"
done

build() { (cd "$repository" && cargo build --locked --profile=dist "$@"); }

target=$(cd "$repository" && realpath -m "${CARGO_TARGET_DIR:-target}")
server=${QUORATE_BIN:-$target/dist/quorate}
client=${QUORATECTL_BIN:-$target/dist/quoratectl}
if [ -z "${QUORATE_BIN:-}${QUORATECTL_BIN:-}" ]; then
    # build.rs records the commit, but cannot tell when the tree differs from it.
    if [ -e "$repository/.git" ] && [ -n "$(git -C "$repository" status --porcelain --untracked-files=no)" ]; then
        export QUORATE_GIT_SHA=${QUORATE_GIT_SHA:-$(git -C "$repository" rev-parse --short=12 HEAD)-dirty}
    fi
    if [ "${pgo:-no}" = yes ]; then
        # shellcheck source=deploy/pgo.sh
        . "$repository/deploy/pgo.sh"
        profdata=$(find_profdata)
        build --bin quoratectl
        build_with_profile "$profdata" "$client"
    else
        build --bin quorate --bin quoratectl
    fi
elif [ "${pgo:-no}" = yes ]; then
    fail "--pgo builds the programs, so unset QUORATE_BIN and QUORATECTL_BIN"
elif [ ! -x "$server" ] || [ ! -x "$client" ]; then
    fail "$server or $client is not a program"
fi
