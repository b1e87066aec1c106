#!/usr/bin/env bash
# Writes a container image as an archive, without any container program.
#
#   deploy/image.sh [-o FILE] [-t NAME[:TAG]]
#
#   -o FILE         the archive (quorate-image.tar)
#   -t NAME[:TAG]   what the image is called once it is loaded (quorate:VERSION)
#
# Load it with `docker load -i FILE` or `podman load -i FILE`. On a Kubernetes node, use
# `ctr --namespace=k8s.io images import FILE`, since the kubelet has a namespace of its own. Then one command runs a
# member:
#
#   docker run -p 127.0.0.1:2379:2379 -v quorate:/var/lib/quorate quorate:VERSION
#
# The image contains the two programs, the libraries that they link and CA certificates, without a shell, and runs as
# user 65532. The programs also have the names etcd, etcdctl and etcdutl, for manifests written for etcd.
#
# QUORATE_BIN and QUORATECTL_BIN select prebuilt binaries instead of a cargo build. CA_BUNDLE selects a file of CAs
# instead of Mozilla's, which come from Debian's package ca-certificates. The same files give the same archive, byte for
# byte.
set -euo pipefail
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
fail() { echo "image: $*" >&2; exit 2; }

version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")
archive=quorate-image.tar
tag=quorate:$version
while getopts o:t: option; do
    case $option in
        o) archive=$OPTARG ;;
        t) tag=$OPTARG ;;
        *) sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2; exit 2 ;;
    esac
done

# Programs look up images by name and tag, so the default tag is the version.
[[ ${tag##*/} = *:* ]] || tag=$tag:$version

# containerd looks images up by their full names, as `docker.io/library/quorate:0.9.0` for `quorate:0.9.0`.
full_name=$tag
case $tag in
    */*) [[ ${tag%%/*} =~ [.:] || ${tag%%/*} = localhost ]] || full_name=docker.io/$tag ;;
    *) full_name=docker.io/library/$tag ;;
esac

# Not the bundle in /etc/ssl: it also has the private CAs that this machine trusts.
cas=(/usr/share/ca-certificates/mozilla/*.crt)
[ -z "${CA_BUNDLE:-}" ] || cas=("$CA_BUNDLE")
grep -qs 'BEGIN CERTIFICATE' "${cas[0]}" ||
    fail "no CAs in ${cas[0]}; install ca-certificates, or set CA_BUNDLE to a PEM file"

. "$repository/deploy/programs.sh"

# Fixes the umask: the image's user has to read its files, and the archive must not depend on the caller.
umask 022
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
root=$scratch/root
blobs=$scratch/image/blobs/sha256
mkdir -p "$root"/{etc/ssl/certs,tmp,usr/local/bin,var/lib/quorate} "$blobs"

# Strips debug information, which is larger than the rest. The names of functions stay for crash reports.
command -v strip >/dev/null || fail "strip is missing; install binutils"
strip --strip-debug -o "$root/usr/local/bin/quorate" "$server"
strip --strip-debug -o "$root/usr/local/bin/quoratectl" "$client"
chmod 755 "$root"/usr/local/bin/*
ln -s quorate "$root/usr/local/bin/etcd"
ln -s quoratectl "$root/usr/local/bin/etcdctl"
ln -s quoratectl "$root/usr/local/bin/etcdutl"
# The loader goes where the programs look for it. All libraries go beside the C library, because the image has no
# ld.so.cache that could name other directories.
libraries=$(ldd "$server" "$client")
system_directory=$(dirname "$(awk '$1 ~ /^libc\.so/ { print $3; exit }' <<<"$libraries")")
while read -r name _ path _; do
    case $name in
        *: | linux-vdso*) ;;
        /*) install -D -m 755 "$name" "$root$name" ;;
        *) install -D -m 755 "$path" "$root$system_directory/$name" ;;
    esac
done <<<"$libraries"
# For buckets with HTTPS. The order must not depend on the locale, and awk adds missing final newlines.
printf '%s\0' "${cas[@]}" | LC_ALL=C sort -z | xargs -0 awk 1 >"$root/etc/ssl/certs/ca-certificates.crt"
install -D -m 644 -t "$root/usr/share/doc/quorate" "$repository/LICENSE"
"$repository/deploy/notices.py" >"$root/usr/share/doc/quorate/THIRD-PARTY-NOTICES"
# The notices of the system's files, where Debian or Fedora keep them. The versions identify the libraries' sources.
for notice in /usr/share/{doc/{libc6,libgcc-s1,ca-certificates}/copyright,common-licenses/*,licenses/{glibc,libgcc}/*}; do
    [ ! -f "$notice" ] || install -D -m 644 "$notice" "$root$notice"
done
[ -d "$root/usr/share/doc/libc6" ] || [ -d "$root/usr/share/licenses/glibc" ] ||
    echo "image: found no licence of the C library; add it before you distribute the image" >&2
{ dpkg-query --show libc6 libgcc-s1 || rpm --query glibc libgcc || true; } >"$root/usr/share/doc/quorate/LIBRARIES" 2>/dev/null
echo 'quorate:x:65532:65532::/var/lib/quorate:/sbin/nologin' >"$root/etc/passwd"
echo 'quorate:x:65532:' >"$root/etc/group"
# Docker mounts its own /etc/hosts over this one; other engines may not.
printf '127.0.0.1 localhost\n::1 localhost\n' >"$root/etc/hosts"
# Names are resolved with that file first, then with DNS.
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
chmod 1777 "$root/tmp"
# World-writable, because the container may run as any user, and some engines mount a root-owned file system here with
# the same mode. The data directory inside it is private.
chmod 1777 "$root/var/lib/quorate"

# Packs the tree as a tar archive: sorted, without times, and owned by root except for the data directory.
pack() { tar --format=gnu --sort=name --mtime=@0 --numeric-owner "$@"; }
pack --owner=0 --group=0 --exclude=./var/lib/quorate -C "$root" -cf "$scratch/layer.tar" .
pack --owner=65532 --group=65532 -C "$root" -rf "$scratch/layer.tar" ./var/lib/quorate
diff_id=$(sha256sum "$scratch/layer.tar" | cut -d' ' -f1)
gzip -n "$scratch/layer.tar"

# Moves a file to the blobs, and prints its digest and its size.
blob() {
    local digest size
    digest=$(sha256sum "$1" | cut -d' ' -f1)
    size=$(stat -c %s "$1")
    mv "$1" "$blobs/$digest"
    echo "$digest $size"
}
read -r layer layer_size <<<"$(blob "$scratch/layer.tar.gz")"

cat >"$scratch/config" <<END
{"architecture":"$architecture","os":"linux","created":"1970-01-01T00:00:00Z",
"config":{"User":"65532:65532","WorkingDir":"/var/lib/quorate","Entrypoint":["/usr/local/bin/quorate"],
"Env":["PATH=/usr/local/bin","QUORATE_DEFAULT_FLAGS=--listen-client-urls=http://0.0.0.0:2379 \
--advertise-client-urls=http://localhost:2379"],"ExposedPorts":{"2379/tcp":{},"2380/tcp":{}},"Volumes":{"/var/lib/quorate":{}},
"Labels":{"org.opencontainers.image.title":"Quorate","org.opencontainers.image.version":"$version",
"org.opencontainers.image.licenses":"Apache-2.0"}},
"rootfs":{"type":"layers","diff_ids":["sha256:$diff_id"]},
"history":[{"created":"1970-01-01T00:00:00Z","created_by":"deploy/image.sh"}]}
END
read -r config config_size <<<"$(blob "$scratch/config")"

oci=application/vnd.oci.image
cat >"$scratch/manifest" <<END
{"schemaVersion":2,"mediaType":"$oci.manifest.v1+json",
"config":{"mediaType":"$oci.config.v1+json","digest":"sha256:$config","size":$config_size},
"layers":[{"mediaType":"$oci.layer.v1.tar+gzip","digest":"sha256:$layer","size":$layer_size}]}
END
read -r manifest manifest_size <<<"$(blob "$scratch/manifest")"

echo '{"imageLayoutVersion":"1.0.0"}' >"$scratch/image/oci-layout"
cat >"$scratch/image/index.json" <<END
{"schemaVersion":2,"mediaType":"$oci.index.v1+json","manifests":[{"mediaType":"$oci.manifest.v1+json",
"digest":"sha256:$manifest","size":$manifest_size,"platform":{"architecture":"$architecture","os":"linux"},
"annotations":{"io.containerd.image.name":"$full_name","org.opencontainers.image.ref.name":"${tag##*:}"}}]}
END
# Older versions of Docker read manifest.json.
cat >"$scratch/image/manifest.json" <<END
[{"Config":"blobs/sha256/$config","RepoTags":["$tag"],"Layers":["blobs/sha256/$layer"]}]
END
pack --owner=0 --group=0 -C "$scratch/image" -cf "$archive" .
echo "image: $tag in $archive, $(($(stat -c %s "$archive") / 1024 / 1024)) MiB"
