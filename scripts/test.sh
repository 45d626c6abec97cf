#!/usr/bin/env bash
# `make test` and `make test-full`: test.sh small|full
#
#   T      runs only the tests with this text in their name, which includes their modules
#   PART   runs only these parts
#
# A part is one run of cargo-nextest. .config/nextest.toml says which tests it has.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    echo "error: $*" >&2
    exit 2
}

size=${1:-} pattern=${T:-}
case $size in
small) known=(main epoll redis-8.8 valkey-9.1) ;;
full) known=(main epoll redis-8.8 valkey-9.1 simulations instructions) ;;
*) usage "the size is either small or full" ;;
esac
parts=("${known[@]}")
[ -z "$pattern" ] || parts=(main)
[ -z "$pattern" ] || [ "$size" = small ] || parts+=(simulations)
[ -z "${PART:-}" ] || read -ra parts <<<"$PART"
for part in "${parts[@]}"; do
    [[ " ${known[*]} " == *" $part "* ]] || usage "there is no part '$part', only: ${known[*]}"
done
# Some tests run make.
unset T PART MAKEFLAGS MFLAGS MAKELEVEL

scripts/need-rust.sh
scripts/install.sh redis-server=redis-server redis-cli=redis-tools openssl=openssl ip=iproute2 \
    xz=xz-utils jq=jq python3=python3
[ "$size" = small ] || scripts/install.sh valgrind=valgrind
nextest=$(scripts/nextest.sh)
if [ -z "$pattern" ]; then
    # Tests have no terminal for sudo. If this fails, those that need the packages say so.
    packages=(node=nodejs npm=npm promtool=prometheus curl=curl
        /usr/lib/redis/modules/redisearch.so=redis-redisearch)
    [ -n "${CODIS_CHROMIUM:-}" ] || packages+=(chromium=chromium)
    scripts/install.sh "${packages[@]}" || true
fi
# Some tests have 10,000 connections. They report an error if this limit is too low.
ulimit -n "$(ulimit -Hn)" 2>/dev/null || true

# It would override the profiles, and cause a second build.
unset CARGO_INCREMENTAL
export CODIS_TEST_SIZE=$size
[ "$size" = full ] || export PROPTEST_CASES=${PROPTEST_CASES:-24}
# Simulations make the engine panic on purpose, and each backtrace would take long.
export RUST_BACKTRACE=0
# Starting each test through a second nextest costs more than most tests do.
export NEXTEST_DOUBLE_SPAWN=0

# Only the simulations and the instruction counts use this second build.
optimised=(--config profile.test.package.codis-dataplane.opt-level=2
    --config profile.test.package.codis-dataplane.codegen-units=1
    --config profile.test.package.codis-dataplane.incremental=false
    --config profile.test.package.codis-simulation.opt-level=2)
options=(--locked)
# A pattern need not match in every part. The report fails if it matches in none.
[ -z "$pattern" ] || options+=(--no-tests=pass -E "test(~$pattern)")
# The report decides whether a test may count as flaky.
[ "${CI:-}" != true ] || options+=(--retries 1)
results=$(mktemp -d) outputs=$(mktemp -d)
trap 'rm -rf "$results" "$outputs"' EXIT

# run PROFILE [PACKAGE CARGO_OPTION...]: runs the current part.
run() {
    local junit=target/nextest/$part/$1/junit.xml chosen code=0
    chosen=$(python3 -B scripts/runner/targets.py "$pattern" "${2:-}")
    [ -n "$chosen" ] || return 0
    rm -f "$junit"
    # Parts with the same profile may run at the same time.
    echo "store.dir = 'target/nextest/$part'" >"$outputs/$part.toml"
    # A background job ignores SIGINT, and the tests' processes would inherit that.
    # shellcheck disable=SC2086 # one word per option
    env --default-signal=INT "$nextest" nextest run --profile "$1" "${options[@]}" $chosen \
        --tool-config-file "parts:$outputs/$part.toml" "${@:3}" || code=$?
    # 100 means that tests have failed, or were interrupted.
    [ $code = 0 ] || [ $code = 100 ] || exit $code
    [ $code = 0 ] || touch "$results/$part.failed"
    cp "$junit" "$results/$part.xml"
}

# Runs the current part.
run_part() {
    echo "=== $part"
    case $part in
    main) run "${size/small/default}" ;;
    epoll) CODIS_TEST_IO=epoll run "$size-epoll" ;;
    simulations) run full-simulations codis-simulation "${optimised[@]}" ;;
    instructions)
        if bench/instructions.sh --tested; then end=passed; else end=failed; fi
        touch "$results/$part.$end"
        ;;
    *)
        if server=$(scripts/servers.sh path "$part" 2>/dev/null); then
            CODIS_TEST_SERVER=$server run "$size-release"
        else
            touch "$results/$part.missing"
        fi
        ;;
    esac
}

trap 'exit 130' INT
declare -A running
for part in "${parts[@]}"; do
    if [ "$size" = full ] || [ "$part" = main ] || [ ${#parts[@]} = 1 ]; then
        run_part
    else
        # These have a few tests that mostly wait, so they run at the same time.
        run_part >"$outputs/$part" 2>&1 &
        running[$part]=$!
    fi
done
for part in "${parts[@]}"; do
    [ -n "${running[$part]:-}" ] || continue
    wait "${running[$part]}" || touch "$results/$part.failed"
    cat "$outputs/$part"
done
echo "=== after $SECONDS s"
python3 -B scripts/runner/report.py "$size" "$results"
