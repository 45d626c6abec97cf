#!/usr/bin/env bash
# Compares docs/reference/metrics.md with what a proxy and a member export. With
# CODIS_WRITE_METRICS=1, as in `make metrics`, it writes the page. CODIS_LOADTEST_BINARY names
# codis-loadtest, next to the other programs.
set -euo pipefail
cd "$(dirname "$0")/.."

: "${CODIS_LOADTEST_BINARY:?names codis-loadtest}"
scripts/install.sh jq=jq curl=curl redis-server=redis-server

page=docs/reference/metrics.md
scratch=$(mktemp -d)
"$CODIS_LOADTEST_BINARY" cluster --replicas 1 --json >"$scratch/cluster" 2>"$scratch/log" &
cluster=$!
trap '{ kill "$cluster" && wait "$cluster"; } 2>/dev/null || true; rm -rf "$scratch"' EXIT
fail() {
    echo "FAILED: $*" >&2
    exit 1
}

for ((tries = 0; tries < 600; tries++)); do
    [ -s "$scratch/cluster" ] && break
    kill -0 "$cluster" 2>/dev/null || break
    sleep 0.1
done
[ -s "$scratch/cluster" ] || fail "the cluster did not start: $(cat "$scratch/log")"

# section HEADING FILTER: the metrics at the address that this filter of jq selects.
section() {
    printf '\n## %s\n\n| Metric | Type | Meaning |\n|---|---|---|\n' "$1"
    curl -sf --max-time 5 "http://$(jq -r "$2" "$scratch/cluster")/metrics" | awk '
        /^# HELP / { help = substr($0, length($3) + 9) }
        /^# TYPE / { print "| `" $3 "` | " $4 " | " help " |" }' | LC_ALL=C sort -u
}
{
    cat <<'END'
# Metrics

`make metrics` generates this page from `/metrics`.
[Monitoring](../operating/monitoring.md) says what to watch.
END
    section Proxy '.proxies[0].admin'
    section Member '.members[0]'
} >"$scratch/page"

[ -z "${CODIS_WRITE_METRICS:-}" ] || cp "$scratch/page" "$page"
diff "$page" "$scratch/page" || fail "$page is stale: run \`make metrics\`"
