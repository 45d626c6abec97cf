#!/usr/bin/env bash
# Tests docs/monitoring: the alerts fire when they should, and the programs export every metric that
# the alerts and the dashboard use. `make lint` checks the alerts' links. CODIS_LOADTEST_BINARY
# names codis-loadtest, next to the other programs.
set -euo pipefail
cd "$(dirname "$0")/.."

: "${CODIS_LOADTEST_BINARY:?names codis-loadtest}"
scripts/install.sh promtool=prometheus jq=jq curl=curl redis-server=redis-server

alerts=docs/monitoring/alerts.yml
dashboard=docs/monitoring/dashboard.json
scratch=$(mktemp -d)
cluster=
# shellcheck disable=SC2317,SC2329 # called by the trap
clean_up() {
    [ -z "$cluster" ] || { kill "$cluster" && wait "$cluster"; } 2>/dev/null || true
    rm -rf "$scratch"
}
trap clean_up EXIT
fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# The cluster starts while the rules are tested.
"$CODIS_LOADTEST_BINARY" cluster --replicas 1 --json >"$scratch/cluster" 2>"$scratch/log" &
cluster=$!

promtool check rules "$alerts"
promtool test rules docs/monitoring/alerts.test.yml
while read -r alert; do
    grep -q "alertname=\"$alert\"" docs/monitoring/alerts.test.yml ||
        fail "alerts.test.yml has no test of $alert"
done < <(sed -n 's/^ *- alert: //p' "$alerts")

# The dashboard's expressions, as rules that promtool can read.
jq '[.panels[].targets[]?.expr | gsub("\\$__rate_interval"; "1m") | gsub("\\$proxy"; ".*")]
    | to_entries
    | {groups: [{name: "dashboard", rules: map({record: "panel:\(.key)", expr: .value})}]}' \
    "$dashboard" >"$scratch/dashboard.yml"
promtool check rules "$scratch/dashboard.yml"

for ((tries = 0; tries < 300; tries++)); do
    [ -s "$scratch/cluster" ] && break
    kill -0 "$cluster" 2>/dev/null || break
    sleep 0.1
done
[ -s "$scratch/cluster" ] || fail "the cluster did not start: $(cat "$scratch/log")"
for address in $(jq -r '.proxies[].admin, .members[]' "$scratch/cluster"); do
    curl -sf --max-time 5 "http://$address/metrics" ||
        fail "http://$address/metrics does not answer"
done >"$scratch/pages"
awk '$1 == "#" && $2 == "TYPE" { print $3; if ($4 == "histogram") for (s in a) print $3 s }
    BEGIN { a["_bucket"]; a["_sum"]; a["_count"] }' "$scratch/pages" | sort -u >"$scratch/there"
grep -ohE '\bcodis_[a-z_]+' "$alerts" "$dashboard" | sort -u >"$scratch/named"
missing=$(comm -23 "$scratch/named" "$scratch/there")
[ -z "$missing" ] || fail "no /metrics page has $missing"
echo "$(wc -l <"$scratch/named") metrics are used, and all of them exist"
