#!/usr/bin/env bash
# Moves the control plane of one node from etcd to Quorate and back, with the commands of docs/kubernetes.md.
#
#   tests/machines/kubeadm.sh DIST ETCD KUBE_APISERVER
#
#   DIST             the directory that deploy/package.sh has written
#   ETCD             a directory with etcd and etcdutl, of etcd 3.5 or later
#   KUBE_APISERVER   the program kube-apiserver
#
# The releases of etcd and Kubernetes contain these programs. `go build` can also make them from the packages
# go.etcd.io/etcd/server/v3, go.etcd.io/etcd/etcdutl/v3 and k8s.io/kubernetes/cmd/kube-apiserver, in a Go module that
# requires these. For Kubernetes 1.34.3, this module has to replace k8s.io/api and the other staging modules by v0.34.3.
#
# The machine has what kubeadm creates: manifests of static pods, certificates, and data that belong to root. A script
# stands in for the kubelet and runs the manifests. It runs Quorate in the file system of its image, as the image's
# user. An API client reads and writes all the time; the output says how long the API server was unavailable. Needs
# root.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[ $# = 3 ] || { sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2; exit 2; }
dist=$(cd "$1" && pwd) etcd=$(cd "$2" && pwd) apiserver=$(realpath "$3")
for file in "$dist"/quorate_*.deb "$dist"/quorate-*-image.tar "$etcd/etcd" "$etcd/etcdutl" "$apiserver"; do
    [ -f "$file" ] || { echo "kubeadm: there is no $file" >&2; exit 2; }
done
lab=$here/machines.sh
work=$(mktemp -d)
trap '"$lab" reset; rm -rf "$work"' EXIT

cat >"$work/kubelet" <<'END'
#!/usr/bin/env bash
# Runs the static pods in /etc/kubernetes/manifests, and stops those whose manifest is gone.
set -u
declare -A pods
run() {
    local manifest=$1 image user words root=/
    image=$(sed -n 's/^ *image: //p' "$manifest")
    user=$(sed -n 's/^ *runAsUser: //p' "$manifest")
    mapfile -t words < <(sed -n '/- command:/,/^    image:/s/^    - //p' "$manifest" | grep -v '^command:')
    case $image in
        *quorate*) root=/opt/quorate user=${user:-65532} ;;
        *) user=0 ;;
    esac
    if [ $root != / ]; then
        mkdir -p $root/var/lib/etcd $root/etc/kubernetes/pki/etcd
        mount --bind /var/lib/etcd $root/var/lib/etcd
        mount --bind /etc/kubernetes/pki/etcd $root/etc/kubernetes/pki/etcd
    fi
    PATH=/usr/local/bin:/usr/bin:/bin exec /usr/sbin/chroot --userspec="$user:$user" $root "${words[@]}" >>"/var/log/${manifest##*/}.log" 2>&1
}
while sleep 0.1; do
    for manifest in /etc/kubernetes/manifests/*.yaml; do
        [ -e "$manifest" ] || continue
        pid=${pods[$manifest]:-}
        if [ -z "$pid" ] || ! kill -0 "$pid" 2>/dev/null; then
            # Each pod gets its own mount namespace, so that its mounts disappear with it.
            unshare --mount bash -c "$(declare -f run); run '$manifest'" &
            pods[$manifest]=$!
            sleep 0.5
        fi
    done
    for manifest in "${!pods[@]}"; do
        if [ ! -e "$manifest" ]; then
            kill "${pods[$manifest]}" 2>/dev/null
            wait "${pods[$manifest]}"
            unset "pods[$manifest]"
        fi
    done
done
END
cat >"$work/ctr" <<'END'
#!/usr/bin/env bash
# Takes the place of containerd's client: unpacks the layer of an image archive.
set -euo pipefail
mkdir -p /opt/image /opt/quorate
tar -xf "${!#}" -C /opt/image
layer=$(grep -o '"Layers":\["[^"]*' /opt/image/manifest.json | cut -d'"' -f4)
tar -xzf "/opt/image/$layer" -C /opt/quorate
END
chmod +x "$work/ctr"
cat >"$work/prepare" <<'END'
set -euo pipefail
mkdir -p /etc/kubernetes/{manifests,pki/etcd} /opt/bin
cd /etc/kubernetes/pki/etcd
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 9 -subj /CN=etcd-ca -keyout ca.key -out ca.crt
for name in server peer; do
    openssl req -newkey rsa:2048 -nodes -subj /CN=m1 -keyout $name.key -out $name.csr
    openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 9 -out $name.crt \
        -extfile <(echo subjectAltName=DNS:m1,DNS:localhost,IP:10.0.0.1,IP:127.0.0.1)
done
openssl genrsa -out ../sa.key 2048
openssl rsa -in ../sa.key -pubout -out ../sa.pub
echo 'secret,admin,1,system:masters' >../tokens.csv
chmod 600 ./*.key
cat >../../manifests/etcd.yaml <<MANIFEST
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://10.0.0.1:2379
    - --cert-file=/etc/kubernetes/pki/etcd/server.crt
    - --client-cert-auth=true
    - --data-dir=/var/lib/etcd
    - --initial-advertise-peer-urls=https://10.0.0.1:2380
    - --initial-cluster=m1=https://10.0.0.1:2380
    - --key-file=/etc/kubernetes/pki/etcd/server.key
    - --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379
    - --listen-metrics-urls=http://127.0.0.1:2381
    - --listen-peer-urls=https://10.0.0.1:2380
    - --name=m1
    - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
    - --peer-client-cert-auth=true
    - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
    - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
    - --snapshot-count=10000
    - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
    image: registry.k8s.io/etcd:3.6.5-0
    imagePullPolicy: IfNotPresent
    name: etcd
    volumeMounts:
    - mountPath: /var/lib/etcd
      name: etcd-data
  hostNetwork: true
  securityContext:
    seccompProfile:
      type: RuntimeDefault
  volumes:
  - hostPath:
      path: /var/lib/etcd
      type: DirectoryOrCreate
    name: etcd-data
MANIFEST
cat >../../manifests/kube-apiserver.yaml <<MANIFEST
apiVersion: v1
kind: Pod
spec:
  containers:
  - command:
    - kube-apiserver
    - --etcd-servers=https://127.0.0.1:2379
    - --etcd-cafile=/etc/kubernetes/pki/etcd/ca.crt
    - --etcd-certfile=/etc/kubernetes/pki/etcd/server.crt
    - --etcd-keyfile=/etc/kubernetes/pki/etcd/server.key
    - --service-account-issuer=https://kubernetes.default.svc
    - --service-account-key-file=/etc/kubernetes/pki/sa.pub
    - --service-account-signing-key-file=/etc/kubernetes/pki/sa.key
    - --service-cluster-ip-range=10.96.0.0/16
    - --authorization-mode=AlwaysAllow
    - --token-auth-file=/etc/kubernetes/pki/tokens.csv
    - --cert-dir=/tmp/apiserver
    - --advertise-address=10.0.0.1
    image: registry.k8s.io/kube-apiserver:v1.34.3
    name: kube-apiserver
MANIFEST
install -d -m 700 /var/lib/etcd
END
# Creates a config map ten times a second, and records the times of the successful requests.
cat >"$work/client" <<'END'
number=0
while sleep 0.1; do
    number=$((number + 1))
    body='{"metadata":{"name":"n'$number'"}}'
    if curl -ksf -m 2 -H 'Authorization: Bearer secret' -H 'Content-Type: application/json' -d "$body" \
        https://127.0.0.1:6443/api/v1/namespaces/default/configmaps >/dev/null; then
        echo "$(date +%s.%N) n$number" >>/tmp/written
    fi
done
END

wait_for_api() { "$lab" on m1 bash -c 'for n in $(seq 600); do curl -ksf -H "Authorization: Bearer secret" https://127.0.0.1:6443/readyz >/dev/null && exit; sleep 0.2; done; tail -n 3 /var/log/*.yaml.log; exit 1'; }
# The longest pause between two successful writes since the Unix time $1, in seconds.
pause() { "$lab" on m1 awk -v since="$1" '$1 < since { next } last && $1 - last > most { most = $1 - last } { last = $1 } END { printf "%.1f", most }' /tmp/written; }

"$lab" reset
"$lab" up 1
"$lab" on m1 bash -c "$(cat "$work/prepare")" >/dev/null 2>&1
for program in "$etcd/etcd" "$etcd/etcdutl" "$apiserver" "$work/kubelet" "$work/ctr" "$work/client"; do "$lab" copy "$program" m1:/usr/local/bin/; done
"$lab" copy "$dist"/quorate-*-image.tar m1:/tmp/
dpkg-deb --fsys-tarfile "$dist"/quorate_*.deb | tar -x --to-stdout ./usr/bin/quoratectl >"$work/quoratectl"
chmod +x "$work/quoratectl"
"$lab" copy "$work/quoratectl" m1:/usr/local/bin/
"$lab" on m1 systemd-run --quiet --unit=kubelet --property=KillMode=control-group bash /usr/local/bin/kubelet
wait_for_api
"$lab" on m1 systemd-run --quiet --unit=client bash /usr/local/bin/client

for step in 'images import' runAsUser 'snapshot restore'; do
    "$lab" on m1 sleep 3
    began=$(date +%s)
    code=$("$here/../blocks.sh" "$here/../../docs/kubernetes.md" sh 'A running control plane' "$step")
    "$lab" on m1 bash -euo pipefail -c "$code"
    wait_for_api
    "$lab" on m1 sleep 3
    echo "$step: writes paused for $(pause "$began") s"
done
"$lab" on m1 systemctl stop client
# Checks that no write acknowledged by the API server is lost.
"$lab" on m1 bash -euo pipefail -c '
    curl -ksf -H "Authorization: Bearer secret" "https://127.0.0.1:6443/api/v1/namespaces/default/configmaps" | grep -o "\"name\": \"n[0-9]*\"" | cut -d\" -f4 | sort >/tmp/found
    cut -d" " -f2 /tmp/written | sort >/tmp/expected
    lost=$(comm -13 /tmp/found /tmp/expected | wc -l)
    echo "$(wc -l </tmp/expected) writes, $lost lost"
    [ "$lost" = 0 ]'
