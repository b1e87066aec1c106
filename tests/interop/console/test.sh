#!/usr/bin/env bash
# Tests the web console of three members in a headless Chromium; see browser.js.
#
#   tests/interop/console/test.sh DIR      DIR has the programs quorate and quoratectl
#
# CHROMIUM names the browser if it is not in PATH. Screenshots are kept in CONSOLE_PICTURES, if that is set.
set -euo pipefail

programs=$(cd "${1:?the directory of the programs quorate and quoratectl}" && pwd)
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
. "$here/../members.sh"
CHROMIUM=${CHROMIUM:-$(command -v chromium || command -v chromium-browser || command -v google-chrome || true)}
if [ -z "$CHROMIUM" ]; then
    "$here/../../report.sh" skipped 'interop console: there is no Chromium; install the package chromium'
    exit
fi
if ! command -v npm >/dev/null; then
    "$here/../../report.sh" skipped 'interop console: there is no npm'
    exit
fi
export CHROMIUM

cache=${INTEROP_CACHE:-$here/../../../target/interop}/console
if ! cmp -s "$here/package-lock.json" "$cache/package-lock.json" || [ ! -d "$cache/node_modules" ]; then
    rm -rf "$cache"
    mkdir -p "$cache"
    cp "$here/package.json" "$here/package-lock.json" "$cache"
    if ! (cd "$cache" && npm ci --silent --no-audit --no-fund --ignore-scripts); then
        rm -rf "$cache"
        "$here/../../report.sh" skipped 'interop console: cannot install the packages of package-lock.json'
        exit
    fi
fi
cp "$here"/*.js "$cache"

scratch=$(mktemp -d)
trap 'stop_members; rm -rf "$scratch"' EXIT
redis=yes zookeeper=yes dynamodb=yes start_members "$programs/quorate" "$scratch" 3 --bcrypt-cost=4
QUORATECTL=$programs/quoratectl ENDPOINTS=$endpoints MEMBER_PIDS=${member_pids[*]} REDIS_URLS=${redis_urls[*]} \
    ZOOKEEPER_ADDRESSES=${zookeeper_addresses[*]} DYNAMODB_URLS=${dynamodb_urls[*]} node "$cache/browser.js"
echo 'interop console: passed'
"$here/../../report.sh" ran 1
