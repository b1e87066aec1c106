#!/usr/bin/env bash
# Installs the last commit in each way that README.md offers, and follows the three guides outside the clone.
#
#   tests/install.sh          also checks `cargo package`, and builds a release with `cargo install --git`
#   tests/install.sh DIR      only checks the archive and the package, with the programs in DIR
#
# The package is only unpacked here; tests/machines/runbook.sh installs it.
set -euo pipefail
programs=${1:+$(realpath "$1")}
cd "$(dirname "${BASH_SOURCE[0]}")/.."
repository=$PWD
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh
scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT

# Fails unless the file $1 contains each further argument.
expect() {
    local text
    for text in "${@:2}"; do
        grep -qF -- "$text" "$1" || { echo "install: FAILED: $1 lacks '$text'" >&2; tail -n 30 "$1" >&2; exit 1; }
    done
}

# Prints the shell blocks in the section $2 of the page $1, or the one that contains $3. A pause after each stands for
# the time that a reader takes.
blocks() { "$repository/tests/blocks.sh" --steps "$1" sh "${@:2}" | sed 's/^@end$/sleep 2/'; }

# Runs guide.sh until the file `output` contains $1, and then stops its background jobs.
run_guide() {
    echo "until grep -q '$1' output; do sleep 0.1; done" >>guide.sh
    # shellcheck disable=SC2016
    timeout 180 bash -ec 'trap "kill \$(jobs -p) || true; wait" EXIT; . ./guide.sh' >output 2>&1 || { cat output; exit 1; }
}

# Follows the guides in the directory $2 with the programs in $1 and the .proto files in $3.
follow_guides() {
    local configuration=$2/guide-configuration.md election=$2/guide-leader-election.md text
    local elect='Elect a leader among three copies of a script'
    cd "$(mktemp -d -p "$scratch")"
    start_members "$1/quorate" "$PWD" 1
    local -x PATH=$1:$PATH QUORATECTL_ENDPOINTS=$endpoints
    {
        blocks "$configuration" 'Import the settings'
        blocks "$configuration" 'Reload a service'
        for text in 'quoratectl import' 'quoratectl history' 'quoratectl rollback'; do
            blocks "$configuration" 'Roll back a bad change' "$text"
        done
    } >guide.sh
    run_guide 'service: color green, database db1:5432'
    expect output 'Applied 2 changes as revision 5'
    blocks "$configuration" 'See a change arrive' >guide.sh
    run_guide 'Forgot 1 reporter'
    expect output 'web5: rejected' 'Applied by 5 reporters' 'web5: gone'
    blocks "$election" "$elect" 'leads with token' >worker.sh
    blocks "$election" "$elect" 'quoratectl elect' >guide.sh
    echo 'kill %1' >>guide.sh
    run_guide '[bc] leads with token'
    stop_members
    "$repository/tests/interop/grpc.sh" "$1" "$3"
    "$repository/tests/report.sh" ran 2
}

if [ -z "$programs" ]; then
    target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/install
    cargo package --locked --allow-dirty --all-features --target-dir="$target" --package=quorate-{dial,locks,proto,tls,client}
    commit=$(git rev-parse HEAD)
    cargo install --locked --git "file://$repository" --rev="$commit" --root="$scratch/cargo" --target-dir="$target" \
        quorate-programs
    programs=$scratch/cargo/bin
    for program in quorate quoratectl; do
        "$programs/$program" --version >"$scratch/version"
        expect "$scratch/version" "Git SHA: ${commit::12}"
    done
    follow_guides "$programs" "$repository/docs" "$repository/proto"
fi

cd "$scratch"
DPKG_DEB_COMPRESSOR_LEVEL=0 QUORATE_BIN=$programs/quorate QUORATECTL_BIN=$programs/quoratectl \
    "$repository/deploy/package.sh" .
sha256sum --check SHA256SUMS
mkdir archive image
tar -xf quorate-*.tar.gz -C archive --strip-components=1
dpkg-deb --extract quorate_*.deb package
tar -xf quorate-*-image.tar -C image
tar -xf "image/$(sed 's/.*"Layers":\["\(.*\)".*/\1/' image/manifest.json)" -C image ./usr/share
for notices in {archive,{package,image}/usr/share/doc/quorate}/THIRD-PARTY-NOTICES; do
    expect "$notices" PUC-Rio 'Meta Platforms' 'Daan Leijen' BoringSSL preact 'Rust standard library' openraft 'Apache Arrow'
done
"$repository/deploy/sbom.py" >sbom.json
expect sbom.json pkg:cargo/openraft@ pkg:cargo/rustls@ pkg:npm/preact@ pkg:generic/lua@
follow_guides "$scratch"/archive{,/docs,/proto}
follow_guides "$scratch"/package/usr/{bin,share/doc/quorate,share/quorate/proto}
