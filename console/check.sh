#!/usr/bin/env bash
# Checks the console: types, lint (which includes import cycles), unit tests, and that dist/ matches the sources. The
# server embeds dist/, so that building the server needs no Node.
#
#   console/check.sh          fails if dist/ is not current
#   console/check.sh --write  brings it up to date
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

command -v npm >/dev/null || { echo 'there is no npm; install Node.js 26 or later' >&2; exit 1; }
npm ci --silent --ignore-scripts
npm run --silent check
npm test --silent
[ "${1:-}" != --write ] || exec npm run --silent build
# Builds elsewhere, because cargo would compile the server again after a write to dist/.
npm run --silent build -- --check
if ! diff -qr node_modules/.dist dist; then
    echo 'console/dist is not what the sources build: run console/check.sh --write, and commit it' >&2
    exit 1
fi
