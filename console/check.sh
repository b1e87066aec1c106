#!/usr/bin/env bash
# Checks the console: types, lint (which includes import cycles), unit tests, and that dist/ matches the sources. The
# server embeds dist/, so that building the server needs no Node.
#
#   console/check.sh          fails if dist/ is not current
#   console/check.sh --write  brings it up to date
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

command -v npm >/dev/null || { echo 'there is no npm; install Node.js 20 or later' >&2; exit 1; }
npm ci --silent --ignore-scripts
npm run --silent check
npm test --silent
kept=$(mktemp -d)
trap 'rm -rf "$kept"' EXIT
cp -r dist/. "$kept"
npm run --silent build
[ "${1:-}" = --write ] && exit
if ! diff -qr "$kept" dist; then
    rm -rf dist
    cp -r "$kept" dist
    echo 'console/dist is not what the sources build: run console/check.sh --write, and commit it' >&2
    exit 1
fi
