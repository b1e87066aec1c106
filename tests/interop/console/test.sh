#!/usr/bin/env bash
# Tests the web console of three members in a headless Chromium; see browser.js. Before that, origins.js tests what
# pages of other origins can do, mishaps.js what the console does when things go wrong, and answers.js locks, searches
# and logouts.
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
if ! command -v certutil >/dev/null; then
    "$here/../../report.sh" skipped 'interop console: there is no certutil; install the package libnss3-tools'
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

# Single members for origins.js. The first trusts a CA without --client-cert-auth, so its certificates name no user.
export CERTS=$scratch/certs
"$programs/quoratectl" cert init --dir="$CERTS" m=127.0.0.1 >/dev/null
mapfile -t more_ports < <(free_ports 3)
export PAGE_PORT=${more_ports[0]} METRICS_URL=https://127.0.0.1:${more_ports[1]} TABLES_URL=https://127.0.0.1:${more_ports[2]}
scheme=https start_members "$programs/quorate" "$scratch/secure" 1 --quorate-tls-dir="$CERTS/m" \
    --cors='*' --client-cert-auth=false --trusted-ca-file="$CERTS/ca.crt" \
    --listen-metrics-urls="$METRICS_URL" --quorate-dynamodb-urls="$TABLES_URL"
export SECURE_URL=$endpoints
scheme=https start_members "$programs/quorate" "$scratch/named" 1 --quorate-tls-dir="$CERTS/m" \
    --cors="http://localhost:$PAGE_PORT"
export NAMED_URL=$endpoints
start_members "$programs/quorate" "$scratch/open" 1 --cors='*'
export OPEN_URL=$endpoints
start_members "$programs/quorate" "$scratch/closed" 1
CLOSED_URL=$endpoints QUORATECTL=$programs/quoratectl node "$cache/origins.js"
stop_members

member_flags=([1]=--quorate-console=false)
redis=yes start_members "$programs/quorate" "$scratch/mishaps" 3
member_flags=()
QUORATECTL=$programs/quoratectl ENDPOINTS=$endpoints MEMBER_PIDS=${member_pids[*]} REDIS_URLS=${redis_urls[*]} \
    UNUSED_URL=http://127.0.0.1:$(free_ports 1) node "$cache/mishaps.js"
stop_members

redis=yes zookeeper=yes dynamodb=yes start_members "$programs/quorate" "$scratch/answers" 3 --bcrypt-cost=4
QUORATECTL=$programs/quoratectl ENDPOINTS=$endpoints MEMBER_PIDS=${member_pids[*]} REDIS_URLS=${redis_urls[*]} \
    ZOOKEEPER_ADDRESSES=${zookeeper_addresses[*]} DYNAMODB_URLS=${dynamodb_urls[*]} node "$cache/answers.js"
stop_members

redis=yes zookeeper=yes dynamodb=yes start_members "$programs/quorate" "$scratch" 3 --bcrypt-cost=4
QUORATECTL=$programs/quoratectl ENDPOINTS=$endpoints MEMBER_PIDS=${member_pids[*]} REDIS_URLS=${redis_urls[*]} \
    ZOOKEEPER_ADDRESSES=${zookeeper_addresses[*]} DYNAMODB_URLS=${dynamodb_urls[*]} node "$cache/browser.js"
echo 'interop console: passed'
"$here/../../report.sh" ran 1
