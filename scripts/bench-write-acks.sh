#!/usr/bin/env bash
# `make bench-write-acks`: what `write_acks` costs. Fifty clients write to a master with two
# replicas, with the settings 0 and auto in turn. Prints medians as Markdown.
#
# CODIS_LOADTEST_BINARY names an existing build, next to the other programs.
# ROUNDS=3, SECONDS_EACH=4.
set -euo pipefail
cd "$(dirname "$0")/.."

# shellcheck source=scripts/bench-product.sh
. scripts/bench-product.sh --groups 1 --replicas 2
rounds=${ROUNDS:-3}

echo "| requests/s | write_acks=0 | write_acks=auto |"
echo "|---|--:|--:|"
for depth in 1 16; do
    for ((round = 0; round < rounds; round++)); do
        for acks in 0 auto; do
            admin config set "write_acks=$acks"
            "$loadtest" run -t "$proxy" -q --json --duration "${SECONDS_EACH:-4}s" --clients 50 \
                --mix set --pipeline "$depth" |
                jq '.all.per_second | round' >>"$scratch/$depth-$acks"
        done
    done
    printf '| SET, P=%s |' "$depth"
    for acks in 0 auto; do
        printf ' %s |' "$(sort -n "$scratch/$depth-$acks" | sed -n "$(((rounds + 1) / 2))p")"
    done
    echo
done
