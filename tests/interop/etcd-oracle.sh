#!/bin/sh
# Builds etcd, etcdctl and etcdutl 3.7.1 from their published Go modules into a directory. With RELEASE, which is 3.5 or
# 3.6, it builds only the etcd of that release.
#
#   tests/interop/etcd-oracle.sh DIR [RELEASE]
#
# The versions and checksums of all modules are pinned by go.mod and go.sum in oracle/ or oracle/RELEASE/, next to this
# script. Does nothing if the binaries exist in the expected version. Requires Go.
set -eu

if [ $# -ne 1 ] && [ $# -ne 2 ]; then
    echo "usage: $0 DIR [RELEASE]" >&2
    exit 2
fi
mkdir -p "$1"
folder=$(cd "$1" && pwd)
source=$(cd "$(dirname "$0")/oracle/${2:-}" && pwd)
version=$(sed -n 's,.*go\.etcd\.io/etcd/server/v3 v\([0-9.]*\).*,\1,p' "$source/go.mod")

# Whether the binary $1 exists and reports the expected version.
is_built() {
    [ -x "$folder/$1" ] && "$folder/$1" "$2" 2>/dev/null | grep -q "ersion: $version\$"
}

# Builds the binary $1 from the module $2; $3 is the argument that makes it print its version. etcd's releases
# were built before Go 1.27, whose new JSON parser words the gateway's errors differently.
build() {
    is_built "$1" "$3" ||
        GOEXPERIMENT=nojsonv2 GOFLAGS=-mod=readonly CGO_ENABLED=0 \
            go build -buildvcs=false -trimpath -ldflags '-s -w' -o "$folder/$1" "$2"
}

cd "$source"
build etcd go.etcd.io/etcd/server/v3 --version
[ $# -eq 1 ] || exit 0
build etcdctl go.etcd.io/etcd/etcdctl/v3 version
build etcdutl go.etcd.io/etcd/etcdutl/v3 version
