#!/usr/bin/env bash
# `make bench-users`: how exactly two proxies keep a user's limit of 1,000 requests/s under a flood,
# and what that flood costs another user. Prints medians as Markdown.
#
# CODIS_LOADTEST_BINARY names an existing build, next to the other programs. ROUNDS=5.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=scripts/bench-product.sh
. scripts/bench-product.sh --proxies 2
second=$(jq -r '.proxies[1].address' "$scratch/cluster")
both=$proxy,$second rounds=${ROUNDS:-5}
admin user set flood on nopass '~*' +@all
admin user set calm on nopass '~*' +@all

# flood TARGETS SECONDS: prints the rate of answers after three seconds. An error ends it.
flood() {
    "$loadtest" run -t "$1" --user flood --pass any -q --json --on-error stop --clients 20 \
        --pipeline 4 --warmup 3s --duration "$2s" | jq '.all.per_second | round'
}

# Prints the p99 of another user with 2,000 requests/s, in microseconds.
calm() {
    "$loadtest" run -t "$both" --user calm --pass any -q --json --on-error stop --clients 4 \
        --rate 2000 --warmup 3s --duration 3s | jq '.all.p99_ms * 1000 | round'
}

for ((round = 0; round < rounds; round++)); do
    admin user limit flood --requests-per-second 0
    calm >>"$scratch/alone"
    flood "$both" 3 >/dev/null &
    calm >>"$scratch/beside-unlimited"
    wait $!
    admin user limit flood --requests-per-second 1000
    flood "$both" 3 >>"$scratch/both" &
    calm >>"$scratch/beside-limited"
    wait $!
    flood "$proxy" 3 >>"$scratch/first"
    flood "$second" 3 >>"$scratch/second"
done

# row NAME FILE
row() {
    sort -n "$scratch/$2" | awk -v name="$1" '{ all[NR] = $1 }
        END { print "| " name " | " all[int((NR + 1) / 2)] " | " all[1] " to " all[NR] " |" }'
}
printf '| | median | range |\n|---|--:|--:|\n'
row "requests/s, flood at both proxies" both
row "then only at the first" first
row "then only at the second" second
row "p99 of another user, alone, µs" alone
row "beside the flood" beside-limited
row "beside the flood without a limit" beside-unlimited
