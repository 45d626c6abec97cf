#!/usr/bin/env bash
# Tests that steps.sh reports failures and skipped tests, also those of steps in the background.
set -euo pipefail
cd "$(dirname "$0")/.."

# expect CODE PATTERN COMMANDS: how a script with these steps ends, and a line that it prints.
expect() {
    local output code=0
    output=$(bash -euo pipefail -c "source scripts/steps.sh; $3"$'\nfinish' 2>&1) || code=$?
    if [ "$code" != "$1" ] || ! grep -qE "$2" <<<"$output"; then
        printf 'FAILED: "%s" ended with %s, and printed:\n%s\n' "$3" "$code" "$output" >&2
        exit 1
    fi
}

expect 0 ' ok +first$' 'step first true'
expect 1 ' FAILED +first$' 'step first false; step second true'
expect 1 ' ok +second$' 'step first false; step second true'
expect 1 ' FAILED +late$' 'step late sh -c "sleep 0.2; false" &'
expect 1 ' FAILED +killed$' 'step killed sh -c "kill -KILL \$\$"'
expect 1 '^its error$' 'step first sh -c "echo its error >&2; false"'
expect 1 '^=== why second has failed$' 'step first true; step second false'
expect 0 '^NOT TESTED: something$' 'skip something'
