#!/usr/bin/env bash
# `make fixtures RELEASE=0.6`: runs the programs of a release, and keeps what they stored in
# proxy/tests/stored/fixtures/COMMIT. The test `stored` opens these files with today's programs.
#
#   scripts/fixtures.sh RELEASE [SCENARIO...]
#
# CODIS_BIN_DIR=FOLDER uses the programs in that folder instead of building the commit.
# The scenarios are in fixtures-scenarios.sh.
#
# A fixture is an archive of:
#
#   host                    the loopback address of all its programs; no other fixture has it
#   meta.toml, meta/        the member's configuration and data_dir
#   proxy.toml, proxy/      the same of the proxy
#   backup                  a backup of the state
#   servers/PORT/           redis.conf and dump.rdb of each server
#   import.state            the progress of an import, in the scenario `import`
#   single/, scheduled/, continuous/   stores of backups of the data, in the scenario `backups`
#   export.toml, default-*.toml        `export` and `--default-config`, in the scenario `settings`
#   standby/                the second site in the scenario `standby`, laid out like the first
#   expected/               what the release reported last
#
# The server 7400 is not part of the product. It gets the same writes as the proxy, so it has the
# keys that clients must find.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
    echo "error: $*" >&2
    exit 1
}

[ -n "${1:-}" ] || fail "name a release: make fixtures RELEASE=0.6"
release=$(scripts/release-commit.sh "$1")
shift
scripts/install.sh redis-server=redis-server redis-cli=redis-tools jq=jq curl=curl xz=xz-utils
out=$PWD/proxy/tests/stored/fixtures/$release

bin=${CODIS_BIN_DIR:-$(scripts/build-release.sh "$release")}
bin=$(realpath "$bin")

# shellcheck source=scripts/fixtures-scenarios.sh
. scripts/fixtures-scenarios.sh

export CODIS_AUTH=fixture REDISCLI_AUTH=fixture
reference=7400 proxy_port=7410 member_port=7420 source_port=7409
# The folder in which a program runs, so that the stored URLs hold wherever a fixture is unpacked.
stores=file:///proc/self/cwd

admin() { "$bin/codis-admin" --meta="$host:$member_port" "$@"; }
at() { redis-cli -h "$host" -p "$@"; }
answers() { [ "$(at "$1" PING 2>&1)" = PONG ]; }
status_has() { admin --json status | jq -e "$1"; }
info_has() { at "$1" INFO | grep "^$2"; }

# await COMMAND...: repeats the command until it succeeds.
await() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "this did not succeed within a minute: $*"
        sleep 0.05
    done
}

# start COMMAND...: runs it in the background until the scenario ends. Its id is in $!.
start() { setpriv --pdeathsig KILL -- "$@" >>"$work/log" 2>&1 & }

# stop SIGNAL ID...
stop() {
    kill "-$1" "${@:2}"
    wait "${@:2}" 2>/dev/null || true
}

# start_server PORT [LINE...]
start_server() {
    mkdir -p "servers/$1"
    printf '%s\n' "bind $host" "port $1" "dir servers/$1" 'save ""' "requirepass $CODIS_AUTH" \
        "masterauth $CODIS_AUTH" "replica-announce-ip $host" 'repl-diskless-sync-delay 0' \
        'repl-ping-replica-period 30' "${@:2}" >"servers/$1/redis.conf"
    # It gets no file, which the leader would have it rewrite with the paths of this machine.
    # shellcheck disable=SC2016 # the inner shell's own $1
    start sh -c 'exec redis-server - <"$1"' sh "servers/$1/redis.conf"
    await answers "$1"
}

kill_server() { stop KILL "$(info_has "$1" process_id | tr -dc 0-9)"; }

# start_member NAME PORT [LINE]
start_member() {
    printf '%s\n' 'product_name = "fixture"' "product_auth = \"$CODIS_AUTH\"" \
        "admin_addr = \"$host:$2\"" "data_dir = \"$1\"" "${3:-}" >"$1.toml"
    start "$bin/codis-meta" --ncpu=1 -c "$1.toml"
    member=$!
}

# start_proxy NAME PORT
start_proxy() {
    printf '%s\n' 'product_name = "fixture"' "product_auth = \"$CODIS_AUTH\"" \
        "session_auth = \"$CODIS_AUTH\"" "proxy_addr = \"$host:$2\"" \
        "admin_addr = \"$host:$(($2 + 1))\"" "data_dir = \"$1\"" \
        "meta_addr = [\"$host:7420\", \"$host:7421\"]" >"$1.toml"
    start "$bin/codis-proxy" --ncpu=1 -c "$1.toml"
    proxy=$!
    await answers "$2"
}

# write_to PORT...: sends the commands of the standard input to the reference and to these ports.
write_to() {
    local commands port
    commands=$(cat)
    for port in $reference "$@"; do
        at "$port" --no-raw <<<"$commands" >"$work/replies"
        if grep -m1 '^(error)' "$work/replies"; then fail "port $port refused a write"; fi
    done
}

report_proxy() {
    curl -fsS --noproxy '*' "http://$host:$((proxy_port + 1))/proxy/slots" |
        jq -c 'map(del(.id))' >expected/proxy-slots.json
    info_has $proxy_port topology_epoch: | tr -dc 0-9 >expected/proxy-epoch
}

# Records what the release reports, and ends the member and the proxy.
finish() {
    await status_has "$moment"
    [ -z "$placement_moment" ] || await placement_has "$placement_moment"
    admin --json config get | jq '.settings | map({name, value, default})' >expected/settings.json
    admin --json config get | jq '.servers' >expected/server-settings.json
    admin meta backup backup
    if [ ! -e expected/proxy-epoch ]; then
        await status_has '.epoch == .proxies.proxies[0].model.acked_epoch'
        report_proxy
    fi
    [ "$release" = cae2d55 ] || admin --json placement list >expected/placement.json
    if is_from_0_5; then
        admin --json user list >expected/users.json
        admin --json loss list >expected/losses.json
        admin --json risk list >expected/risks.json
    fi
    admin --json status | jq -c 'del(.cluster, .members.group)' >expected/status.json
    stop "$signal" "$proxy" "$member"
    jq -e "$moment" expected/status.json || fail "the moment has passed: $moment"
    [ -z "$placement_moment" ] || jq -e "$placement_moment" expected/placement.json ||
        fail "the moment has passed: $placement_moment"
}

save_servers() {
    local port master
    for port in servers/*; do
        port=${port#*/}
        at "$port" SAVE
        master=$(at "$port" CONFIG GET replicaof | tail -n 1)
        [ -z "$master" ] || echo "replicaof $master" >>"servers/$port/redis.conf"
    done
}

# make_fixture SCENARIO NUMBER
make_fixture() {
    local sum signal=KILL moment=true placement_moment=
    sum=$(cksum <<<"$release" | cut -d' ' -f1)
    host=127.$((sum % 200 + 20)).$((sum / 200 % 256)).$2
    mkdir expected
    echo "$host" >host
    if [[ $1 =~ ^(snapshot|settings)$ ]]; then
        member_port=7421
        start_member founder 7421
    else
        start_member meta 7420
    fi
    past
    "scenario_$1"
    finish
    save_servers
    tar --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -c . | xz -9e >../archive
}

mkdir -p "$out"
for wanted in "$@"; do
    [[ " ${scenarios[*]} " == *" $wanted "* ]] || fail "the scenarios are: ${scenarios[*]}"
done
for number in "${!scenarios[@]}"; do
    scenario=${scenarios[number]}
    [ $# = 0 ] || [[ " $* " == *" $scenario "* ]] || continue
    work=$(mktemp -d)
    mkdir "$work/fixture"
    # In the background, because a subshell in a condition would ignore `set -e`.
    (
        cd "$work/fixture"
        make_fixture "$scenario" $((number + 1))
    ) >"$work/output" 2>&1 &
    if ! wait $!; then
        tail -n 5 "$work/output" >&2
        fail "the scenario $scenario failed: its files and logs are in $work"
    fi
    mv "$work/archive" "$out/$scenario.tar.xz"
    rm -r "$work"
    echo "made $release/$scenario.tar.xz, $(wc -c <"$out/$scenario.tar.xz") bytes"
done
