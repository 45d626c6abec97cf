#!/usr/bin/env bash
# `make run`: two Redis masters with a replica each, and a proxy with an embedded member of the
# metadata group, until Ctrl-C.
#
# `codis-loadtest cluster` replaces this script and does all the work. However it ends, it stops
# every process and removes its files. CODIS_LOADTEST_BINARY names an existing build, next to the
# other programs.
set -euo pipefail
cd "$(dirname "$0")/.."
exec </dev/null # stdin may be closed, and nothing here reads it

scripts/install.sh redis-server=redis-server redis-cli=redis-tools

program=${CODIS_LOADTEST_BINARY:-}
if [ -z "$program" ]; then
    scripts/need-rust.sh
    # By default only the data plane is optimised; PROFILE=release optimises the rest too.
    profile=${PROFILE:-dev}
    echo "building (this takes some minutes the first time)"
    # This cluster has no TLS, so its libraries need no optimising.
    CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false setpriv --pdeathsig TERM -- \
        cargo build --profile "$profile" --locked --no-default-features \
        --config=profile.dev.package.{ring,rustls}.opt-level=0 \
        --bin codis-proxy --bin codis-admin --bin codis-loadtest
    program=${CARGO_TARGET_DIR:-target}/${profile/#dev/debug}/codis-loadtest
fi

# One shard per core, but at most two: they are enough for a demonstration.
shards=$(nproc)
exec "$program" cluster --members 0 --replicas 1 --shards $((shards < 2 ? shards : 2)) \
    --proxy-port "${CODIS_RUN_PORT:-19000}" --admin-port "${CODIS_RUN_ADMIN_PORT:-11080}" \
    --member-port "${CODIS_RUN_META_PORT:-18080}"
