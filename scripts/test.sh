#!/usr/bin/env bash
# `make test`: all tests of the workspace, and the test of `make run`.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/install.sh redis-server=redis-server redis-cli=redis-tools valgrind=valgrind ip=iproute2 \
    xz=xz-utils
scripts/need-rust.sh
# Tests with 10,000 connections need as many file descriptors. They report an error if this limit is
# too low.
ulimit -n "$(ulimit -Hn)" 2>/dev/null || true

# Two kinds of tests run in parallel with all others. Simulations have their own clock, so they run
# at low priority. The load generator's test checks a cluster under faults for a minute, at a
# moderate rate.
#
# Simulations need the proxy's engine optimised. All other tests wait more than they compute, and
# are built faster without.
simulations=(--test engine --test moves --test hot_keys --test fuzz --test state
    --config profile.test.package.codis-proxy.opt-level=2)
others=()
for path in */tests/*; do
    name=$(basename "$path" .rs)
    case " program shared page ${simulations[*]} " in
    *" $name "*) ;;
    *) others+=(--test "$name") ;;
    esac
done

# Build everything at once, not crate by crate: some tests run programs of other crates.
cargo test --locked --workspace --no-run --lib --bins "${others[@]}" --test program
cargo test --locked --workspace --no-run "${simulations[@]}"

logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
run=(env --default-signal=INT cargo test --locked --workspace --no-fail-fast)
nice -n 19 "${run[@]}" "${simulations[@]}" >"$logs/simulations" 2>&1 &
simulated=$!
"${run[@]}" --test program >"$logs/program" 2>&1 &
checked=$!
failed=
"${run[@]}" --lib --bins "${others[@]}" || failed=yes
# Socket-related tests, repeated with epoll. `make soak` repeats all integration tests with it.
CODIS_TEST_IO=epoll "${run[@]}" --test integration -- sessions:: limits:: pubsub:: tls:: ||
    failed=yes
"${run[@]}" --doc || failed=yes
wait "$checked" || failed=yes
wait "$simulated" || failed=yes
cat "$logs"/*
[ -z "$failed" ] || exit 1

built=${CARGO_TARGET_DIR:-target}/debug
export CODIS_LOADTEST_BINARY=$built/codis-loadtest
scripts/test-need-rust.sh
scripts/test-soak.sh
scripts/test-run.sh
scripts/test-start-pages.sh
scripts/test-page.sh
scripts/clients.sh '' quick
scripts/test-monitoring.sh
scripts/test-metrics-page.sh
bench/instructions.sh --tested
