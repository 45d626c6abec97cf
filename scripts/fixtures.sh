#!/usr/bin/env bash
# `make fixtures RELEASE=0.4`: runs the programs of a release, and keeps what they stored in
# proxy/tests/stored/fixtures/COMMIT. The test `stored` opens these files with today's programs.
#
#   scripts/fixtures.sh RELEASE [SCENARIO...]
#
# CODIS_BIN_DIR=FOLDER uses the programs in that folder instead of building the commit.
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

[ -n "${1:-}" ] || fail "name a release: make fixtures RELEASE=0.4"
release=$(scripts/release-commit.sh "$1")
shift
scripts/install.sh redis-server=redis-server redis-cli=redis-tools jq=jq curl=curl xz=xz-utils
out=$PWD/proxy/tests/stored/fixtures/$release

bin=${CODIS_BIN_DIR:-$(scripts/build-release.sh "$release")}
bin=$(realpath "$bin")

# The position in this list is part of a fixture's address, so new scenarios go to its end.
scenarios=(stopped killed snapshot move move_barrier promotion promotion_barrier sync)
# The first release had neither placement rules nor imports.
[ "$release" = cae2d55 ] || scenarios+=(placement placement_barrier import)
[[ $release =~ ^(cae2d55|91a07b94|ce7263c9)$ ]] || scenarios+=(backups spare failover)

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
start() { setpriv --pdeathsig KILL -- "$@" >>../log 2>&1 & }

# stop SIGNAL ID...
stop() {
    kill "-$1" "${@:2}"
    wait "${@:2}" 2>/dev/null || true
}

start_server() {
    mkdir -p "servers/$1"
    printf '%s\n' "bind $host" "port $1" "dir servers/$1" 'save ""' "requirepass $CODIS_AUTH" \
        "masterauth $CODIS_AUTH" "replica-announce-ip $host" 'repl-diskless-sync-delay 0' \
        'repl-ping-replica-period 30' >"servers/$1/redis.conf"
    # It gets no file, which the leader would have it rewrite with the paths of this machine.
    # shellcheck disable=SC2016 # the inner shell's own $1
    start sh -c 'exec redis-server - <"$1"' sh "servers/$1/redis.conf"
    await answers "$1"
}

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
        at "$port" --no-raw <<<"$commands" >../replies
        if grep -m1 '^(error)' ../replies; then fail "port $port refused a write"; fi
    done
}

# The tag `big` is in slot 585. Its string and its list exceed the settings' limits for one piece.
keys() {
    local i
    for i in {1..200}; do echo "SET key:$i value:$i"; done
    for i in {1..10}; do
        echo "HSET hash:$i a $i b two"
        echo "RPUSH list:$i a b $i"
        echo "SADD set:$i a b $i"
        echo "ZADD zset:$i 1 a 2.5 $i"
        echo "XADD stream:$i 1-$i field $i"
        echo "SET {big}small:$i $i"
        # Since the second release, a new product has a placement rule for these keys.
        echo "SET rq:job:$i $i"
        echo "SET expiring:$i $i PXAT 9000000000000"
    done
    echo "SETRANGE {big}string 200000 end"
    echo "RPUSH {big}list $(echo {1..300})"
    echo "SELECT 3"
    for i in {1..50}; do echo "SET key:$i other:$i"; done
    echo "SETRANGE {big}string 100000 other"
}

# What every fixture has behind it: changed settings, finished moves in both directions, a promotion
# and a removed proxy. Group 1 ends with the master 7402 and the replica 7401, group 2 with 7403.
past() {
    local port token
    for port in $reference 7401 7402 7403; do start_server "$port"; done
    await admin group create --gid 1
    admin group create --gid 2
    admin group add --gid 1 --addr "$host:7401"
    admin group add --gid 1 --addr "$host:7402" --datacenter east
    admin group add --gid 2 --addr "$host:7403"
    admin group sync --addr "$host:7402" --confirm
    admin slots assign --beg 0 --end 1023 --gid 1
    admin config set barrier_deadline=10s migration_big_bytes=64kb migration_big_elements=100 \
        sentinel_quorum=3
    start_proxy removed 7412
    token=$(admin --json proxy list | jq -r '.proxies[0].model.token')
    stop KILL "$proxy"
    admin proxy remove --token "$token" --force --confirm
    rm -r removed removed.toml
    start_proxy proxy $proxy_port
    keys | write_to $proxy_port
    admin slots migrate --beg 0 --end 299 --gid 2 --wait
    admin slots migrate --beg 200 --end 299 --gid 1 --wait
    admin group promote --gid 1 --addr "$host:7402"
    await info_has 7401 master_link_status:up
    admin group replica-reads --gid 1 --addr "$host:7401" --enabled true
    printf '%s\n' 'SET key:1 changed' 'DEL key:2 key:3 key:4' | write_to $proxy_port
    await status_has '[.slots.slots[].leftovers_at // [] | length] | add == 0'
}

# Each scenario leads to the moment at which the programs end. It sets `moment` to a condition on
# the status that holds then.

scenario_stopped() { signal=TERM; }

scenario_killed() { :; }

# A member that joins gets a snapshot in place of the log. It replaces the founder.
scenario_snapshot() {
    local founder=$member
    start_member meta 7420 "members = [\"1@$host:7421\", \"2@$host:7420\"]"
    await admin meta add --id 2 --addr "$host:7420"
    await admin meta transfer --to 2
    member_port=7420
    admin meta remove --id 1 --confirm
    kill -KILL "$founder" 2>/dev/null || true
    wait "$founder" 2>/dev/null || true
    rm -r founder founder.toml
    compgen -G 'meta/image-*' || fail "the member has no snapshot"
    admin slots migrate --beg 1000 --end 1023 --gid 2 --wait
    await status_has '[.slots.slots[].leftovers_at // [] | length] | add == 0'
}

slow_down() { admin config set migration_interval=1s migration_async_numkeys=5; }
keys_at() { at "$1" EVAL "return #redis.call('KEYS', '[^_]*')" 0; }
has_more_keys() { [ "$(keys_at "$1")" -gt "$2" ]; }

scenario_move() {
    local before i
    before=$(keys_at 7403)
    slow_down
    admin slots migrate --beg 400 --end 799 --gid 2
    await has_more_keys 7403 "$before"
    {
        for i in {10..19}; do printf '%s\n' "SET key:$i meanwhile" "DEL key:1$i"; done
        echo "SET {big}small:1 meanwhile"
        echo "SELECT 3"
        for i in {10..19}; do echo "SET key:$i meanwhile"; done
    } | write_to $proxy_port
    moment='any(.slots.slots[].action; .migrating or .copying)'
    [ "$(at 7402 EXISTS '{big}string')" = 1 ] || fail "the large key has moved already"
}

# A frozen proxy holds a barrier open for half of `barrier_deadline`.
freeze_proxy() {
    report_proxy
    kill -STOP "$proxy"
}

scenario_move_barrier() {
    freeze_proxy
    admin slots migrate --beg 400 --end 799 --gid 2
    moment='any(.slots.slots[].action; .preparing)'
}

promote() {
    start "$bin/codis-admin" --meta="$host:$member_port" group promote --gid 1 --addr "$host:7401"
}

# The replica has the master's last write, but refuses to stop following.
scenario_promotion() {
    at 7401 ACL SETUSER default -replicaof -slaveof
    promote
    moment='.groups.groups[0].promotion.prepared'
}

scenario_promotion_barrier() {
    freeze_proxy
    promote
    moment='.groups.groups[0].promotion.preparing'
}

scenario_sync() {
    start_server 7404
    at 7403 CONFIG SET repl-diskless-sync-delay 60
    admin group add --gid 2 --addr "$host:7404"
    admin group sync --addr "$host:7404" --detach --confirm
    await info_has 7404 role:slave
    moment='.groups.groups[1].servers[1].sync.running'
}

place() { admin placement add --keys 'key:*' --tag big --detach; }
placement_has() { admin --json placement list | jq -e "$1"; }

scenario_placement() {
    local before
    admin placement add --keys 'hash:*' --tag hashes
    await placement_has '[.. | .leftovers_at? // empty | length] | add == 0'
    before=$(keys_at 7402)
    slow_down
    place
    await has_more_keys 7402 "$before"
    placement_moment='any(..; .copying?)'
}

scenario_placement_barrier() {
    freeze_proxy
    place
    placement_moment='any(..; .preparing?)'
}

scenario_import() {
    local import i
    start_server $source_port
    for i in {1..20}; do echo "SET imported:$i $i"; done | write_to $source_port
    start "$bin/codis-admin" import --from "redis://:$CODIS_AUTH@$host:$source_port" \
        --to "redis://:$CODIS_AUTH@$host:$proxy_port" --state import.state
    import=$!
    await jq -e '.positions | length == 1' import.state
    echo "SET imported:later 1" | write_to $source_port
    await import_has_all
    stop KILL "$import"
}

import_has_all() {
    info_has $source_port "master_repl_offset:$(jq '.positions[].offset' import.state)\b"
}

backups_have() { admin --json backup status | jq -e "$1"; }

# Waits until the continuous backup has all writes so far, and prints its newest moment.
backed_up() {
    local now
    now=$(date +%s%3N)
    await backups_have ".stored.last_scheduled.url == \"$stores/continuous\" and .lag_ms"
    await has_moment_after "$now"
    newest_moment
}
newest_moment() { admin --json backup list --from "$stores/continuous" | jq -r '.backups[-1].ranges[-1].to'; }
has_moment_after() { [ "$(date -d "$(newest_moment)" +%s%3N)" -gt "$1" ]; }

# The continuous backup spans a move and a promotion, and still runs at the end.
scenario_backups() {
    admin backup schedule --to "$stores/scheduled"
    await backups_have .stored.last_scheduled
    admin backup schedule --to "$stores/continuous" --every 3650d --keep 3650d --continuous
    backed_up >expected/moment-before-writes
    printf '%s\n' 'SET key:1 later' 'DEL key:5' 'RPUSH list:1 later' | write_to $proxy_port
    admin slots migrate --beg 500 --end 599 --gid 2 --wait
    admin group promote --gid 1 --addr "$host:7401"
    await info_has 7402 master_link_status:up
    printf '%s\n' 'SELECT 3' 'APPEND {big}string later' | write_to $proxy_port
    await status_has '[.slots.slots[].leftovers_at // [] | length] | add == 0'
    admin backup create --to "$stores/single" --wait
    backed_up
}

scenario_spare() {
    start_server 7404
    admin spare add --addr "$host:7404"
    admin config servers set latency-monitor-threshold=77
}

# The old master has come back, and follows the new one.
scenario_failover() {
    # The leader needs a moment to see that the replica keeps up.
    sleep 3
    kill -KILL "$(info_has 7402 process_id | tr -dc 0-9)"
    await status_has ".groups.groups[0].servers[0].addr == \"$host:7401\""
    start_server 7402
    await info_has 7402 master_link_status:up
    await status_has 'all(.groups.groups[].servers[]; .deposed == null and .sync == null)'
}

report_proxy() {
    curl -fsS --noproxy '*' "http://$host:$((proxy_port + 1))/proxy/slots" |
        jq -c 'map(del(.id))' >expected/proxy-slots.json
    info_has $proxy_port topology_epoch: | tr -dc 0-9 >expected/proxy-epoch
}

# Records what the release reports, ends its programs, and saves the servers.
finish() {
    local port master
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
    admin --json status | jq -c 'del(.cluster, .members.group)' >expected/status.json
    stop "$signal" "$proxy" "$member"
    jq -e "$moment" expected/status.json || fail "the moment has passed: $moment"
    [ -z "$placement_moment" ] || jq -e "$placement_moment" expected/placement.json ||
        fail "the moment has passed: $placement_moment"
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
    if [ "$1" = snapshot ]; then
        member_port=7421
        start_member founder 7421
    else
        start_member meta 7420
    fi
    past
    "scenario_$1"
    finish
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
