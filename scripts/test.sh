#!/usr/bin/env bash
# `make test`: all tests of the workspace, and those of the scripts. With --lint, also `make lint`.
#
# Tests with real servers mostly wait. So work that only needs the CPU runs beside them, at idle
# priority. Test programs are started without cargo, because they would wait for its builds.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ $# -gt 0 ] && [ "$*" != --lint ]; then
    echo "usage: scripts/test.sh [--lint]" >&2
    exit 2
fi
lint=${1:-}
scripts/install.sh redis-server=redis-server redis-cli=redis-tools openssl=openssl \
    valgrind=valgrind ip=iproute2 xz=xz-utils jq=jq
scripts/need-rust.sh
# Tests with 10,000 connections need as many file descriptors. They report an error if this limit is
# too low.
ulimit -n "$(ulimit -Hn)" 2>/dev/null || true
# Incremental compilation makes a first build longer, and needs many gigabytes.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# shellcheck source=scripts/steps.sh
source scripts/steps.sh

# Simulations need the proxy's engine optimised. All other tests are built faster without.
simulations=(--test engine --test moves --test hot_keys --test fuzz --test state
    --config profile.test.package.codis-proxy.opt-level=2)
others=()
for path in {proxy,proto,meta,common/*,meta/*,loadtest/*}/tests/*; do
    name=$(basename "$path" .rs)
    case " shared page ${simulations[*]} " in
    *" $name "*) ;;
    *) others+=(--test "$name") ;;
    esac
done

# The test programs, by FOLDER/TARGET: proxy/cluster, meta/raft/lib, meta/codis-admin.
declare -A programs

# Builds everything at once, not crate by crate: some tests run programs of other crates.
build() {
    local name program root
    root=$(dirname "$(cargo locate-project --workspace --message-format plain)")/
    # shellcheck disable=SC2016 # for the inner shell
    timed build bash -c '"$@" >"$0"' "$steps/built" cargo test --locked --workspace --no-run \
        --lib --bins "${others[@]}" --message-format json-render-diagnostics
    if has_failed; then finish; fi
    while read -r name program; do
        programs[$name]=$program
    done < <(jq -r --arg root "$root" 'select(.profile.test and .executable)
        | (if .target.kind == ["lib"] then "lib" else .target.name end) as $target
        | (.manifest_path | ltrimstr($root) | rtrimstr("/Cargo.toml")) as $folder
        | "\($folder)/\($target) \(.executable)"' "$steps/built")
}

# tests NAME [ARGUMENT...]: runs a test program in its crate's folder, as cargo does. `with` says
# how this run differs from the usual one, and `through` is the command that starts it.
with=
through=()
tests() {
    local run=(env -C "${1%/*}" "${programs[$1]:-$1}" "${@:2}")
    if [ $# -gt 1 ] && ! "${run[@]}" --list | grep ': test$' >/dev/null; then
        step "$1$with" sh -c 'echo "error: no test matches the filters in scripts/test.sh"; false'
    else
        step "$1$with" "${through[@]}" "${run[@]}"
    fi
}

priority=(chrt --idle 0)
"${priority[@]}" true 2>/dev/null || priority=(nice -n 19)
idle() { step "$1" "${priority[@]}" "${@:2}"; }

# Repeats the tests of failovers, moves, imports and backups on another release.
on_release() {
    local server with=" on $1" through=()
    if ! server=$(scripts/servers.sh path "$1" 2>/dev/null); then
        skip "failovers, moves and imports on $1; run scripts/servers.sh install"
        return
    fi
    # In a network of their own, they cannot take a port that a test beside them is about to use.
    if unshare --net true 2>/dev/null; then
        through=(unshare --net sh -c 'ip link set lo up && exec "$@"' sh)
    fi
    through+=(env "CODIS_TEST_SERVER=$server")
    tests meta/reconcile/lib --skip tests::simulation --skip tests::failover::
    tests proxy/cluster failovers:: promotion:: sentinels:: write_acks:: moves:: imports:: \
        backups:: --skip backups::stores::
    tests proxy/faults
    tests meta/import/lib
    tests meta/import/files
    tests meta/import/live
}

# The tests of the scripts install what they need, or say that they cannot. This only saves time.
packages=(node=nodejs npm=npm promtool=prometheus curl=curl)
[ -n "${CODIS_CHROMIUM:-}" ] || packages+=(chromium=chromium)
step "install packages" sh -c 'scripts/install.sh "$@" || true' sh "${packages[@]}" &
build
wait

# Simulations make the engine panic on purpose, and each backtrace would take long.
idle simulations env RUST_BACKTRACE=0 \
    cargo test --locked --workspace --no-fail-fast "${simulations[@]}" &
{
    [ -z "$lint" ] || idle lint scripts/lint.sh
    idle "doc tests" cargo test --locked --workspace --no-fail-fast --doc
    idle "instruction counts" bench/instructions.sh --tested
} &

# Some of these tests need a high rate of requests, so they run before the machine gets busy.
tests loadtest/tool/program &
checked=$!
tests proxy/integration
# Socket-related tests, repeated with epoll. `make soak` repeats all integration tests with it.
CODIS_TEST_IO=epoll with=" with epoll" tests proxy/integration sessions:: limits:: pubsub:: tls::
tests proxy/lib
wait "$checked"
unset 'programs[loadtest/tool/program]' 'programs[proxy/integration]' 'programs[proxy/lib]'

{
    on_release redis-8.8
    on_release valkey-9.1
} &
repeated=$!
for name in $(printf '%s\n' "${!programs[@]}" | sort); do
    tests "$name"
done
wait "$repeated"

export CODIS_LOADTEST_BINARY=${CARGO_TARGET_DIR:-target}/debug/codis-loadtest
for script in scripts/test-*.sh; do
    step "$script" "$script"
done
step "applications" scripts/clients.sh '' quick
finish
