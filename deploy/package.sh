#!/usr/bin/env bash
# Builds the files of a release into a directory, for the architecture of this machine.
#
#   deploy/package.sh [--pgo] DIR
#
#   DIR/quorate-VERSION-linux-ARCH.tar.gz   both programs, the manual, examples, .proto files, units and the chart
#   DIR/quorate_VERSION_ARCH.deb            for Debian and Ubuntu; adds the system user, man pages and completions
#   DIR/quorate-VERSION-image.tar           for `docker load -i`, made by image.sh without a container engine
#   DIR/SHA256SUMS                          for `sha256sum --check`
#
# Installing the package neither enables nor starts the service, and an upgrade leaves a running member alone: restart
# the members one by one. The same programs give the same files, byte for byte.
#
# --pgo builds the server with profile-guided optimisation: first instrumented, then with the profile of a few minutes
# of load on loopback. It needs `rustup component add llvm-tools`, or an llvm-profdata of the same LLVM release in PATH.
# The profile, and so the server, differs from build to build.
#
# QUORATE_BIN and QUORATECTL_BIN select prebuilt binaries instead of a cargo build.
set -euo pipefail
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
deploy=$repository/deploy
fail() { echo "package: $*" >&2; exit 2; }

pgo=no
if [ "${1:-}" = --pgo ]; then
    pgo=yes
    shift
fi
if [ $# -ne 1 ] || [[ $1 = -* ]]; then
    sed -n '2,/^set -/{/^set -/d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}" >&2
    exit 2
fi
for tool in dpkg-deb strip objdump ldd; do
    command -v "$tool" >/dev/null || fail "$tool is missing; install dpkg and binutils"
done
mkdir -p "$1"
folder=$(cd "$1" && pwd)
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")

. "$deploy/programs.sh"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
umask 022
root=$scratch/root
doc=$root/usr/share/doc/quorate
mkdir -p "$root"/{DEBIAN,usr/bin,usr/lib/systemd/system,usr/share/man/man1} "$doc"/examples
mkdir -p "$root"/etc/{needrestart/conf.d,quorate/{elect,tls}}

strip --strip-debug -o "$root/usr/bin/quorate" "$server"
strip --strip-debug -o "$root/usr/bin/quoratectl" "$client"
chmod 755 "$root"/usr/bin/*

# The units in the repository are for programs that were copied to /usr/local/bin by hand.
for unit in "$deploy"/*.{service,timer}; do
    sed 's,/usr/local/bin/,/usr/bin/,' "$unit" >"$root/usr/lib/systemd/system/${unit##*/}"
done
install -m 644 "$deploy/debian/needrestart.conf" "$root/etc/needrestart/conf.d/quorate.conf"

# A man page: the text in deploy/debian, then the program's own list of flags.
man_page() { # man_page NAME PROGRAM ARGUMENT
    {
        sed "s/@VERSION@/$version/" "$deploy/debian/$1.1"
        printf '.SH OPTIONS\n.nf\n'
        "$2" "$3" | sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e "s/^\([.']\)/\\\\\&\1/"
        printf '.fi\n'
    } | gzip -9n >"$root/usr/share/man/man1/$1.1.gz"
}
man_page quorate "$server" --help
man_page quoratectl "$client" options

completion() { # completion SHELL FILE
    mkdir -p "$(dirname "$root/usr/share/$2")"
    "$client" completion "$1" >"$root/usr/share/$2"
}
completion bash bash-completion/completions/quoratectl
completion zsh zsh/vendor-completions/_quoratectl
completion fish fish/vendor_completions.d/quoratectl.fish

install -m 644 "$deploy/debian/copyright" "$doc/copyright"
gzip -9nc "$repository/CHANGELOG.md" >"$doc/changelog.gz"
install -m 644 "$repository"/docs/*.md "$repository/SECURITY.md" "$doc"
# Rewrites the links, because the package has all pages in one directory.
sed -i -e 's,](\.\./SECURITY,](SECURITY,g' -e 's,](\.\./examples,](examples,g' -e 's,](docs/,](,g' "$doc"/*.md
cp -r "$deploy"/{alerts.yaml,prometheus.yml,grafana,helm,kubernetes,compose.yaml,compose-apis.yaml} "$doc/examples"
# The programs of the guides, without what running them may have left in the tree.
tar -C "$repository" --exclude={node_modules,target,__pycache__,'.*'} -cf "$scratch/examples.tar" examples
tar -C "$doc" -xf "$scratch/examples.tar"

# The client API. The other .proto files are internal, or part of every gRPC library.
install -D -m 644 -t "$root/usr/share/quorate/proto/etcd" "$repository"/proto/etcd/*.proto
install -D -m 644 -t "$root/usr/share/quorate/proto/quorate" "$repository/proto/quorate/operate.proto"

# Not in /usr/share/doc, which minimal systems do not unpack.
"$deploy/notices.py" >"$root/usr/share/quorate/THIRD-PARTY-NOTICES"
ln -s ../../quorate/THIRD-PARTY-NOTICES "$doc"

# The newest symbol version that the programs use sets the minimum version of libc. Static programs need none.
depends=passwd
libc=$({ objdump -T "$server" "$client" 2>/dev/null || true; } | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
[ -z "$libc" ] || depends+=", libc6 (>= ${libc#GLIBC_})"
! { ldd "$server" "$client" 2>/dev/null || true; } | grep -q libgcc_s || depends+=', libgcc-s1'
sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" \
    -e "s/@SIZE@/$(du -sk --apparent-size "$root" | cut -f1)/" -e "s/@DEPENDS@/$depends/" \
    "$deploy/debian/control" >"$root/DEBIAN/control"
echo /etc/needrestart/conf.d/quorate.conf >"$root/DEBIAN/conffiles"
install -m 755 "$deploy"/debian/{postinst,prerm,postrm} "$root/DEBIAN"
(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
chmod -R u=rwX,go=rX "$root"

# Times in the archive come from this variable, not from the clock.
package=$folder/quorate_${version}_$architecture.deb
find "$root" -exec touch --no-dereference --date=@0 {} +
SOURCE_DATE_EPOCH=0 dpkg-deb --root-owner-group -Zxz --build "$root" "$package" >/dev/null
echo "package: $package, $(($(stat -c %s "$package") / 1024 / 1024)) MiB"

# The archive has the layout of the repository, so that the paths in the manual apply.
name=quorate-$version-linux-$architecture
tree=$scratch/$name
mkdir -p "$tree/deploy"
cp -r "$root"/usr/bin/* "$root"/usr/share/quorate/* "$repository"/{LICENSE,{README,CHANGELOG,SECURITY}.md,docs} "$tree"
cp -rL "$deploy"/{*.{service,timer,yaml,yml},grafana,helm,kubernetes} "$tree/deploy"
tar -C "$tree" -xf "$scratch/examples.tar"
tar --format=gnu --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -C "$scratch" -c "$name" |
    gzip -n >"$folder/$name.tar.gz"
echo "archive: $folder/$name.tar.gz, $(($(stat -c %s "$folder/$name.tar.gz") / 1024 / 1024)) MiB"

image=quorate-$version-image.tar
QUORATE_BIN=$server QUORATECTL_BIN=$client "$deploy/image.sh" -o "$folder/$image"
(cd "$folder" && sha256sum "$name.tar.gz" "${package##*/}" "$image" >SHA256SUMS)
