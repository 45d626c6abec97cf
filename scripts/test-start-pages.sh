#!/usr/bin/env bash
# Runs the commands of the pages in docs/start as they are written. CODIS_LOADTEST_BINARY names
# codis-loadtest, next to the other programs, so that nothing is built here.
#
# Every command of an `sh` block must succeed. In a `console` block, the lines after `$ ` must print
# the other lines. A comment `<!-- test: FUNCTION ARGUMENT... -->` before a block names a function
# of this script that runs it.
#
# Each page runs in its own network and process namespaces. So it can use its ports and addresses,
# reaches nothing else, and leaves no process behind.
# shellcheck disable=SC2317,SC2329 # most functions are called by name
set -euo pipefail

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# eventually COMMAND...: retries for up to 60 s, because programs start more slowly than we type.
eventually() {
    local end=$((SECONDS + 60))
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep 0.1
    done
}

# The runners of blocks. The last argument is the file with the block.

# shellcheck disable=SC1090 # the file is made from a page
here() { source "$1"; }

if_password() { [ -z "$password" ] || here "$1"; }

# For a command that keeps its terminal.
until_ready() {
    bash "$1" >terminal.log 2>&1 &
    eventually grep -q '^Press Ctrl-C' terminal.log || fail "this did not start: $(cat "$1")"
}

# on ADDRESS...: runs the block on each of these machines, in a folder of its own.
on() {
    local address
    for address in "${@:1:$#-1}"; do
        ip netns add "$address"
        ip link add "to$address" type veth peer name eth0 netns "$address"
        ip link set "to$address" master switch up
        ip -n "$address" address add "$address/16" dev eth0
        ip -n "$address" link set eth0 up
        ip -n "$address" link set lo up
        mkdir "$address"
        (cd "$address" && ip netns exec "$address" unshare --uts \
            bash -ec "hostname machine-${address//./-}; source '${!#}'")
    done
}

prints_the_same() {
    # redis-cli formats replies as on a terminal.
    sed -n 's/^\$ //p' "$1" | sed 's/^redis-cli /&--no-raw /' | bash >"$1.printed" 2>&1 || true
    grep -v '^\$ ' "$1" | diff - "$1.printed" >"$1.diff"
}
console() {
    eventually prints_the_same "$1" || fail "$(cat "$1")"$'\nprints something else:\n'"$(cat "$1.diff")"
}

# follow PAGE: writes each block to a file, and runs them in order.
follow() {
    awk -v folder="$PWD" '
        /^<!-- test: .* -->$/ { runner = substr($0, 12, length($0) - 15) }
        file && /^```$/ { file = runner = "" }
        file { print >file }
        /^```(sh|console)$/ {
            file = folder "/block-" NR
            print (/console/ ? "console" : runner ? runner : "here"), "\"" file "\""
        }' "$repository/docs/start/$1.md" >steps
    [ -s steps ] || fail "docs/start/$1.md has no commands"
    set +u # as in a terminal
    here ./steps
    set -u
}

# The pages, with what each expects of the reader's machine and what it promises.

page_try() {
    ln -s "$repository/Makefile" "$repository/scripts" .
    follow try
    codis-admin slots list | grep -qE '\b0-15\b' || fail "the slots have not moved"
}

# reply PORT COMMAND...
reply() { redis-cli ${password:+-a "$password" --no-auth-warning} -p "$@" 2>&1; }
answers() { [ "$(reply "$1" PING)" = PONG ]; }
has_replicated() { reply 6380 INFO replication | grep -q master_link_status:up; }

page_your_redis() {
    local password=${1:-} port
    for port in 6379 6380 6381; do
        redis-server --port $port --bind 127.0.0.1 --save "" --dbfilename $port.rdb \
            --repl-diskless-sync-delay 0 --requirepass "$password" --masterauth "$password" \
            >redis-$port.log &
        eventually answers $port || fail "Redis did not start"
    done
    reply 6380 REPLICAOF 127.0.0.1 6379 >/dev/null
    local keys=(key-{1..50})
    reply 6379 MSET key-{1..50}{,} >/dev/null
    eventually has_replicated || fail "the replica does not follow"
    cargo() { :; } # target/release has the programs that are tested

    follow your-redis

    [ "$(reply 6379 EXISTS "${keys[@]}")" = 50 ] || fail "keys are not back in the first server"
    ! ss -Hltn | awk '{ print $4 }' | grep -v '^127\.0\.0\.1:' || fail "open to the network"
    [ -z "$password" ] || env -u REDISCLI_AUTH redis-cli -p 19000 GET fruit | grep -q NOAUTH ||
        fail "the proxy serves clients without the password"
}

page_production() {
    mount -t tmpfs tmpfs /run # for the names of the machines
    ip link add switch type bridge
    ip address add 10.0.9.9/16 dev switch
    ip link set switch up
    follow production
}

if [ "${1:-}" = --inside ]; then
    repository=$2
    ip link set lo up
    "page_$3" "${@:4}"
    exit
fi

cd "$(dirname "$0")/.."
repository=$PWD
: "${CODIS_LOADTEST_BINARY:?names codis-loadtest}"
CODIS_LOADTEST_BINARY=$(realpath "$CODIS_LOADTEST_BINARY")
programs=$(dirname "$CODIS_LOADTEST_BINARY")
scripts/install.sh redis-server=redis-server redis-cli=redis-tools ip=iproute2
# Neither an outer make nor the caller's own cluster may affect the pages.
unset MAKEFLAGS MFLAGS MAKELEVEL REDISCLI_AUTH CODIS_META CODIS_AUTH CODIS_TLS_CA "${!CODIS_RUN_@}"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
isolated=(unshare --net --pid --fork --kill-child --mount-proc)
"${isolated[@]}" true 2>/dev/null || isolated+=(--map-root-user)

# check PAGE [ARGUMENT]
check() {
    local folder
    folder=$(mktemp -d "$scratch/XXXX")
    mkdir "$folder/target"
    ln -s "$programs" "$folder/target/debug"
    ln -s "$programs" "$folder/target/release"
    # Only the page on production expects installed programs.
    local path=$PATH
    [ "$1" != production ] || path=$programs:$PATH
    if ! (cd "$folder" && PATH=$path TMPDIR=$folder timeout --signal=KILL 300 "${isolated[@]}" \
        "$repository/scripts/test-start-pages.sh" --inside "$repository" "$@") \
        </dev/null >"$scratch/output" 2>&1; then
        find "$folder" -name '*.log' -not -path '*-data/*' -exec tail -v -n 10 {} + >&2
        cat "$scratch/output" >&2
        fail "the page $*"
    fi
    echo "ok: $*"
}
check try
check your_redis
check your_redis 'the password of your Redis'
check production
