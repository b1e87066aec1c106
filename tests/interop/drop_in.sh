#!/usr/bin/env bash
# Starts a real etcd and SERVER, one after the other on the same ports, and runs every command of a stock etcdctl with
# each. Output, errors and exit codes must be equal except for IDs, times, sizes and log positions.
#
#   tests/interop/drop_in.sh SERVER ETCD ETCDCTL
#
# Each server is started twice: with kubeadm's flags and certificates, and with the environment of bitnami's image,
# including its steps to set the password of root. DROP_IN_VERBOSE=1 prints what was compared.
set -u

server=$1 etcd=$2 etcdctl=$3
work=$(mktemp -d)
running=
stop() {
    [ -z "$running" ] || { kill "$running" && wait "$running"; } 2>/dev/null
    running=
}
trap 'stop; rm -rf "$work"' EXIT
for name in $(compgen -e); do
    case $name in ETCDCTL_* | ETCD_*) unset "$name" ;; esac
done
cd "$work" || exit 1

# Three free ports, below the range of ephemeral ports.
read -r client_port peer_port metrics_port < <(perl -MIO::Socket::INET -e '
    my @free;
    while (@free < 3) {
        my $port = 15000 + int rand 15000;
        my $socket = IO::Socket::INET->new(Listen => 1, LocalAddr => "0.0.0.0", LocalPort => $port) or next;
        push @free, $socket;
    }
    print join(" ", map { $_->sockport } @free), "\n"')

# The address of the node, and the directory of kubeadm's certificates.
node=127.0.0.2
pki=$work/pki
issue() {
    openssl req -newkey rsa:2048 -nodes -keyout "$pki/$1.key" -subj "$2" -out "$1.csr"
    openssl x509 -req -in "$1.csr" -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -CAcreateserial -days 365 \
        -out "$pki/$1.crt" -extfile <(printf '%s\n' 'keyUsage=critical,digitalSignature,keyEncipherment' \
            'basicConstraints=critical,CA:FALSE' "$3")
}
mkdir "$pki"
{
    openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=etcd-ca -keyout "$pki/ca.key" -out "$pki/ca.crt" \
        -addext 'keyUsage=critical,digitalSignature,keyEncipherment,keyCertSign' -addext 'subjectAltName=DNS:etcd-ca'
    both="extendedKeyUsage=serverAuth,clientAuth
subjectAltName=DNS:localhost,DNS:node,IP:$node,IP:127.0.0.1,IP:::1"
    issue server /CN=node "$both"
    issue peer /CN=node "$both"
    issue healthcheck-client /CN=kube-etcd-healthcheck-client 'extendedKeyUsage=clientAuth'
} >openssl.log 2>&1 || { cat openssl.log; exit 1; }

# As in the manifest of kubeadm 1.34, except for the ports.
start_kubeadm() {
    "$1" --advertise-client-urls=https://$node:$client_port --cert-file="$pki/server.crt" --client-cert-auth=true \
        --data-dir="$work/data" --feature-gates=InitialCorruptCheck=true \
        --initial-advertise-peer-urls=https://$node:$peer_port --initial-cluster=node=https://$node:$peer_port \
        --key-file="$pki/server.key" --listen-client-urls=https://127.0.0.1:$client_port,https://$node:$client_port \
        --listen-metrics-urls=http://127.0.0.1:$metrics_port --listen-peer-urls=https://$node:$peer_port \
        --name=node --peer-cert-file="$pki/peer.crt" --peer-client-cert-auth=true --peer-key-file="$pki/peer.key" \
        --peer-trusted-ca-file="$pki/ca.crt" --snapshot-count=10000 --trusted-ca-file="$pki/ca.crt" \
        --watch-progress-notify-interval=5s >server.log 2>&1 &
    running=$!
    export ETCDCTL_ENDPOINTS=https://127.0.0.1:$client_port ETCDCTL_CACERT=$pki/ca.crt
    export ETCDCTL_CERT=$pki/healthcheck-client.crt ETCDCTL_KEY=$pki/healthcheck-client.key
}

# As in bitnami's image: configured by environment variables only, some of which only the image uses.
start_bitnami() {
    env ALLOW_NONE_AUTHENTICATION=yes ETCD_ROOT_PASSWORD=secret ETCD_ON_K8S=yes ETCD_START_FROM_SNAPSHOT=no \
        ETCD_DISASTER_RECOVERY=no ETCD_CLUSTER_DOMAIN=etcd-headless.default.svc.cluster.local BITNAMI_DEBUG=false \
        ETCD_NAME=etcd-0 ETCD_DATA_DIR="$work/data" ETCD_LOG_LEVEL=info ETCD_AUTO_TLS=false \
        ETCD_CLIENT_CERT_AUTH=false ETCD_PEER_AUTO_TLS=false ETCD_PEER_CLIENT_CERT_AUTH=false \
        ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:$client_port ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:$client_port \
        ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:$peer_port ETCD_LISTEN_PEER_URLS=http://0.0.0.0:$peer_port \
        ETCD_INITIAL_CLUSTER=etcd-0=http://127.0.0.1:$peer_port ETCD_INITIAL_CLUSTER_STATE=new \
        ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster-k8s ETCD_AUTO_COMPACTION_MODE=periodic \
        ETCD_AUTO_COMPACTION_RETENTION=0 "$1" >server.log 2>&1 &
    running=$!
    export ETCDCTL_ENDPOINTS=127.0.0.1:$client_port
    unset ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY
}

# Removes legitimate differences between two servers. A size or a number may also change the width of its table column.
normalise() {
    perl -0777 -pe '
        s/^\{"level":.*\n//gm; s/^Usage:.*//ms;
        s/\r?\d+ \/ \d+ \[[^\]]*\] +[\d.]+%( [\d?]+ p\/s)?( \d+\w+)?//g;
        s/("raft_?[tT]erm"): ?\d+/$1:N/g; s/^("RaftTerm" : )\d+/$1N/gm; s/\b\d+%/N%/g;
        s/\b\d+(\.\d+)? ?(ns|µs|ms|s|[kMG]?B)\b/N/g; s/\b\d+(\.\d+)?(e[-+]\d+)?( writes\/s)/N$3/g;
        s/("(?:dbSize|dbSizeInUse|raftIndex|raftAppliedIndex|hash)"): ?\d+/$1:N/g;
        s/^("(?:DBSize|DBSizeInUse|RaftIndex|RaftAppliedIndex|Hash)" : )\d+/$1N/gm;
        s/^([^\n]*, (?:true|false), (?:true|false), )\d+, \d+, \d+,/$1TERM, INDEX, INDEX,/gm;
        s/^(\S+:\d+, )\d+, (\d+)$/$1HASH, $2/gm;
        s/ *\b[0-9a-f]{14,16}\b/ ID/g; s/\b\d{16,20}\b/ID/g;
        s/("key": ?")[A-Za-z0-9+\/=]{20,}/$1KEY/g;
        s/─+/─/g; s/(?<=│) +| +(?=│)/ /g;
        s/(│ (?:true|false) │ (?:true|false)) │ \d+ │ \d+ │ \d+ │/$1 │ TERM │ INDEX │ INDEX │/g;
        # The verdicts of `check perf` depend on the load of the machine. Its errors are still compared.
        s/^(?:PASS: |FAIL: )?(Throughput|Slowest request|Stddev) .*/$1/gm; s/^(?:PASS|FAIL)\nexit [01]$/VERDICT/gm;
        # Members are sorted by ID, which differs between runs.
        s/^((?: ID, .*\n)+)/join "", sort split m{(?<=\n)}, $1/gme;
        s/^(ETCD_INITIAL_CLUSTER=")(.*)"$/$1 . join(",", sort split ",", $2) . "\""/gme;'
}

# ctl ARGUMENTS...: a single command line, with the standard input of this function.
ctl() {
    number=$((number + 1))
    lines[number]=$*
    timeout 100 "$etcdctl" "$@" >out 2>err
    echo "exit $?" >>out
    { normalise <out; echo ---; normalise <err; } >"$label.$number"
}

# until_seen TEXT ARGUMENTS...: runs a command line that never exits, and stops it once it has printed TEXT.
until_seen() {
    local text=$1
    shift
    number=$((number + 1))
    lines[number]=$*
    : >seen
    "$etcdctl" "$@" >seen 2>err &
    local pid=$!
    for _ in $(seq 400); do
        grep -q "$text" seen && break
        kill -0 $pid 2>/dev/null || break
        sleep 0.05
    done
    kill $pid 2>/dev/null
    wait $pid 2>/dev/null
    { normalise <seen; echo ---; normalise <err; } >"$label.$number"
}

# The ID of the member whose name or state is $1.
member_id() { "$etcdctl" member list 2>/dev/null | grep "$1" | cut -d , -f 1; }

keys() {
    ctl put a 1
    ctl put a 2 --prev-kv
    ctl put b 3 -w json
    ctl put "" x
    ctl get a -w json
    ctl get a -w fields
    ctl get "" --prefix
    ctl get a --rev 2
    ctl get a --rev 999
    ctl txn <<<$'value("a") = "2"\n\nput c 4\nget a\n\nget b\n\n'
    ctl txn -w json <<<$'mod("a") = "1"\n\nput c 5\n\ndel b\n\n'
    ctl del b --prev-kv
    ctl del c -w fields
    ctl compaction 3
    ctl compaction 3
    ctl compaction 999 --physical
    ctl get a --rev 2
    until_seen 2 watch a --rev 3
    until_seen canceled watch a --rev 1
    until_seen DELETE watch "" --prefix --rev 3 --prev-kv -w json
}

leases() {
    ctl lease grant 100
    local id
    id=$("$etcdctl" lease grant 500 2>/dev/null | cut -d ' ' -f 2)
    ctl put leased x --lease "$id"
    ctl lease list
    ctl lease list -w json
    ctl lease timetolive "$id" --keys
    ctl lease keep-alive --once "$id"
    until_seen keepalived lease keep-alive "$id"
    ctl lease revoke "$id"
    ctl lease revoke "$id"
    ctl get leased
    ctl lease timetolive "$id"
    ctl lock l echo locked
    until_seen l/ lock l
    until_seen e/ elect e one
    until_seen two elect e two
}

maintenance() {
    ctl endpoint health
    ctl endpoint health --cluster -w json
    ctl endpoint status
    ctl endpoint status -w json
    ctl endpoint status -w fields
    ctl endpoint status -w table --cluster
    ctl endpoint hashkv
    ctl endpoint hashkv -w json --rev 4
    ctl alarm list
    ctl alarm disarm
    ctl defrag
    ctl defrag --cluster
    ctl snapshot save saved
    ctl snapshot save missing/saved
    ctl downgrade validate 3.6
    ctl downgrade validate 3.5
    ctl downgrade enable 3.6
    ctl downgrade cancel
    ctl downgrade cancel
}

members() {
    ctl member list
    ctl member list -w json
    ctl member list -w table
    local own added
    own=$(member_id started)
    ctl move-leader "$own"
    ctl move-leader 1234
    ctl member update "$own" --peer-urls="${ETCDCTL_ENDPOINTS%%:[0-9]*}:$peer_port"
    ctl member add more --learner --peer-urls=http://127.0.0.1:9
    added=$(member_id unstarted)
    # Waits for the next second, because a member's ID is derived from its URLs and the current second.
    sleep 1.1
    ctl member add more --learner --peer-urls=http://127.0.0.1:9
    ctl member list
    ctl member promote "$added"
    ctl member promote "$own"
    ctl member remove "$added"
    ctl member remove "$added"
}

users() {
    ctl auth status
    ctl auth enable
    ctl user add root --interactive=false <<<secret
    ctl user add ann:pass
    ctl user add cert --no-password
    ctl user add ann:pass
    ctl role add reader
    ctl role grant-permission reader read a
    ctl role grant-permission reader readwrite d/ --prefix
    ctl role get reader
    ctl role list
    ctl user grant-role root root
    ctl user grant-role ann reader
    ctl user get ann
    ctl user get ann --detail
    ctl user list
    ctl auth enable
    ctl get a
    ctl get a --user ann:pass
    ctl put a x --user ann:pass
    ctl put d/1 x --user ann:pass
    ctl get a --user ann:wrong
    export ETCDCTL_USER=root:secret
    ctl auth status -w json
    ctl user passwd ann --interactive=false <<<other
    ctl get a --user ann:other
    ctl role revoke-permission reader a
    ctl get a --user ann:other
    ctl user revoke-role ann reader
    ctl role delete reader
    ctl user delete ann
    ctl user delete root
    ctl endpoint health
}

# make-mirror prints its first line only after half a minute, so the test waits for the mirrored keys.
mirror() {
    "$etcdctl" make-mirror "$@" >/dev/null 2>&1 &
    local pid=$!
    for _ in $(seq 400); do
        [ -z "$("$etcdctl" get mirrored/a 2>/dev/null)" ] || break
        sleep 0.05
    done
    kill $pid && wait $pid 2>/dev/null
    ctl get mirrored/ --prefix
    verbs+=("make-mirror")
}

others() {
    mirror "$ETCDCTL_ENDPOINTS" --prefix a --dest-prefix mirrored/a --dest-cacert "${ETCDCTL_CACERT:-}" \
        --dest-cert "${ETCDCTL_CERT:-}" --dest-key "${ETCDCTL_KEY:-}" --dest-user "${ETCDCTL_USER:-}"
    ctl check datascale --load s --auto-compact
    ctl version
    ctl options
    ctl help
    ctl completion bash
}

round() {
    local program=$1 how=$2
    label=$3 number=0
    rm -rf data saved
    "start_$how" "$program"
    for _ in $(seq 300); do
        "$etcdctl" endpoint health >/dev/null 2>&1 && break
        kill -0 $running 2>/dev/null || break
        sleep 0.1
    done
    "$etcdctl" endpoint health >/dev/null 2>&1 || { echo "$program does not answer"; tail -3 server.log; exit 1; }
    if [ "$how" = bitnami ]; then
        users; keys; leases; maintenance; members; others
        ctl auth disable
    else
        keys; leases; maintenance; members; others; users
        ctl auth disable
        unset ETCDCTL_USER
        # This takes a minute and writes as fast as the server allows.
        ctl check perf
        curl -s "http://127.0.0.1:$metrics_port/readyz" >"$label.probe"
    fi
    unset ETCDCTL_USER
    stop
}

# Commands of etcdctl that no test has run.
missing() {
    local verb
    while read -r verb; do
        printf '%s\n' "${lines[@]}" "${verbs[@]}" | grep -q "^$verb\b" || echo "NEVER RUN: $verb"
    done < <(
        "$etcdctl" help | sed -n 's/^  \([a-z][a-z-]*\)  *[A-Z].*/\1/p' | while read -r verb; do
            inner=$("$etcdctl" "$verb" --help | sed -n '/^Available Commands/,/^$/s/^  \([a-z][a-z-]*\) .*/\1/p')
            [ "$verb" = completion ] && inner=
            if [ -z "$inner" ]; then echo "$verb"; else printf "$verb %s\n" $inner; fi
        done
    )
}

failed=0 all=0 verbs=()
for how in kubeadm bitnami; do
    declare -a lines=()
    round "$etcd" $how "want-$how"
    round "$server" $how "have-$how"
    for ((at = 1; at <= number; at++)); do
        [ -z "${DROP_IN_VERBOSE:-}" ] || { echo "== ${lines[at]}"; cat "want-$how.$at"; }
        diff -u "want-$how.$at" "have-$how.$at" >difference && continue
        failed=$((failed + 1))
        echo "DIFFERENT, as $how: ${lines[at]}"
        tail -n +3 difference | sed 's/^/    /' | cut -c 1-300
    done
    all=$((all + number))
    [ "$how" != kubeadm ] || missing >unseen
done
cmp want-kubeadm.probe have-kubeadm.probe || failed=$((failed + 1))
cat unseen
echo "$((all - failed)) of $all command lines are the same"
[ "$failed" -eq 0 ] && [ ! -s unseen ]
