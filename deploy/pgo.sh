# shellcheck shell=bash
# Builds the server with profile-guided optimisation (PGO). programs.sh sources this file.
#
# Expects $repository, $target and the functions `fail` and `build`.

: "${repository:?}" "${target:?}"
host=$(cd "$repository" && rustc --print host-tuple)

# Prints the path of an llvm-profdata of the compiler's LLVM release. The format of raw profiles differs among releases.
find_profdata() {
    local release program
    release=$(cd "$repository" && rustc --version --verbose | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    for program in "$(cd "$repository" && rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" llvm-profdata; do
        if [[ $("$program" --version 2>/dev/null) = *"LLVM version $release."* ]]; then
            command -v "$program"
            return
        fi
    done
    fail "--pgo needs llvm-profdata of LLVM $release; run 'rustup component add llvm-tools' in the repository"
}

# Builds the server with the compiler flag $1. With --target, it does not apply to build scripts and macros. Unlike
# RUSTFLAGS, the encoded variable allows spaces in paths.
build_server() {
    local flags
    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=("$1")
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") build --target="$host" --bin quorate
}

# Builds an instrumented server, trains it with the quoratectl $2, and builds it again. $1 is llvm-profdata. Sets $server.
build_with_profile() {
    local profiles=$target/profiles merged
    server=$target/$host/dist/quorate
    rm -rf "$profiles"
    build_server "-Cprofile-generate=$profiles"
    env -u LLVM_PROFILE_FILE "$repository/benches/train.sh" "$server" "$2"
    # --sparse leaves out the functions that never ran, such as those of the other APIs. They are then optimised as
    # usual; with a count of zero, they would be optimised for size.
    "$1" merge --sparse --output="$profiles/merged" "$profiles"/*.profraw
    # Cargo rebuilds if the flags change, so the name depends on the contents.
    merged=$profiles/$(sha256sum <"$profiles/merged" | cut -c1-16).profdata
    mv "$profiles/merged" "$merged"
    build_server "-Cprofile-use=$merged"
}
