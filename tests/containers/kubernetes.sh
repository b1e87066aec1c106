#!/usr/bin/env bash
# Runs a command beside a real Kubernetes, in a sandbox that ends with the command: API server, controllers, scheduler,
# CoreDNS, and three nodes with kubelet, containerd, runc and kube-proxy. `quorate` from PATH is the API server's store.
#
#   kubernetes.sh run IMAGE COMMAND...   every node has the image archive IMAGE; COMMAND gets kubectl and helm
#   kubernetes.sh install                only installs the programs, which `run` also does
#
# COMMAND can reach pods and resolve the cluster's names, and can call:
#
#   kubernetes.sh add                    boots another node, and prints its name
#   kubernetes.sh destroy NODE           unplugs a node and powers it off for good, without telling Kubernetes
#   kubernetes.sh on NODE COMMAND...     runs a command on a node, such as `ctr --namespace=k8s.io tasks ls`
#
# Each node has its own network, mounts, processes and host name, and local volumes of the default class. The image
# busybox:test has a shell, and app:test also the quoratectl on the PATH. Needs root and cgroup v1; see sandbox.sh.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/containers/sandbox.sh
. "$here/sandbox.sh"

sandbox=${QUORATE_SANDBOX:-}
# The address of the control plane, which also routes between nodes. Node N has 10.77.0.1N, and its pods 10.244.N.0/24.
control_plane=10.77.0.1
# As in the configuration of kubeadm.
dns_cache_seconds=30
# Released volumes are not reused, so these must last for the whole run.
volumes_per_node=20

install_tools() {
    # shellcheck source=tests/tools.sh
    . "$here/../tools.sh"
    need_runtime
    need_debian /usr/lib/cni/bridge containernetworking-plugins
    need_debian busybox busybox-static
    need_debian conntrack conntrack
    need_debian openssl openssl
    local program
    for program in kube-{apiserver,controller-manager,scheduler,proxy} kubelet; do
        need_conda "$program" kubernetes-server=1.34
    done
    need_conda kubectl kubernetes-client=1.34
    need_conda helm kubernetes-helm=4.2
    need_conda coredns coredns=1.8
}

# Starts the command $2... in the background, with the log $1.log.
daemon() { "${@:2}" >"$sandbox/$1.log" 2>&1 </dev/null & }

# Creates one certificate, which all components use as servers and as clients.
write_kubeconfig() {
    openssl req -x509 -newkey rsa:2048 -nodes -keyout "$sandbox/ca.key" -out "$sandbox/ca.crt" -subj /CN=test
    openssl req -newkey rsa:2048 -nodes -keyout "$sandbox/admin.key" -subj /O=system:masters/CN=admin |
        openssl x509 -req -CA "$sandbox/ca.crt" -CAkey "$sandbox/ca.key" -out "$sandbox/admin.crt" \
            -extfile <(echo "subjectAltName=IP:$control_plane,IP:10.96.0.1,DNS:kubernetes.default.svc")
    cat >"$KUBECONFIG" <<EOF
clusters: [{name: test, cluster: {server: "https://$control_plane:6443", certificate-authority: ca.crt}}]
users: [{name: admin, user: {client-certificate: admin.crt, client-key: admin.key}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
EOF
    chmod 600 "$KUBECONFIG"
}

start_control_plane() {
    ip link add br0 type bridge
    ip address add $control_plane/24 dev br0
    ip link set br0 up
    sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,br0}.send_redirects=0
    daemon store quorate --data-dir="$sandbox/store"
    daemon apiserver kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$control_plane \
        --service-cluster-ip-range=10.96.0.0/16 --client-ca-file="$sandbox/ca.crt" --authorization-mode=RBAC \
        --tls-cert-file="$sandbox/admin.crt" --tls-private-key-file="$sandbox/admin.key" \
        --kubelet-client-certificate="$sandbox/admin.crt" --kubelet-client-key="$sandbox/admin.key" \
        --kubelet-preferred-address-types=InternalIP --service-account-issuer=https://kubernetes.default.svc \
        --service-account-key-file="$sandbox/ca.key" --service-account-signing-key-file="$sandbox/ca.key"
    await kubectl get --raw /readyz
    daemon controllers kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 \
        --service-account-private-key-file="$sandbox/ca.key" --root-ca-file="$sandbox/ca.crt" \
        --flex-volume-plugin-dir="$sandbox/flex" --pvclaimbinder-sync-period=2s
    daemon scheduler kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0
    kubectl create -f - >/dev/null <<EOF
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
EOF
}

start_dns() {
    cat >"$sandbox/Corefile" <<EOF
.:53 {
    errors
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $KUBECONFIG test
        pods insecure
        ttl $dns_cache_seconds
    }
    cache $dns_cache_seconds
}
EOF
    daemon coredns coredns -conf "$sandbox/Corefile"
    printf 'nameserver %s\nsearch cluster.local\noptions ndots:5\n' $control_plane >/etc/resolv.conf
}

# Writes the image $1:test, with a shell and the programs $2... busybox:test also serves as the pause image of every pod.
write_image() {
    local image=$sandbox/$1 name digest
    mkdir -p "$image"/files/{bin,tmp}
    cp "$(command -v busybox)" "${@:2}" "$image/files/bin/"
    # If the machine already had a busybox, it may be linked dynamically.
    for name in $(ldd "$image"/files/bin/* 2>/dev/null | grep -v ':$' | grep -o '/[^ ]*'); do
        # Only the loader keeps its path, because the image has no ld.so.cache that could name other directories.
        case $name in
            */ld-*) install -D "$name" "$image/files$name" ;;
            *) install -D -t "$image/files/lib" "$name" ;;
        esac
    done
    for name in $(busybox --list); do [ "$name" = busybox ] || ln -s busybox "$image/files/bin/$name"; done
    tar -C "$image/files" --mode=a+rX -cf "$image/layer.tar" .
    read -r digest _ < <(sha256sum "$image/layer.tar")
    cat >"$image/config.json" <<EOF
{"architecture": "$(dpkg --print-architecture)", "os": "linux",
 "config": {"Cmd": ["sh", "-c", "trap exit TERM; sleep 2147483647 & wait"], "Env": ["PATH=/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$digest"]}}
EOF
    printf '[{"Config": "config.json", "RepoTags": ["%s:test"], "Layers": ["layer.tar"]}]' "$1" >"$image/manifest.json"
    tar -C "$image" -cf "$sandbox/images/$1.tar" manifest.json config.json layer.tar
}

configure_node() {
    local directory=$sandbox/$1
    mkdir -p "$directory"/{cni,log,lib}
    cat >"$directory/cni/10-test.conflist" <<EOF
{"cniVersion": "0.4.0", "name": "test", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.${1#n}.0/24"}}]}
EOF
    cat >"$directory/containerd.toml" <<EOF
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "busybox:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$directory/cni" }
EOF
    cat >"$directory/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $sandbox/ca.crt}}
clusterDNS: [$control_plane]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
cgroupsPerQOS: false
enforceNodeAllocatable: []
evictionHard: {nodefs.available: 1%}
imageGCHighThresholdPercent: 100
volumePluginDir: $directory/flex
oomScoreAdj: 0
featureGates: {KubeletInUserNamespace: true}
EOF
}

create_volumes() {
    local number
    for number in $(seq $volumes_per_node); do
        mkdir -p "$sandbox/$1/volumes/$number"
        cat <<EOF
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $1-$number}
spec:
  storageClassName: local
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $sandbox/$1/volumes/$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$1]}]}]}
EOF
    done | kubectl create --validate=false -f - >/dev/null
}

# Starts the node $1, and plugs it into the bridge.
start_node() {
    local name=$1 init
    configure_node "$name"
    daemon "$name/boot" "$0" --power-on "$name"
    await pgrep --parent $! --full -- "--boot $name"
    init=$(pgrep --parent $!)
    echo "$init" >"$sandbox/$name/init.pid"
    ip link add "$name" type veth peer eth0 netns "$init"
    ip link set "$name" master br0 up
    ip route add "10.244.${name#n}.0/24" via "10.77.0.1${name#n}"
    create_volumes "$name"
}

await_node() {
    (await kubectl wait --for=condition=ready "node/$1") || fail "$(tail "$sandbox/$1"/*.log)"
}

# Process 1 of the node $1. When it exits, so do all its containers.
boot() {
    local directory=$sandbox/$1 address=10.77.0.1${1#n} program setting archive
    hostname "$1"
    await ip link set eth0 up
    ip link set lo up
    ip address add "$address/24" dev eth0
    ip route add default via $control_plane
    sysctl -qw net.ipv4.ip_forward=1
    mount -t tmpfs run /run
    mount --bind "$directory/log" /var/log
    mkdir "$directory/scratch"
    mount -t overlay -o "lowerdir=/var/lib,upperdir=$directory/lib,workdir=$directory/scratch" overlay /var/lib
    # These start empty even if the machine has them, and an overlay cannot hold the layers of containers.
    for program in cni containerd kubelet; do
        mkdir -p "$directory/$program-data" "/var/lib/$program"
        mount --bind "$directory/$program-data" "/var/lib/$program"
    done
    mount_kernel_files
    # The kubelet sets these unless they have the values that it wants, so it sees files with those values.
    for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
        echo "${setting#*=}" >"/run/${setting//\//.}"
        mount --bind "/run/${setting//\//.}" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared /
    daemon "$1/containerd" containerd --config "$directory/containerd.toml"
    await ctr version
    for archive in "$sandbox"/images/*; do ctr --namespace=k8s.io images import "$archive"; done
    daemon "$1/kubelet" kubelet --config "$directory/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$address"
    daemon "$1/proxy" kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr 10.244.0.0/16 --oom-score-adj=0 \
        --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
    wait
}

start_cluster() {
    local name output
    isolate_files
    export KUBECONFIG=$sandbox/kubeconfig
    mkdir "$sandbox/images"
    ln -s "$1" "$sandbox/images/given.tar"
    write_image busybox
    write_image app "$(command -v quoratectl)"
    output=$(write_kubeconfig 2>&1) || fail "$output"
    start_control_plane
    start_dns
    for name in n1 n2 n3; do start_node $name; done
    for name in n1 n2 n3; do await_node $name; done
    await kubectl get serviceaccount default
}

add_node() {
    local number=1
    while [ -d "$sandbox/n$number" ]; do number=$((number + 1)); done
    start_node "n$number"
    await_node "n$number"
    echo "n$number"
}

# The process ids of nodes are valid only inside the sandbox.
[[ ${1:-} = run || ${1:-} = install || -n $sandbox ]] || usage
case ${1:-} in
    run)
        [ $# -ge 3 ] || usage
        install_tools
        run_in_sandbox --in-sandbox "$(realpath "$2")" "${@:3}"
        ;;
    install) install_tools ;;
    add) add_node ;;
    destroy)
        # The cable goes first, so that the node's peers see silence instead of closed connections.
        ip link set "$2" nomaster
        kill -KILL "$(cat "$sandbox/$2/init.pid")"
        ;;
    on) exec nsenter --target "$(cat "$sandbox/$2/init.pid")" --mount --net --uts --pid -- "${@:3}" ;;
    --in-sandbox)
        start_cluster "$2"
        "${@:3}"
        ;;
    --power-on)
        enter_cgroups "$2"
        exec unshare --net --mount --uts --cgroup --pid --fork --kill-child --mount-proc "$0" --boot "$2"
        ;;
    --boot) boot "$2" ;;
    *) usage ;;
esac
