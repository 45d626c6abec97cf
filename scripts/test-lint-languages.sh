#!/usr/bin/env bash
# Tests that lint-languages.sh finds faults in new files, and leaves the unchecked ones alone.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! hint=$(scripts/need-node.sh 2>&1); then
    echo "NOT TESTED: the lint of JavaScript and Python, because ${hint#error: }" >&2
    exit 0
fi
lint=$PWD/scripts/lint-languages.sh
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# expect CODE PATTERN [FILE TEXT]...: how the lint of these files ends, and what it prints.
expect() {
    local wanted=$1 pattern=$2 output code=0
    cd "$(mktemp -d -p "$scratch")"
    for ((at = 3; at < $#; at += 2)); do
        mkdir -p "$(dirname "${!at}")"
        printf '%b\n' "${@:at+1:1}" >"${!at}"
    done
    git init --quiet
    output=$("$lint" 2>&1) || code=$?
    if [ "$code" != "$wanted" ] || ! grep -qE "$pattern" <<<"$output"; then
        printf 'FAILED: the lint of %s ended with %s, and printed:\n%s\n' "$3" "$code" "$output" >&2
        exit 1
    fi
}

page=meta/member/src/server/http/page/assets
untyped_js='export const same = (it) => it;'
untyped_py='def same(it):\n    return it'
typed_js="import { same } from './dom.js';\n/** @param {string} it */
export const show = (it) => { document.title = same(it); };"

expect 0 '' $page/dom.js "$untyped_js\nunknown();" $page/new.js "$typed_js" \
    a/tests/new.mjs "$untyped_js" a/tests/new.py "$untyped_py" a/new.py 'NAME: str = "a"'
expect 1 no-undef a/tests/new.mjs 'unknown();'
expect 1 TS7006 $page/new.js "$untyped_js"
expect 1 F401 a/tests/new.py 'import os'
expect 1 no-untyped-def a/new.py "$untyped_py"
