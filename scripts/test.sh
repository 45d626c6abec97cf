#!/usr/bin/env bash
# `make test` and `make test-full`: test.sh small|full
#
#   T      runs only the tests with this text in their name, which includes their modules
#   PART   runs only these parts
#   AGAIN  with 1, `full` repeats the tests that have passed on these sources
#
# A part is one run of cargo-nextest. .config/nextest.toml says which tests it has.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    echo "error: $*" >&2
    exit 2
}

size=${1:-} pattern=${T:-} again=${AGAIN:-} only_builds=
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
    [[ -z $pattern || $part != instructions ]] || usage "the part '$part' has no tests: remove T"
done
# Some tests run make.
unset T PART AGAIN MAKEFLAGS MFLAGS MAKELEVEL

scripts/need-rust.sh
scripts/install.sh redis-server=redis-server redis-cli=redis-tools openssl=openssl ip=iproute2 \
    xz=xz-utils jq=jq python3=python3
[ "$size" = small ] || scripts/install.sh valgrind=valgrind
nextest=$(scripts/nextest.sh)
if [ -z "$pattern" ]; then
    # Tests have no terminal for sudo. If this fails, those that need the packages say so.
    packages=(promtool=prometheus curl=curl faketime=faketime
        /usr/lib/redis/modules/redisearch.so=redis-redisearch /usr/sbin/nutcracker=nutcracker)
    [ -n "${CODIS_CHROMIUM:-}" ] || packages+=(chromium=chromium)
    scripts/install.sh "${packages[@]}" || true
    mapfile -t servers < <(scripts/servers.sh names)
    [ "$size" = small ] || servers+=(seaweedfs)
    # The report has one line for all tests that lack them.
    ! command -v micromamba >/dev/null || scripts/servers.sh install "${servers[@]}" || true
    # Within a test of an upgrade, this build would use up its time.
    if [[ $size:${parts[*]} == full:*main* ]]; then
        scripts/build-release.sh 0.6 >/dev/null || true
    fi
fi
# Some tests have 10,000 connections. They report an error if this limit is too low.
ulimit -n "$(ulimit -Hn)" 2>/dev/null || true

CARGO_PROFILE_DEV_INCREMENTAL=$(scripts/incremental.sh)
export CARGO_PROFILE_DEV_INCREMENTAL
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
options=()
# A pattern need not match in every part. The report fails if it matches in none.
[ -z "$pattern" ] || options+=(--no-tests=pass -E "test(~$pattern)")
# The report decides whether a test may count as flaky.
[ "${CI:-}" != true ] || options+=(--retries 1)
results=$(mktemp -d) outputs=$(mktemp -d)
trap 'rm -rf "$results" "$outputs"' EXIT

# Prints the folder for the reports of the current part, and removes those of other sources.
reports() { python3 -B scripts/runner/resume.py folder "target/nextest/$size/$part"; }

# run PROFILE [PACKAGE CARGO_OPTION...]: runs the current part.
run() {
    local targets chosen folder store remaining=() code=0
    targets=$(python3 -B scripts/runner/targets.py "$pattern" "${2:-}")
    [ -n "$targets" ] || return 0
    read -ra chosen <<<"--locked --profile $1 $targets ${*:3}"
    if [ -n "$only_builds" ]; then
        "$nextest" nextest run --no-run "${chosen[@]}"
        return
    fi
    [ "$size" = small ] || chosen+=(--run-ignored all)
    folder=$(reports)
    if [ -z "$pattern" ] && [ -n "$(ls "$folder")" ]; then
        "$nextest" nextest list --message-format json "${chosen[@]}" >"$outputs/$part.listed"
        python3 -B scripts/runner/resume.py remaining "$folder" "$results/$part.earlier" \
            <"$outputs/$part.listed" >"$outputs/$part.remaining"
        mapfile -t remaining <"$outputs/$part.remaining"
        [ ${#remaining[@]} -gt 0 ] || return 0
    fi
    store=$folder/$(date +%s%N)
    echo "store.dir = '$store'" >"$outputs/$part.toml"
    # A background job ignores SIGINT, and the tests' processes would inherit that.
    env --default-signal=INT "$nextest" nextest run "${chosen[@]}" "${options[@]}" \
        --tool-config-file "parts:$outputs/$part.toml" "${remaining[@]}" || code=$?
    # 100 means that tests have failed, or were interrupted.
    [ $code = 0 ] || [ $code = 100 ] || exit $code
    [ $code = 0 ] || touch "$results/$part.failed"
    cp "$store/$1/junit.xml" "$results/$part.xml"
}

count_instructions() {
    local folder
    folder=$(reports)
    if [ -e "$folder/passed" ]; then
        echo 1 >"$results/$part.earlier"
    elif bench/instructions.sh --tested; then
        touch "$folder/passed" "$results/$part.passed"
    else
        touch "$results/$part.failed"
    fi
}

# Runs the current part.
run_part() {
    echo "=== $part, after $SECONDS s"
    case $part in
    main) run "${size/small/default}" ;;
    epoll) CODIS_TEST_IO=epoll run "$size-epoll" ;;
    simulations) run full-simulations codis-simulation "${optimised[@]}" ;;
    instructions) count_instructions ;;
    *)
        if server=$(scripts/servers.sh path "$part" 2>/dev/null); then
            CODIS_TEST_SERVER=$server run "$size-release"
        else
            touch "$results/$part.missing"
        fi
        ;;
    esac
    # If a file has changed meanwhile, it is unknown which sources have passed.
    reports >/dev/null
}

if [ "$size" = small ] || [[ $again = 1 && -z $pattern ]]; then
    rm -rf "${parts[@]/#/target/nextest/$size/}"
fi
trap 'wait; reports >/dev/null; exit 130' INT
declare -A running
if [[ -z $pattern && ${parts[*]} == *main*simulations* ]]; then
    # Their time is virtual, so they can use what the other tests leave of the cores. They are built
    # first, because a starved build would keep cargo's lock for long.
    only_builds=1 run full
    only_builds=1 run full-simulations codis-simulation "${optimised[@]}"
    part=simulations
    {
        renice -n 19 -p $BASHPID >/dev/null
        run_part
    } >"$outputs/$part" 2>&1 &
    running[$part]=$!
fi
for part in "${parts[@]}"; do
    [ -z "${running[$part]:-}" ] || continue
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
