#!/usr/bin/env bash
# Runs a program that a product refuses, and follows the printed advice until the program works:
#
#     clients-advice.sh CODIS_ADMIN PROGRAM ...
#
# CODIS_META names the product, which must have refused nothing so far. The program gets a database
# as its last argument: 0, until the advice names another. It must fail at first, and `status` must
# then show a command. The commands that were followed go to stdout, everything else to stderr.
set -euo pipefail

admin=$1
shift
rounds_max=3
# Proxies report their refusals within about this time.
report_seconds=3
database=0

fail() {
    echo "error: $*" >&2
    exit 1
}

# Prints the commands that `placement suggest` advises, one per line.
advice() {
    "$admin" placement suggest --json </dev/null | python3 -c 'import json, re, sys
for suggestion in json.load(sys.stdin).get("suggestions", []):
    print(suggestion["remedy"], file=sys.stderr)
    for command in re.findall("codis-admin placement add [^`;&]*", suggestion["remedy"]):
        print(command.strip())' | sort -u
}

# Runs an advised command. xargs removes its quotes, and expands nothing.
follow() {
    echo "$1"
    xargs "$admin" <<<"${1#codis-admin } --confirm" >&2 || fail "the advice fails: $1"
    if [[ $1 =~ --db\ ([0-9]+) ]]; then
        database=${BASH_REMATCH[1]}
    fi
}

round=0
until "$@" "$database" >&2; do
    [ $((++round)) -le $rounds_max ] || fail "it still fails after $rounds_max rounds of advice"
    sleep $report_seconds
    commands=$(advice)
    [ -n "$commands" ] || fail "it fails, but \`placement suggest\` advises no command"
    status=$("$admin" status || true)
    [[ $status = *"codis-admin placement add "* ]] ||
        fail "\`status\` does not advise a command such as: $commands"
    while read -r command; do
        follow "$command"
    done <<<"$commands"
done
[ $round -gt 0 ] || fail "it works without a rule"
