#!/usr/bin/env bash
# Runs the programs in examples/go, examples/python and examples/rust against three members:
#
#   tests/interop/examples.sh DIR [language...]
#
# DIR contains the programs quorate and quoratectl. examples/check.py, next to this script, has the checks.
set -euo pipefail

if [ $# -lt 1 ]; then
    echo "usage: $0 DIR [language...]" >&2
    exit 2
fi
programs=$(cd "$1" && pwd)
shift
[ $# -gt 0 ] || set -- go python rust
cd "$(dirname "$0")/../.."
# shellcheck source=tests/tools.sh
. tests/tools.sh
# shellcheck source=tests/interop/members.sh
. tests/interop/members.sh

# The same setting as in go/run.sh, so that the compiled modules are reused.
export CGO_ENABLED=0
export UV_CACHE_DIR=$tools/uv UV_PYTHON_DOWNLOADS=never

languages=()
for language in "$@"; do
    case $language in
        go) need_debian go golang-go && go -C examples/go mod download ;;
        python) need_python uv uv==0.14.1 ;;
        rust) command -v cargo >/dev/null ;;
        *) echo "there are no examples in $language" >&2 && exit 2 ;;
    esac || { tests/report.sh skipped "interop examples: cannot install the tools for $language" && continue; }
    languages+=("$language")
done
[ ${#languages[@]} -gt 0 ] || exit 0

scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT
start_members "$programs/quorate" "$scratch" 3
python3 tests/interop/examples/check.py "$programs/quoratectl" "$endpoints" "${languages[@]}"
count=$((5 * ${#languages[@]}))
[[ " ${languages[*]} " != *" rust "* ]] || count=$((count - 1))
tests/report.sh ran $count
