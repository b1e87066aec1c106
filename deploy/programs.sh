# Finds the programs of a release. package.sh and image.sh source this file.
#
# Sets $server, $client and $architecture. Cargo builds the programs, unless QUORATE_BIN and QUORATECTL_BIN name others.
# Expects $repository and the function `fail`.

target=${CARGO_TARGET_DIR:-$repository/target}/release
server=${QUORATE_BIN:-$target/quorate}
client=${QUORATECTL_BIN:-$target/quoratectl}
if [ -z "${QUORATE_BIN:-}${QUORATECTL_BIN:-}" ]; then
    (cd "$repository" && cargo build --locked --release --bin quorate --bin quoratectl)
elif [ ! -x "$server" ] || [ ! -x "$client" ]; then
    fail "$server or $client is not a program"
fi
case $(uname -m) in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) fail "$(uname -m) is not supported" ;;
esac
