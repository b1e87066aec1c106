#!/usr/bin/env bash
# Checks the other platforms from Linux on x86-64. Installs the toolchains, which needs rustup, micromamba and apt-get.
#
#   tests/platforms.sh [CHECK...]    all checks by default
#
#   macos      `cargo check` of both programs and the client for Apple silicon, without warnings
#   windows    the same for the client and Windows
#   arm64      builds the server for Linux on arm64, and runs it under qemu-user in a cluster with native members
#
# QUORATE_PROFILE selects the cargo profile of that cluster, as for tests/long.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=tests/tools.sh
. tests/tools.sh

macos=aarch64-apple-darwin windows=x86_64-pc-windows-msvc arm64=aarch64-unknown-linux-gnu
profile=${QUORATE_PROFILE:-optimized}
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/platforms")
mkdir -p "$out"

# Runs the cargo command in the other words for the target $1.
cross_cargo() {
    rustup target add "$1"
    CARGO_INCREMENTAL=0 cargo "${@:2}" --locked --target="$1" --target-dir="$out"
}

# Writes the program $out/$1, which appends its arguments to the command in the other words.
write_wrapper() {
    printf '#!/usr/bin/env bash\nexec %s"$@"\n' "$(printf '%q ' "${@:2}")" >"$out/$1"
    chmod +x "$out/$1"
}

# Type-checks the packages $3... for the target $1. zig, which has the system's headers and calls that target $2,
# compiles their C code without optimisation.
check() {
    need_conda zig zig=0.15
    write_wrapper "$2-cc" zig cc -target "$2" -O0 -g0 -fno-sanitize=undefined -I "$out/include"
    write_wrapper llvm-ar zig ar
    local -x "CC_${1//-/_}=$out/$2-cc" "AR_${1//-/_}=$out/llvm-ar" CRATE_CC_NO_DEFAULTS=1 RUSTFLAGS=-Dwarnings
    local -x ZIG_GLOBAL_CACHE_DIR=$out/zig ZIG_LOCAL_CACHE_DIR=$out/zig
    cross_cargo "$1" check --keep-going --all-features "${@:3}"
    tests/report.sh ran 1
}

check_macos() {
    # zig lacks the two headers from which mimalloc takes one function.
    local headers=$out/include/CommonCrypto
    mkdir -p "$headers"
    echo 'enum { kCCSuccess };' >"$headers/CommonCryptoError.h"
    echo 'int CCRandomGenerateBytes(void *, unsigned long);' >"$headers/CommonRandom.h"
    check "$macos" aarch64-macos -p quorate -p quoratectl -p quorate-client
}

check_windows() { check "$windows" x86_64-windows-gnu -p quorate-client; }

check_arm64() {
    need_debian aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    [ -e /usr/aarch64-linux-gnu/include/stdio.h ] || apt_get install --no-install-recommends libc6-dev-arm64-cross
    need_debian qemu-aarch64 qemu-user
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
        cross_cargo "$arm64" build --profile="$profile" -p quorate
    # With any other PATH, the server would execute itself again, without the emulator.
    write_wrapper quorate-arm64 env PATH=/nonexistent "$(command -v qemu-aarch64)" -cpu neoverse-n1 \
        -L /usr/aarch64-linux-gnu "$out/$arm64/${profile/#dev/debug}/quorate"
    QUORATE_TEST_FOREIGN_SERVER=$out/quorate-arm64 \
        tests/run.sh --profile="$profile" --features=failpoints compatibility::platforms::
}

[ $# -gt 0 ] || set -- macos windows arm64
for name in "$@"; do
    declare -F "check_$name" >/dev/null || { echo "unknown check '$name'; see the header of $0" >&2; exit 2; }
done
for name in "$@"; do "check_$name"; done
