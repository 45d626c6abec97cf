#!/usr/bin/env bash
# Records what the rules of the replicated state do at this commit, so that later commits are
# compared with it. Run it once for each release: record-logs.sh NAME
set -euo pipefail
cd "$(dirname "$0")/.."

kept=meta/state/tests/state/released/${1:?give the name of the release, such as its commit}.gz
if [ -e "$kept" ]; then
    echo "error: $kept exists, and the log of a release never changes" >&2
    exit 1
fi
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
export CODIS_TEST_SIZE=full
CODIS_RECORD_LOGS=$logs cargo test --locked -q -p codis-state --test state \
    -- --include-ignored --skip bounds::
# The random tests repeat each other, and their first seeds are enough.
for log in "$logs"/*; do
    case $log in
    */random::random_*) head -n 5000 "$log" ;;
    */random::*) ;;
    *) cat "$log" ;;
    esac
done | gzip -9n >"$kept"
