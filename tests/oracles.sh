#!/usr/bin/env bash
# Runs a command with the real programs that tests compare Quorate with, and stops the servers afterwards.
#
#   tests/oracles.sh COMMAND...
#
#   variables                            program          from
#   ETCD_SERVER, ETCDCTL, ETCDUTL        etcd 3.7         its Go modules; needs go
#   ETCD_3_5_SERVER, ETCD_3_6_SERVER     etcd 3.5, 3.6    the same; only with QUORATE_EVERY_ETCD=1
#   ETCD_3_4_SERVER                      etcd 3.4         Debian 12
#   REDIS_SERVER                         Redis 7.4        conda-forge; needs micromamba
#   REDIS_8_SERVER                       Redis 8.8        conda-forge; needs micromamba
#   ZOOKEEPER_SERVER, ZOOKEEPER_SOURCE   ZooKeeper 3.9    its Maven packages; needs java and mvn
#   PROMTOOL                             promtool         PATH, or Debian
#   AGE                                  age              PATH, or Debian
#   MINIO                                MinIO 2025.01    conda-forge; the test starts it, and needs curl
#
# The servers are new, and listen on free loopback ports. If a program cannot be installed, its variables stay as they
# are, and the tests that need them report a skip.
set -euo pipefail

[ $# -gt 0 ] || { echo "usage: $0 COMMAND..." >&2; exit 2; }
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/tools.sh
. "$here/tools.sh"
# shellcheck source=tests/interop/members.sh
. "$here/interop/members.sh"

scratch=$(mktemp -d)
servers=()
trap '[ ${#servers[@]} -eq 0 ] || { kill "${servers[@]}" || true; wait; }; rm -rf "$scratch"' EXIT
mapfile -t ports < <(free_ports 4)

# Starts the server $4..., and waits until its response to the request $2 on port $1 contains $3.
start() {
    local port=$1 request=$2 expected=$3 deadline=$((SECONDS + 120))
    shift 3
    "$@" >"$scratch/$port.log" 2>&1 &
    servers+=($!)
    until (exec 3<>"/dev/tcp/127.0.0.1/$port" && printf '%b' "$request" >&3 &&
        timeout 5 grep -qa "$expected" <&3) 2>/dev/null; do
        if [ "$SECONDS" -ge "$deadline" ] || ! kill -0 "${servers[-1]}" 2>/dev/null; then
            echo "$1 did not start:" >&2
            cat "$scratch/$port.log" >&2
            exit 1
        fi
        sleep 0.2
    done
}

# Writes the class path of ZooKeeper to $scratch/classpath.
install_zookeeper() {
    command -v java >/dev/null && command -v mvn >/dev/null &&
        mvn -q -B -Dstyle.color=never -f "$here/interop/oracle/pom.xml" \
            org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath -Dmdep.outputFile="$scratch/classpath"
}

# Starts a ZooKeeper on port $1, with the settings that apis/zookeeper/model/tests/it/oracle.rs requires.
start_zookeeper() {
    printf '%s\n' "dataDir=$scratch/zookeeper-$1" clientPortAddress=127.0.0.1 "clientPort=$1" tickTime=2000 \
        admin.enableServer=false forceSync=no '4lw.commands.whitelist=*' >"$scratch/$1.cfg"
    start "$1" srvr 'Mode: standalone' java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
        -Dzookeeper.extendedTypesEnabled=true -Dzookeeper.enforceQuota=true -Dznode.container.checkIntervalMs=100000000 \
        -cp "$(cat "$scratch/classpath")" org.apache.zookeeper.server.ZooKeeperServerMain "$scratch/$1.cfg"
}

if "$here/interop/etcd-oracle.sh" "$tools/etcd"; then
    export ETCD_SERVER=$tools/etcd/etcd ETCDCTL=$tools/etcd/etcdctl ETCDUTL=$tools/etcd/etcdutl
fi
# Each takes a minute or more to build, so only the long tests ask for them.
for minor in 5 6; do
    if [ "${QUORATE_EVERY_ETCD:-}" = 1 ] && "$here/interop/etcd-oracle.sh" "$tools/etcd-3.$minor" "3.$minor"; then
        export "ETCD_3_${minor}_SERVER=$tools/etcd-3.$minor/etcd"
    fi
done
# In a subshell, so that PATH keeps no etcd.
if old_etcd=$(need_unpacked etcd etcd-server && command -v etcd) && "$old_etcd" --version | grep -q 'Version: 3\.4\.'; then
    export ETCD_3_4_SERVER=$old_etcd
fi
if need_conda redis-server redis-server=8.8; then
    start "${ports[3]}" 'PING\r\n' PONG redis-server --bind 127.0.0.1 --port "${ports[3]}" --dir "$scratch" --save ''
    export REDIS_8_SERVER=127.0.0.1:${ports[3]}
fi
if need_conda redis-server redis-server=7.4; then
    start "${ports[0]}" 'PING\r\n' PONG redis-server --bind 127.0.0.1 --port "${ports[0]}" --dir "$scratch" --save ''
    export REDIS_SERVER=127.0.0.1:${ports[0]}
fi
if install_zookeeper; then
    start_zookeeper "${ports[1]}"
    start_zookeeper "${ports[2]}"
    export ZOOKEEPER_SERVER=127.0.0.1:${ports[1]} ZOOKEEPER_SOURCE=127.0.0.1:${ports[2]}
fi
if [ -z "${PROMTOOL:-}" ] && need_unpacked promtool prometheus; then
    PROMTOOL=$(command -v promtool)
    export PROMTOOL
fi
if need_unpacked age age; then
    AGE=$(command -v age)
    export AGE
fi
if need_debian curl curl && need_conda minio minio-server=2025.01; then
    export MINIO=$tools/bin/minio
fi
"$@"
