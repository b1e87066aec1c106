#!/usr/bin/env bash
# Runs the commands of docs/guide-grpc.md against a member, and gives the .proto files to protoc's other generators.
#
#   tests/interop/grpc.sh DIR [PROTO]      DIR has both programs; PROTO is the absolute path of installed .proto files
set -euo pipefail

programs=$(cd "${1:?the directory of the programs}" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
repository=$PWD
# shellcheck source=tests/tools.sh
. tests/tools.sh
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh

grpcio_tools=grpcio-tools==1.86.1
if ! {
    need_conda grpcurl grpcurl=1.9 && need_conda protoc libprotobuf=7.35 &&
        need_conda protoc-gen-go protoc-gen-go=1.5 && need_python python-grpc-tools-protoc "$grpcio_tools" &&
        need_debian jq jq && need_debian curl curl
}; then
    tests/report.sh skipped 'interop grpc: grpcurl or a generator cannot be installed'
    exit
fi
PATH=$tools/${grpcio_tools/==/-}/bin:$PATH

scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT
start_members "$programs/quorate" "$scratch" 1 --bcrypt-cost=4
address=${endpoints#http://}
export PATH=$programs:$PATH QUORATECTL_ENDPOINTS=$endpoints
cd "$scratch"
ln -s "${2:-$repository/proto}" proto
# Stands in for the package python-etcd, which would hide stubs of the same name.
mkdir etcd
touch etcd/__init__.py

fail() { echo "interop grpc: FAILED: $*" >&2; exit 1; }
call() { grpcurl -plaintext -d "$2" "$address" "$1"; }

# Runs the shell blocks of the guide's sections $@ in one shell, and sets $output.
follow() {
    local heading
    for heading in "$@"; do
        "$repository/tests/blocks.sh" "$repository/docs/guide-grpc.md" sh "$heading"
    done | sed "s/localhost:2379/$address/" >guide.sh
    output=$(bash -euo pipefail guide.sh 2>&1) || fail "a command after '$1' failed: $output"
}

# Fails unless $output contains each argument.
expect() {
    local text
    for text in "$@"; do
        grep -qF -- "$text" <<<"$output" || fail "the guide's output lacks '$text': $output"
    done
}

follow grpcurl curl 'Generate stubs' Services 'Writes that are safe to repeat'
expect quorate.operate.Operate '// Creates or replaces one key.' '"value": "Ymx1ZQ=="' '"succeeded": true' '"events"' \
    DeadlineExceeded '"value":"Z3JlZW4="' "b'green'"
[ -s stubs/quorate/operatepb/operate.pb.go ] || fail 'there are no stubs for Go'

# The guide documents each service that is listed, and grpcurl resolves all their types.
for service in $(grpcurl -plaintext "$address" list); do
    grep -qF "\`${service/v1alpha/v1}\`" "$repository/docs/guide-grpc.md" || fail "the guide lacks $service"
    grpcurl -plaintext "$address" describe "$service" >/dev/null
done
call grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo '{"list_services": ""}' >listed
grep -q etcdserverpb.KV listed || fail 'v1alpha does not list the services'
[ "$(call grpc.health.v1.Health/List '{}' | jq -r '.statuses[""].status')" = SERVING ] || fail 'Health/List is wrong'

export PASSWORD=interop-secret
call etcdserverpb.Auth/UserAdd "{\"name\": \"root\", \"password\": \"$PASSWORD\"}" >/dev/null
call etcdserverpb.Auth/UserGrantRole '{"user": "root", "role": "root"}' >/dev/null
call etcdserverpb.Auth/AuthEnable '{}' >/dev/null
follow 'Endpoints, TLS, tokens and deadlines'
expect '"root"'

for language in go cpp csharp java kotlin objc php ruby; do
    mkdir "$language"
    protoc --fatal_warnings -I proto "--${language}_out=$language" proto/etcd/*.proto proto/quorate/operate.proto
done
echo 'interop grpc: passed'
"$repository/tests/report.sh" ran 1
