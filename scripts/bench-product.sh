# shellcheck shell=bash disable=SC2034 # the benchmarks use these variables
# For benchmarks to source: starts a product with these options of `codis-loadtest cluster`, until
# the script ends. Defines $loadtest, $scratch, $proxy, `admin` and `fail`.

scripts/install.sh redis-server=redis-server jq=jq
loadtest=${CODIS_LOADTEST_BINARY:-}
if [ -z "$loadtest" ]; then
    cargo build --release --locked --workspace --bins
    loadtest=${CARGO_TARGET_DIR:-target}/release/codis-loadtest
fi

scratch=$(mktemp -d)
"$loadtest" cluster --redis-server "${SERVER:-redis-server}" --json "$@" \
    >"$scratch/cluster" 2>"$scratch/log" &
cluster=$!
trap '{ kill "$cluster" && wait "$cluster"; } 2>/dev/null || true; rm -rf "$scratch"' EXIT
fail() {
    echo "error: $*" >&2
    exit 1
}
until [ -s "$scratch/cluster" ]; do
    kill -0 "$cluster" 2>/dev/null || fail "the cluster did not start: $(cat "$scratch/log")"
    sleep 0.05
done
proxy=$(jq -r '.proxies[0].address' "$scratch/cluster")
member=$(jq -r '.members[0]' "$scratch/cluster")

# Runs codis-admin, and shows its output only if it fails.
admin() {
    local output
    output=$("$(dirname "$loadtest")/codis-admin" --meta "$member" "$@" 2>&1) || fail "$output"
}
