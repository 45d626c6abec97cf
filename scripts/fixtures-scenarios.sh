# shellcheck shell=bash disable=SC2034,SC2154 # it shares its variables with fixtures.sh
# For fixtures.sh to source: what happens to a product before its files become a fixture.

is_from_0_5() { ! [[ $release =~ ^(cae2d55|91a07b94|ce7263c9|bba2b1ec)$ ]]; }

# The position in this list is part of a fixture's address, so new scenarios go to its end.
scenarios=(stopped killed snapshot move move_barrier promotion promotion_barrier sync)
# The first release had neither placement rules nor imports.
[ "$release" = cae2d55 ] || scenarios+=(placement placement_barrier import)
[[ $release =~ ^(cae2d55|91a07b94|ce7263c9)$ ]] || scenarios+=(backups spare failover)
if is_from_0_5; then scenarios+=(users losses functions standby); fi
# It uses settings that only release 0.6 has.
[ "$release" != 3699fdf7 ] || scenarios+=(settings)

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
    start_proxy proxy "$proxy_port"
    keys | write_to "$proxy_port"
    admin slots migrate --beg 0 --end 299 --gid 2 --wait
    admin slots migrate --beg 200 --end 299 --gid 1 --wait
    admin group promote --gid 1 --addr "$host:7402"
    await info_has 7401 master_link_status:up
    admin group replica-reads --gid 1 --addr "$host:7401" --enabled true
    printf '%s\n' 'SET key:1 changed' 'DEL key:2 key:3 key:4' | write_to "$proxy_port"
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
    } | write_to "$proxy_port"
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
    start_server "$source_port"
    for i in {1..20}; do echo "SET imported:$i $i"; done | write_to "$source_port"
    start "$bin/codis-admin" import --from "redis://:$CODIS_AUTH@$host:$source_port" \
        --to "redis://:$CODIS_AUTH@$host:$proxy_port" --state import.state
    import=$!
    await jq -e '.positions | length == 1' import.state
    echo "SET imported:later 1" | write_to "$source_port"
    await import_has_all
    stop KILL "$import"
}

import_has_all() {
    info_has "$source_port" "master_repl_offset:$(jq '.positions[].offset' import.state)\b"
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
    if is_from_0_5; then
        scenario_users
        scenario_functions
    fi
    admin backup schedule --to "$stores/scheduled"
    await backups_have .stored.last_scheduled
    admin backup schedule --to "$stores/continuous" --every 3650d --keep 3650d --continuous
    backed_up >expected/moment-before-writes
    printf '%s\n' 'SET key:1 later' 'DEL key:5' 'RPUSH list:1 later' | write_to "$proxy_port"
    admin slots migrate --beg 500 --end 599 --gid 2 --wait
    admin group promote --gid 1 --addr "$host:7401"
    await info_has 7402 master_link_status:up
    printf '%s\n' 'SELECT 3' 'APPEND {big}string later' | write_to "$proxy_port"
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
    kill_server 7402
    await status_has ".groups.groups[0].servers[0].addr == \"$host:7401\""
    start_server 7402
    await info_has 7402 master_link_status:up
    await status_has 'all(.groups.groups[].servers[]; .deposed == null and .sync == null)'
}

scenario_users() {
    admin user set shop on '>revoked' '>first' '>second' '~key:*' '%R~hash:*' '&news:*' \
        +@all -@dangerous -strlen '(~list:* +llen)'
    admin user set shop '<revoked'
    admin user limit shop --requests-per-second 1000 --mb-per-second 20 --connections 200
    admin user set single on nopass +ping
    admin user limit single --connections 1
    admin user set slow on nopass +ping
    admin user limit slow --requests-per-second 20
    admin user set disabled off '>first' '~*' +@all
    admin user set removed on '>first' '~*' +@all
    admin user remove removed --confirm
}

losses_have() { admin --json loss list | jq -e "$1"; }

# Group 2 loses all data twice, and the first loss is acknowledged. Its server has persistence,
# because the losses of a cache end after a day.
scenario_losses() {
    local round
    at 7403 CONFIG SET save '3600 1'
    for round in first second; do
        # The leader needs a moment to see the keys and the setting.
        sleep 3
        kill_server 7403
        rm -f servers/7403/dump.rdb
        start_server 7403 'save 3600 1'
        await losses_have '.losses | length == 1'
        await serves_all_groups
        { echo FLUSHALL && keys; } | write_to "$proxy_port"
        [ $round = second ] || admin loss acknowledge --all
    done
    losses_have '.losses[0] | .extent == "EXTENT_ALL" and (.expires | not)'
    admin risk acknowledge --code GroupsWithoutReplica --gid 2
    admin risk acknowledge --code GroupsOnOneMachine
}

serves_all_groups() { at "$proxy_port" DBSIZE | grep -x '[0-9]\+'; }

# A rule for a whole database, and a function that needs it: it reads an undeclared key.
# The tag `third` and the tag `big` are in different groups.
scenario_functions() {
    local function="function(_, args) return redis.call('STRLEN', args[1]) end"
    local fields="function_name='length', callback=$function, flags={'no-writes'}"
    admin placement add --db 3 --whole --tag third
    await placement_has '[.. | .leftovers_at? // empty | length] | add == 0'
    printf 'FUNCTION LOAD "#!lua name=fixture\\nredis.register_function{%s}"\n' "$fields" |
        write_to "$proxy_port"
}

# at_standby COMMAND...: runs it at the second site, which has the same ports on another address.
at_standby() {
    local host=${host%.*}.$((${host##*.} + 100))
    cd standby || return
    "$@"
    cd ..
}

start_standby() {
    local port
    echo "$host" >host
    start_member meta "$member_port"
    for port in 7401 7402 7403; do start_server $port; done
    await admin group create --gid 1
    admin group create --gid 2
    admin group add --gid 1 --addr "$host:7401"
    admin group add --gid 1 --addr "$host:7402"
    admin group add --gid 2 --addr "$host:7403"
    start_proxy proxy "$proxy_port"
}

standby_has() { admin --json standby status | jq -e "$1"; }
await_standby() { at_standby await standby_has ".moment_unix_ms > $(date +%s%3N)"; }

# Only the journal has all of the standby's data: the servers of group 1 have no dump, and that of
# group 2 has an early one.
scenario_standby() {
    # These hide the ids of the primary's programs until the standby has ended.
    local member proxy i
    scenario_users
    scenario_functions
    mkdir -p standby/expected
    at_standby start_standby
    # The journal keeps a snapshot only while a server of its group has not loaded it.
    at_standby at 7402 ACL SETUSER default -replicaof -slaveof
    at_standby admin standby follow --primary "$host:$member_port" --confirm
    await_standby
    at_standby await info_has 7403 master_link_status:up
    await_standby
    at_standby at 7403 SAVE
    {
        for i in {10..29}; do printf '%s\n' "APPEND key:$i later" "DEL key:1$i"; done
        printf '%s\n' 'SELECT 3' 'APPEND key:10 later'
    } | write_to "$proxy_port"
    await_standby
    at_standby finish
    compgen -G 'standby/meta/*/1-*/*.rdb' || fail "the journal has no snapshot"
    # Without this line, Redis would give the dump's data a new replication id.
    echo "replicaof $(at_standby at 7403 CONFIG GET replicaof | tail -n 1)" \
        >>standby/servers/7403/redis.conf
    rm -f standby/servers/740[12]/dump.rdb
}

# Settings that later releases remove, in a snapshot, in the log after it, in backups, and in files.
# The server 7404 follows the master of group 1 from outside, and `write_acks` includes it.
scenario_settings() {
    local program
    admin config set --confirm compatibility=0.4 failover_max_lag=3s failover_keep_diverged=true \
        migration_batch_time=300us script_keys=off
    scenario_snapshot
    admin config set --confirm failover_lag_wait=45s maint_notifications=false \
        migration_big_elements=200 script_keys=report
    start_server 7404
    admin group add --gid 1 --addr "$host:7404"
    admin group sync --addr "$host:7404" --confirm
    admin group write-acks --gid 1 --replicas 2
    admin group del --gid 1 --addr "$host:7404" --confirm
    await status_has '.epoch == .proxies.proxies[0].model.acked_epoch'
    seq 20 | sed 's/.*/SET confirmed:& &/' | write_to "$proxy_port"
    admin backup create --to "$stores/single" --wait
    admin export >export.toml
    for program in meta proxy; do
        "$bin/codis-$program" --default-config >"default-$program.toml"
    done
}
