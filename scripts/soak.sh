#!/usr/bin/env bash
# `make soak`: the tests that take too long for `make test-full`, with new seeds.
#
# - The fault run: a metadata group with killed, frozen and disconnected members and full disks.
#   CODIS_FAULT_SECONDS sets the duration (10 minutes).
# - The simulations of the proxy, of migration and of failovers, with many more seeds. SEEDS sets
#   their number (a million), and SEED the first one.
#
# - Moves of 500,000 keys there and back under load, while a proxy is frozen for 10 s, killed or
#   disconnected; and moves of keys with a million elements.
# - `codis-loadtest check` with killed, frozen and disconnected processes, moves and promotions.
#   CODIS_CHECK_SECONDS sets the duration (10 minutes).
# - The same against proxies with a deliberate fault each, which it must find within a minute.
#
# - Random commands to the proxy and to one Redis, with the replies compared.
#   CODIS_DIFFERENTIAL_COMMANDS sets their number (a million).
# - The same with other servers behind the proxy. CODIS_TEST_SERVERS names their programs; without
#   it, this part is skipped.
# - The proxy's integration tests with epoll instead of io_uring.
# - Client libraries from their registries, see loadtest/clients/README.md.
# - The property tests. PROPTEST_CASES sets the number of cases (10,000).
# - Every button of the web page.
# - A proxy that is replaced under the load of 1,000 clients, none of which may get an error.
# - Servers, proxies, users and clients that come and go. CODIS_CHURN_SECONDS sets the duration (an
#   hour). Memory, sockets, metrics and the state must level off.
#
# SEED repeats an earlier run. By default it comes from the clock, so that each run is new.
#
# `scripts/soak.sh faults`, `simulation`, `moves`, `differential`, `epoll`, `servers`, `check`,
# `injection`, `clients`, `page`, `properties`, `upgrade` or `churn` runs a single part.
set -euo pipefail
cd "$(dirname "$0")/.."

export CODIS_TEST_SIZE=full
seed=${SEED:-$(date +%s%N)}
echo "SEED=$seed"

properties() {
    PROPTEST_RNG_SEED=$seed PROPTEST_CASES=${PROPTEST_CASES:-10000} \
        cargo test --locked --release --lib \
            -p codis-service -p codis-config -p codis-member -p codis-dataplane -p codis-proxy \
            -- --include-ignored
}

faults() {
    scripts/install.sh redis-server=redis-server ip=iproute2
    cargo build --locked --release --workspace --bins
    SEED=$seed CODIS_FAULT_SECONDS=${CODIS_FAULT_SECONDS:-600} \
        cargo test --locked --release -p codis-proxy --test faults -- --nocapture
}

simulation() {
    local -x SEEDS=${SEEDS:-1000000}
    local -x SEED=$seed
    echo "$SEEDS seeds, starting with $SEED"
    cargo test --locked --release -p codis-simulation -- --include-ignored --nocapture
    # Failovers have as many short histories. The long ones have thousands of steps each.
    cargo test --locked --release -p codis-reconcile --lib -- --nocapture in_many_short_histories
    SEEDS=$((SEEDS / 1000 + 1)) \
        cargo test --locked --release -p codis-reconcile --lib \
        -- --include-ignored --nocapture --skip in_many_short_histories \
        tests::failover:: tests::simulation::
}

moves() {
    scripts/install.sh redis-server=redis-server
    cargo build --locked --release --workspace --bins
    CODIS_MOVE_KEYS=${CODIS_MOVE_KEYS:-500000} CODIS_MOVE_FREEZE_SECONDS=10 \
        CODIS_MOVE_ELEMENTS=1000000 \
        cargo test --locked --release -p codis-proxy --test cluster \
        -- --include-ignored --nocapture --test-threads 1 moves::
}

differential() {
    scripts/install.sh redis-server=redis-server
    SEED=$seed CODIS_DIFFERENTIAL_COMMANDS=${CODIS_DIFFERENTIAL_COMMANDS:-1000000} \
        cargo test --locked --release -p codis-proxy --test differential -- --nocapture
}

epoll() {
    scripts/install.sh redis-server=redis-server
    CODIS_TEST_IO=epoll cargo test --locked --workspace --test integration -- --include-ignored
}

servers() {
    local server
    for server in ${CODIS_TEST_SERVERS:-}; do
        echo "== $("$server" --version)"
        CODIS_TEST_SERVER=$server differential
    done
}

check() {
    scripts/install.sh redis-server=redis-server
    cargo build --locked --release --workspace --bins
    SEED=$seed CODIS_CHECK_SECONDS=${CODIS_CHECK_SECONDS:-600} \
        cargo test --locked --release -p codis-loadtest --test program \
        -- --nocapture nothing_is_lost
}

injection() {
    scripts/install.sh redis-server=redis-server
    cargo build --locked --release --workspace --bins
    # In a separate directory, so that no other run uses this faulty proxy.
    local folder=${CARGO_TARGET_DIR:-target}/injection
    cargo build --locked --release -p codis-proxy --features fault-injection --bin codis-proxy \
        --target-dir "$folder"
    CODIS_FAULTY_PROXY=$(realpath "$folder/release/codis-proxy") \
        cargo test --locked --release -p codis-loadtest \
        --test program -- --nocapture --ignored --test-threads 1 fault_injection::
}

page() {
    cargo build --locked --workspace --bins
    CODIS_PAGE_ALL=yes CODIS_LOADTEST_BINARY=${CARGO_TARGET_DIR:-target}/debug/codis-loadtest \
        scripts/test-page.sh
}

upgrade() {
    scripts/install.sh redis-server=redis-server python3=python3
    python3 -c 'import venv, ensurepip' 2>/dev/null ||
        scripts/install.sh python3-venv-is-missing=python3-venv
    local target=${CARGO_TARGET_DIR:-target}
    cargo build --locked --release -p codis-proxy
    [ -d "$target/python" ] || python3 -m venv "$target/python"
    "$target/python/bin/pip" install --quiet --disable-pip-version-check redis
    "$target/python/bin/python" loadtest/clients/python/upgrade.py "$target/release/codis-proxy"
}

churn() {
    scripts/install.sh redis-server=redis-server
    cargo build --locked --workspace --bins
    CODIS_CHURN_SECONDS=${CODIS_CHURN_SECONDS:-3600} \
        cargo test --locked --workspace --test cluster -- --nocapture churn::
}

case ${1:-all} in
faults) faults ;;
properties) properties ;;
simulation) simulation ;;
moves) moves ;;
differential) differential ;;
epoll) epoll ;;
servers) servers ;;
check) check ;;
injection) injection ;;
clients)
    scripts/clients.sh
    scripts/clients-faults.sh
    ;;
page) page ;;
upgrade) upgrade ;;
churn) churn ;;
all)
    # Each part is a separate process: in `a && b`, bash ignores `set -e` within the function `a`.
    for part in faults simulation moves differential epoll servers check injection clients page \
        properties upgrade churn; do
        SEED=$seed scripts/soak.sh "$part"
    done
    ;;
*)
    echo "usage: scripts/soak.sh [PART]; the parts are faults, simulation, moves, differential," \
        "epoll, servers, check, injection, clients, page, properties, upgrade and churn" >&2
    exit 2
    ;;
esac
