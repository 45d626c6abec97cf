#!/usr/bin/env bash
# Tests `make run`: it works, and however it ends, it leaves no process and no file behind.
# CODIS_LOADTEST_BINARY names codis-loadtest, next to the other programs, so that nothing is built
# here.
set -euo pipefail
set -m # each `make run` gets its own process group, as in a terminal
cd "$(dirname "$0")/.."

: "${CODIS_LOADTEST_BINARY:?names codis-loadtest}"
export CODIS_LOADTEST_BINARY
admin=$(dirname "$CODIS_LOADTEST_BINARY")/codis-admin
# The settings of an outer make must not affect the inner one.
unset MAKEFLAGS MFLAGS MAKELEVEL

scratch=$(mktemp -d)
mkdir "$scratch/tmp"
export TMPDIR="$scratch/tmp"
output="$scratch/output"
make_pid=
occupant=

# shellcheck disable=SC2317,SC2329 # called by the trap
clean_up() {
    [ -z "$make_pid" ] || kill -KILL -- "-$make_pid" 2>/dev/null || true
    [ -z "$occupant" ] || kill -KILL "$occupant" 2>/dev/null || true
    rm -rf "$scratch"
}
trap clean_up EXIT

fail() {
    printf 'FAILED: %s: %s\nmake run printed:\n' "$case" "$*" >&2
    cat "$output" >&2
    exit 1
}

listens() { (exec 9<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# eventually WHAT COMMAND...: polls for up to 60 s.
eventually() {
    local what=$1 tries
    shift
    for ((tries = 0; tries < 1200; tries++)); do
        if "$@"; then return 0; fi
        sleep 0.05
    done
    fail "this did not happen: $what"
}

read -ra ports <<<"${CODIS_TEST_PORTS:?names free ports; run make test T=make_run}"
# take_port VARIABLE
take_port() {
    export "$1=${ports[0]:?give more free ports}"
    ports=("${ports[@]:1}")
}

all_is_printed() { grep -q '^Press Ctrl-C to stop the cluster' "$output"; }
is_gone() { ! kill -0 "$1" 2>/dev/null || grep -q '^State:.*Z' "/proc/$1/status" 2>/dev/null; }
has_nothing() { [ -z "$(ls -A "$TMPDIR")" ]; }
is_silent() { ! listens "$1"; }

# Starts `make run` and parses its output.
start() {
    case=$1
    : >"$output"
    take_port CODIS_RUN_PORT
    take_port CODIS_RUN_ADMIN_PORT
    take_port CODIS_RUN_META_PORT
    [ -z "${2:-}" ] || CODIS_RUN_PORT=$2
    # Background processes of a shell ignore SIGINT, and their children inherit that.
    env --default-signal=INT make --no-print-directory run <&- >"$output" 2>&1 &
    make_pid=$!
    eventually "make run is ready" starts_or_ends
    all_is_printed || fail "it ended"
    proxy_port=$(sed -n 's/^proxy *127.0.0.1:\([0-9]*\) .*/\1/p' "$output")
    proxy_pid=$(sed -n 's/^proxy .*, process \([0-9]*\))/\1/p' "$output")
    mapfile -t redis_ports < <(sed -n 's/^ *server [0-9]* 127.0.0.1:\([0-9]*\) .*/\1/p' "$output")
    [ ${#redis_ports[@]} -eq 4 ] || fail "four servers should be named"
    "$admin" "--meta=127.0.0.1:$CODIS_RUN_META_PORT" status >"$scratch/status" 2>&1 ||
        fail "codis-admin status: $(cat "$scratch/status")"
    local key
    for key in a b c d e f; do
        [ "$(redis-cli -p "$proxy_port" SET "$key" "value $key")" = OK ] || fail "SET $key"
        [ "$(redis-cli -p "$proxy_port" GET "$key")" = "value $key" ] || fail "GET $key"
    done
}
starts_or_ends() { all_is_printed || is_gone "$make_pid"; }

# Checks that nothing is left, and that make failed, as an interrupted command does.
nothing_is_left() {
    eventually "make ends" is_gone "$make_pid"
    local code=0
    wait "$make_pid" 2>/dev/null || code=$?
    make_pid=
    [ "$code" -ne 0 ] || fail "it ended with 0"
    eventually "the proxy ends" is_gone "$proxy_pid"
    local port
    for port in "${redis_ports[@]}"; do
        eventually "the server on port $port ends" is_silent "$port"
    done
    eventually "the folder is removed" has_nothing
    echo "ok: $case"
}

# make's only child is the script, which is then replaced by the program.
script_pid() { tr -d ' ' <"/proc/$make_pid/task/$make_pid/children"; }

start "Ctrl-C ends all of it"
redis-benchmark -p "$proxy_port" -n 100 -c 5 -q -t ping,set,get,incr,lpush,mset >/dev/null ||
    fail "redis-benchmark"
kill -INT -- "-$make_pid"
nothing_is_left

[ "${CODIS_TEST_SIZE:-}" != small ] || exit 0

start "a TERM of make ends all of it"
kill -TERM "$make_pid"
nothing_is_left

start "a KILL of make ends all of it"
kill -KILL "$make_pid"
nothing_is_left

start "a KILL of the script ends all of it"
kill -KILL "$(script_pid)"
nothing_is_left

start "a master that dies has a replica take its place, and comes back"
redis-cli -p "${redis_ports[0]}" SHUTDOWN NOSAVE >/dev/null 2>&1 || true
# One key of each group.
writes() { [ "$(redis-cli -p "$proxy_port" MSET apple 1 red 2 2>&1)" = OK ]; }
eventually "clients can write again" writes
eventually "the server runs again" listens "${redis_ports[0]}"
grep -q "server 1 has died" "$output" || fail "the server is not named"
kill -TERM "$make_pid"
nothing_is_left

start "a proxy that dies is reported and ends all of it"
kill -KILL "$proxy_pid"
nothing_is_left
grep -q "error: proxy 1: it ended" "$output" || fail "the proxy is not named"

case="a port that is taken"
take_port CODIS_RUN_PORT
taken=$CODIS_RUN_PORT
redis-server --port "$taken" --save "" --bind 127.0.0.1 >/dev/null 2>&1 &
occupant=$!
eventually "the port is taken" listens "$taken"
start "a port that is taken is said and another one is used" "$taken"
grep -q "port $taken is taken" "$output" || fail "nothing is said"
[ "$proxy_port" -ne "$taken" ] || fail "the proxy claims the taken port"
kill -TERM "$make_pid"
nothing_is_left
