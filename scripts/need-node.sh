#!/usr/bin/env bash
# Fails with a hint if Node.js is missing, or older than `engines` in languages/package.json.
set -euo pipefail

needed=$(sed -n 's/^ *"node": ">=\(.*\)"$/\1/p' "$(dirname "$0")/languages/package.json")
found=$(node --print process.versions.node 2>/dev/null) || found=
if [ -z "$found" ] || [ "${found%%.*}" -lt "$needed" ]; then
    echo "error: this needs Node.js $needed or newer, but found ${found:-none}:" \
        "see https://nodejs.org" >&2
    exit 1
fi
