#!/usr/bin/env bash
# Runs command lines over TLS through etcdctl and quoratectl, and compares standard output, exit code and the error
# message byte by byte.
#
#   tests/interop/ctl_tls.sh SERVER ETCDCTL QUORATECTL
#
# SERVER is the program to start, with etcd's flags. It requires client certificates; all certificates are created with
# openssl.
set -u

server=$1 etcdctl=$2 quoratectl=$3
work=$(mktemp -d)
running=
finish() {
    [ -z "$running" ] || { kill "$running" && wait "$running"; } 2>/dev/null
    rm -rf "$work"
}
trap finish EXIT
for name in $(compgen -e); do
    case $name in ETCDCTL_* | QUORATECTL_* | ETCD_*) unset "$name" ;; esac
done
cd "$work" || exit 1

# issue NAME SUBJECT EXTENSIONS: a certificate signed by the test CA.
issue() {
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout "$1.key" -subj "$2" -out "$1.csr"
    openssl x509 -req -in "$1.csr" -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -out "$1.pem" \
        -extfile <(printf '%s\n' "$3")
}
{
    for authority in ca other; do
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj "/CN=$authority" \
            -keyout $authority.key -out $authority.pem
    done
    issue server /CN=server 'subjectAltName=IP:127.0.0.1,DNS:example.test'
    issue ann /CN=ann 'extendedKeyUsage=clientAuth'
} >openssl.log 2>&1 || { cat openssl.log; exit 1; }
echo "no certificate" >empty.pem

# Two free ports.
read -r client_port peer_port < <(perl -MIO::Socket::INET -e '
    my @all = map { IO::Socket::INET->new(Listen => 1, LocalAddr => "127.0.0.1") } 1 .. 2;
    print join(" ", map { $_->sockport } @all), "\n"')
endpoint=127.0.0.1:$client_port
"$server" --name tls --data-dir data --listen-client-urls "https://$endpoint" \
    --advertise-client-urls "https://$endpoint" --listen-peer-urls "http://127.0.0.1:$peer_port" \
    --initial-advertise-peer-urls "http://127.0.0.1:$peer_port" \
    --initial-cluster "tls=http://127.0.0.1:$peer_port" \
    --cert-file server.pem --key-file server.key --client-cert-auth --trusted-ca-file ca.pem >server.log 2>&1 &
running=$!
secure=(--endpoints "https://$endpoint" --cacert ca.pem --cert ann.pem --key ann.key)
for _ in $(seq 150); do
    "$etcdctl" "${secure[@]}" put k v >/dev/null 2>&1 && break
    kill -0 $running 2>/dev/null || break
    sleep 0.1
done
"$etcdctl" "${secure[@]}" get k >/dev/null 2>&1 || { echo "the server does not answer"; tail -3 server.log; exit 1; }

declare -a lines=()
number=0
round() {
    local ctl=$1 label=$2
    number=0
    run() {
        number=$((number + 1))
        lines[number]="$*"
        timeout 20 "$ctl" --command-timeout 1s "$@" >"$label.$number" 2>error
        echo "exit $?" >>"$label.$number"
        # Log lines differ between the programs.
        # If the server closes the connection after the handshake, quoratectl reports either that or the deadline,
        # whichever ends its last attempt.
        grep -m 1 '^Error: ' error |
            sed 's/rpc error: code = Unknown desc = transport error/context deadline exceeded/' >>"$label.$number"
    }
    run "${secure[@]}" get k
    run "${secure[@]}" member list -w fields
    run "${secure[@]}" watch k --rev x
    run "${secure[@]:2}" --endpoints "$endpoint" get k
    run "${secure[@]:2}" --endpoints "http://$endpoint" get k
    run --endpoints "https://$endpoint" get k
    run --endpoints "https://$endpoint" --cacert ca.pem get k
    run --endpoints "https://$endpoint" --cacert other.pem --cert ann.pem --key ann.key get k
    run --endpoints "https://$endpoint" --cert ann.pem --key ann.key get k
    run --endpoints "https://$endpoint" --cert ann.pem --key ann.key --insecure-skip-tls-verify get k
    run --endpoints "$endpoint" --cert ann.pem --key ann.key --cacert ca.pem --insecure-transport=false get k
    run --endpoints "$endpoint" get k
    run --endpoints "https://$endpoint" --cert ann.pem get k
    run --endpoints "https://$endpoint" --key ann.key get k
    run --endpoints "https://$endpoint" --cert ann.pem --key server.key get k
    run --endpoints "https://$endpoint" --cert empty.pem --key ann.key get k
    run --endpoints "https://$endpoint" --cert ann.pem --key empty.pem get k
    run --endpoints "https://$endpoint" --cert missing --key ann.key get k
    run --endpoints "https://$endpoint" --cert ann.pem --key missing get k
    run --endpoints "https://$endpoint" --cacert missing get k
    run --endpoints "https://$endpoint" --cacert= get k
    run --endpoints "https://$endpoint" --cert= get k
    run --endpoints "http://$endpoint" --cacert missing get k
    export ETCDCTL_CACERT=ca.pem ETCDCTL_CERT=ann.pem ETCDCTL_KEY=ann.key ETCDCTL_ENDPOINTS=https://$endpoint
    run get k
    unset ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY ETCDCTL_ENDPOINTS
    run "${secure[@]}" make-mirror "https://$endpoint" --dest-cert ann.pem
    run "${secure[@]}" make-mirror "https://$endpoint" --dest-cacert missing
}
round "$etcdctl" want
round "$quoratectl" have

# Checks that the member still runs. Otherwise both clients would have failed alike, and the comparison passed.
"$etcdctl" "${secure[@]}" get k >/dev/null 2>&1 || { echo "the server does not answer any more"; exit 1; }

failed=0
for ((case = 1; case <= number; case++)); do
    diff -u "want.$case" "have.$case" >difference && continue
    failed=$((failed + 1))
    echo "DIFFERENT: ${lines[case]}"
    tail -n +3 difference | sed 's/^/    /' | cut -c 1-300
done
echo "$((number - failed)) of $number command lines are the same"
[ "$failed" -eq 0 ]
