#!/usr/bin/env bash
# Runs the tests of the client libraries over TLS, as a user with a password, against three members:
#
#   tests/interop/secure.sh DIR [client...]
#
# DIR contains the programs quorate and quoratectl. The clients run the same tests as with run.sh. This script passes
# them the path of the CA certificate in INTEROP_CA, and the login in INTEROP_USER and INTEROP_PASSWORD.
set -euo pipefail

if [ $# -lt 1 ]; then
    echo "usage: $0 DIR [client...]" >&2
    exit 2
fi
programs=$(cd "$1" && pwd)
shift
here=$(cd "$(dirname "$0")" && pwd)
. "$here/members.sh"
if ! command -v openssl >/dev/null; then
    "$here/../report.sh" skipped 'interop secure: no openssl to make certificates with'
    exit 0
fi
scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT

# The CA certificate, and one certificate for all members.
make_certificates() {
    local key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes)
    openssl req -x509 "${key[@]}" -days 30 -subj /CN=interop-ca -keyout ca.key -out ca.pem
    openssl req "${key[@]}" -subj /CN=member -keyout member.key -out member.csr
    echo 'subjectAltName=DNS:localhost,IP:127.0.0.1' >extensions
    openssl x509 -req -in member.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 30 \
        -extfile extensions -out member.pem
}
(cd "$scratch" && make_certificates) >"$scratch/openssl.log" 2>&1 || {
    cat "$scratch/openssl.log" >&2
    exit 1
}

scheme=https host=localhost start_members "$programs/quorate" "$scratch" 3 --bcrypt-cost=4 \
    --cert-file="$scratch/member.pem" --key-file="$scratch/member.key" \
    --peer-cert-file="$scratch/member.pem" --peer-key-file="$scratch/member.key" \
    --peer-trusted-ca-file="$scratch/ca.pem" --peer-client-cert-auth

export INTEROP_CA=$scratch/ca.pem INTEROP_USER=operator INTEROP_PASSWORD=interop-secret
ctl() { "$programs/quoratectl" --endpoints="$endpoints" --cacert="$INTEROP_CA" "$@" >/dev/null; }
ctl role add root
for user in root "$INTEROP_USER"; do
    ctl user add "$user:$INTEROP_PASSWORD"
    ctl user grant-role "$user" root
done
ctl auth enable
[ $# -gt 0 ] || set -- go java node python rust
"$here/run.sh" "$endpoints" "$@"
