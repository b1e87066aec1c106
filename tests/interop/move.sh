#!/usr/bin/env bash
# Moves three members of a real etcd, with TLS and behind HAProxy, to Quorate with the commands of
# docs/guide-move-from-etcd.md, while clients keep running.
#
#   tests/interop/move.sh DIR [CASE [RELEASE]]
#
# DIR contains the programs quorate and quoratectl. RELEASE is 3.5 or 3.6, for another etcd than 3.7. CASE is one of:
#
#   quick        the default: Go clients with passwords, 2 MiB and 20 leases, after a switch that is canceled
#   full         the same clients, 100 MiB and 1,000 leases
#   dead         as quick, but one of etcd's machines drops all packets, and no switch is canceled
#   kubernetes   kube-apiserver and `kubectl get --watch`
#
# go/move/, next to this script, has the clients and their checks. They print how long writes have paused. With
# QUORATE_STRICT=1, the Go clients fail if that is over five seconds. The machines are loopback addresses and
# directories: see move/machine.sh.
#
# The case `full` needs a machine that is not overloaded: etcd holds up lease renewals while it hashes its data, and a
# hash that takes over ten seconds can cost a candidate its session.
set -euo pipefail

programs=$(cd "${1:?the directory of the programs quorate and quoratectl}" && pwd)
case=${2:-quick}
release=${3:-}
case $case in
    quick | dead) mebibytes=2 leases=20 ;;
    full) mebibytes=100 leases=1000 ;;
    kubernetes) ;;
    *) echo "usage: $0 DIR [quick | full | dead | kubernetes] [3.5 | 3.6]" >&2 && exit 2 ;;
esac
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
repository=$PWD
# shellcheck source=tests/tools.sh
. tests/tools.sh
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh

# The same settings as in go/run.sh, so that the compiled modules are reused.
export CGO_ENABLED=0 GOFLAGS=-mod=readonly
install_tools() {
    need_debian go golang-go && go -C tests/interop/go mod download && tests/interop/etcd-oracle.sh "$tools/etcd" &&
        need_debian haproxy haproxy && need_debian openssl openssl || return
    [ -z "$release" ] || tests/interop/etcd-oracle.sh "$tools/etcd-$release" "$release" || return
    [ "$case" != dead ] || need_debian python3 python3 || return
    [ "$case" = kubernetes ] || return 0
    need_conda kube-apiserver kubernetes-server=1.34 && need_conda kubectl kubernetes-client=1.34
}
if ! install_tools; then
    tests/report.sh skipped "interop move $case: Go, etcd, HAProxy or Kubernetes cannot be installed"
    exit
fi

# Only a failing run waits this long for a step.
step_seconds_max=300
scratch=$(mktemp -d)
export MACHINES=$scratch/machines UNITS=$repository/deploy QUORATE_DEFAULT_FLAGS=$small_segments
# The guide's network 10.0.0.0/16 becomes this one, and its ports become free ones.
network=127.$((RANDOM % 200 + 20))
mapfile -t ports < <(free_ports 4)
client_port=${ports[0]} peer_port=${ports[1]} apiserver_port=${ports[2]} rehearsal_port=${ports[3]}
export CLIENT_PORT=$client_port PEER_PORT=$peer_port
balancer=$network.0.100
confirmations=
follow_log=$MACHINES/$network.0.1/quorate-follow.log

mkdir "$scratch/bin"
go -C tests/interop/go build -o "$scratch/bin/clients" ./move
ln -s "$programs"/quorate{,ctl} "$tools/etcd${release:+-$release}/etcd" "$tools/etcd/etcdctl" "$scratch/bin/"
for name in ssh scp; do ln -s "$repository/tests/interop/move/machine.sh" "$scratch/bin/$name"; done
PATH=$scratch/bin:$PATH
cd "$scratch"

clean_up() {
    local status=$? children machine
    mapfile -t children < <(jobs -p)
    [ ${#children[@]} -eq 0 ] || { kill "${children[@]}" && wait; } 2>/dev/null || true
    [ "$status" -eq 0 ] || tail -n 8 ./*.log "$MACHINES"/*/*.log | cut -c-300 >&2 || true
    rm -f "$MACHINES"/*/{unreachable,dead}
    for machine in "$MACHINES"/*; do ssh "root@${machine##*/}" 'stop quorate-follow; stop etcd; stop quorate' || true; done
    rm -rf "$scratch"
}
trap clean_up EXIT

fail() { echo "interop move $case: FAILED: $*" >&2; exit 1; }

# Repeats the command until it succeeds.
eventually() {
    local deadline=$((SECONDS + step_seconds_max))
    until "$@" >attempt.log 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "this never succeeded: $*"
        sleep 0.1
    done
}

# Prints the block that contains $2 in the guide's section $1, with this run's addresses. Its language is $3, or sh.
# Connections between loopback addresses come from 127.0.0.1, so the members' certificates have to name it.
block() {
    "$repository/tests/blocks.sh" "$repository/docs/guide-move-from-etcd.md" "${3:-sh}" "$1" "$2" |
        sed -E -e "s/\b10\.0\./$network./g; s/:2379\b/:$client_port/g; s/:2380\b/:$peer_port/g" \
            -e "s/:12379\b/:$rehearsal_port/g; s/migrate switch/& --yes $confirmations/" \
            -e 's/subjectAltName=/&IP:127.0.0.1,/'
}

# Starts the block that contains $2 in the section $1 in the background, with its output in $3.log. `timeout` passes
# signals on to all of the block's processes.
start_block() {
    local code
    code=$(block Prepare ETCDCTL_ENDPOINTS= && block "$1" "$2")
    timeout --kill-after=10 $((3 * step_seconds_max)) bash -euo pipefail -c "$code" </dev/null >"$3.log" 2>&1 &
}

# Runs the block that contains $2 in the section $1, with its output in block.log.
run_block() {
    start_block "$1" "$2" block
    wait $! || fail "the block with '$2' in '$1' has failed: $(cat block.log)"
}

# Runs the guide's function `certify`.
certify() { bash -c "$(block Prepare 'certify()' | sed '/^}/q'); certify \"\$@\"" - "$@" >>openssl.log 2>&1; }

etcdctl() {
    local tls=certs/root
    "$tools/etcd/etcdctl" --endpoints="https://$balancer:$client_port" \
        --cacert=ca.crt --cert=$tls/tls.crt --key=$tls/tls.key "$@"
}

start_etcd() {
    local number ip cluster=''
    for number in 1 2 3; do cluster+=${cluster:+,}e$number=https://$network.1.$number:$peer_port; done
    for number in 1 2 3; do
        ip=$network.1.$number
        certify "e$number" -addext "subjectAltName=IP:$ip,IP:$balancer,IP:127.0.0.1"
        mkdir -p "$MACHINES/$ip/etc/"{default,etcd}
        scp "certs/e$number"/* "root@$ip:/etc/etcd/"
        printf '%s\n' "ETCD_NAME=e$number" ETCD_DATA_DIR=/var/lib/etcd "ETCD_INITIAL_CLUSTER=$cluster" \
            ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS="https://$ip:$client_port" \
            ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS="https://$ip:$peer_port" \
            ETCD_{,PEER_}{CLIENT_CERT_AUTH=true,TRUSTED_CA_FILE=/etc/etcd/ca.crt} \
            ETCD_{,PEER_}{CERT_FILE=/etc/etcd/tls.crt,KEY_FILE=/etc/etcd/tls.key} \
            ETCD_BCRYPT_COST=4 >"$MACHINES/$ip/etc/default/etcd"
        [ "$case" != kubernetes ] || install -D /dev/null "$MACHINES/$ip/etc/kubernetes/manifests/etcd.yaml"
        ssh "root@$ip" 'start etcd'
    done
}

# HAProxy has its final configuration from the start, so it must also keep clients away from the copy during the trial.
start_haproxy() {
    local machine=$MACHINES/$balancer
    mkdir -p "$machine/etc/haproxy"
    run_block 'Add the copy to the load balancer' check.pem
    printf '%s\n' global '    maxconn 400' '    nbthread 1' >haproxy.cfg
    block 'Add the copy to the load balancer' 'listen etcd' text | sed "s,/etc/,$machine&,g" >>haproxy.cfg
    haproxy -db -f haproxy.cfg >haproxy.log 2>&1 &
    eventually etcdctl endpoint health
}

add_users() {
    etcdctl user add root:root-secret
    etcdctl user grant-role root root
    etcdctl role add app
    etcdctl role grant-permission app readwrite /app/ --prefix
    etcdctl user add app:app-secret
    etcdctl user grant-role app app
    etcdctl auth enable
}

start_apiserver() {
    openssl genrsa -out accounts.key 2048 2>>openssl.log
    echo 'secret,admin,1,system:masters' >tokens.csv
    kube-apiserver --etcd-servers="https://$balancer:$client_port" --etcd-cafile=ca.crt \
        --etcd-certfile=certs/client/tls.crt --etcd-keyfile=certs/client/tls.key \
        --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
        --secure-port="$apiserver_port" --cert-dir=apiserver --token-auth-file=tokens.csv \
        --authorization-mode=AlwaysAllow --service-account-issuer=https://kubernetes.default.svc \
        --service-cluster-ip-range=10.96.0.0/16 --service-account-{key-file,signing-key-file}=accounts.key \
        >apiserver.log 2>&1 &
}

# Starts go/move with these arguments, and waits until its clients work.
start_clients() {
    coproc clients { exec clients "$@"; }
    clients_pid=$!
    # Bash closes the descriptors of a coprocess when it exits, which could lose its last line.
    exec {requests}>&"${clients[1]}" {replies}<&"${clients[0]}"
    ask progress
}

# Sends the request $1 to the clients, and waits until they have fulfilled it.
ask() {
    local reply
    # In a subshell, so that SIGPIPE does not end this script without its logs.
    (echo "$1" >&"$requests") || fail 'the clients have exited'
    read -r -t "$step_seconds_max" -u "$replies" reply || fail "the clients have not completed '$1'"
    [ "$reply" = ok ] || echo "interop move $case: $reply"
}

try_and_compare() {
    mkdir -p "$MACHINES/$network".0.{1,2,3}/{etc/default,etc/quorate/tls,var/lib/quorate}
    run_block Try ETCD_QUORATE_MEMBERS=
    run_block Try 'snapshot restore'
    run_block Try follow.conf
    # Otherwise the hashes of both commands could hold up two members of etcd at once.
    eventually grep -q 'Following the source' "$follow_log"
    run_block Compare 'migrate compare'
    grep -q 'Both sides are equal' block.log || fail "compare has printed: $(cat block.log)"
}

rehearse() {
    ln -s certs/client/tls.crt app.crt
    ln -s certs/client/tls.key app.key
    PASSWORD=app-secret run_block Rehearse app.crt
    [ "$case" = kubernetes ] || grep -q '^/app/' block.log || fail "the client has read: $(cat block.log)"
    run_block Rehearse 'cat > on-etcd.sh'
    [ "$(grep -c ' ok$' block.log)" = 3 ] || fail "the rehearsal of the logins has printed: $(cat block.log)"
}

# Kills e3, and lets its ports drop all packets: Linux ignores new connections while the backlog of a listener is full.
lose_a_machine() {
    ssh "root@$network.1.3" 'stop etcd'
    touch "$MACHINES/$network.1.3/dead"
    python3 -c '
import signal, socket, sys
addresses = [(sys.argv[1], int(port)) for port in sys.argv[2:]]
listeners = [socket.create_server(address, backlog=0) for address in addresses]
fillers = [socket.socket() for address in addresses]
for filler, address in zip(fillers, addresses):
    filler.setblocking(False)
    filler.connect_ex(address)
signal.pause()' "$network.1.3" "$client_port" "$peer_port" &
    eventually grep -q 'etcd/e3 is DOWN' haproxy.log
    eventually etcdctl put after-loss 1
    confirmations=--confirm-stopped=e3
}

# The stop script misses one machine, so the switch waits until it is interrupted.
cancel_a_switch() {
    local switch_pid cancel_pid
    touch "$MACHINES/$network.1.3/unreachable"
    start_block Switch 'migrate switch' canceled
    switch_pid=$!
    for number in 1 2; do
        eventually ssh "root@$network.1.$number" '! is_running etcd'
    done
    kill "$switch_pid"
    ! wait "$switch_pid" || fail 'the switch has succeeded although a member of etcd runs'
    rm "$MACHINES/$network.1.3/unreachable"
    start_block 'Go back' 'migrate cancel' cancel
    cancel_pid=$!
    eventually grep -q 'The switch is canceled' cancel.log
    run_block 'Go back' 'systemctl unmask'
    wait "$cancel_pid" || fail "cancel has failed: $(cat cancel.log)"
    eventually etcdctl put after-cancel 1
    run_block Compare 'migrate compare'
}

# Switches with the command of the section $1.
switch() {
    ask progress
    run_block "$1" 'migrate switch'
    cat block.log
    rm -f "$MACHINES"/*/dead
    for number in 1 2 3; do
        ssh "root@$network.1.$number" '! is_running etcd' || fail "e$number still runs"
    done
    eventually grep -q 'The copy has opened' "$follow_log"
    ask progress
    ask verify
    wait "$clients_pid"
}

openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=etcd-ca -keyout ca.key -out ca.crt 2>openssl.log
run_block Prepare 'certify()'
# This certificate names no user, so the clients depend on their logins.
certify client -addext extendedKeyUsage=clientAuth
start_etcd
start_haproxy

if [ "$case" = kubernetes ]; then
    start_apiserver
    start_clients kubernetes "https://127.0.0.1:$apiserver_port"
    try_and_compare
    rehearse
    switch 'A Kubernetes control plane'
else
    add_users >/dev/null
    clients fill "https://$balancer:$client_port" "$mebibytes"
    [ "$case" != full ] || start_clients etcd "https://$balancer:$client_port" "$leases"
    try_and_compare
    rehearse
    case $case in
        quick) cancel_a_switch ;;
        dead) lose_a_machine ;;
    esac
    # These clients start last, because their leases need not outlast an etcd without a majority.
    [ "$case" = full ] || start_clients etcd "https://$balancer:$client_port" "$leases"
    switch Switch
fi
"$repository/tests/report.sh" ran 1
