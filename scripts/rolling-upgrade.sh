#!/usr/bin/env bash
# Upgrades a running product member by member and proxy by proxy, and goes back on the way.
# It starts with the previous release. CODIS_LOADTEST_BINARY names codis-loadtest, next to the other
# new programs.
#
# Slots move and masters change before, during and after the upgrade. `codis-loadtest check` runs
# all the time, and must find no lost write. During each step, further clients use the proxies that
# are not being replaced. They must get no error and lose no connection, unless a master is killed.
set -euo pipefail

old=$("$(dirname "$0")/build-release.sh" 0.6)
new=$(dirname "$(realpath "${CODIS_LOADTEST_BINARY:?names codis-loadtest}")")
host=127.$((RANDOM % 200 + 20)).$((RANDOM % 256)).$((RANDOM % 250 + 1))
folder=$(mktemp -d)
cd "$folder"
declare -A pid
export CODIS_AUTH=upgrade REDISCLI_AUTH=upgrade CODIS_META=$host:7601,$host:7602,$host:7603
keys=20000

finish() {
    local code=$?
    { kill -KILL "${pid[@]}" && wait; } 2>/dev/null || true
    if [ $code = 0 ]; then rm -rf "$folder"; else echo "FAILED: the logs are in $folder" >&2; fi
}
trap finish EXIT

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# Operators' scripts go on using the old program.
admin() { "$old/codis-admin" "$@" >>admin.log; }
status_has() { "$new/codis-admin" --json status | jq -e "$1"; }
at() { redis-cli -h "$host" -p "$@"; }
info_has() { at "$1" INFO | grep "^$2"; }
answers() { [ "$(at "$1" PING 2>&1)" = PONG ]; }

# await COMMAND...: repeats the command until it succeeds.
await() {
    local end=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "this did not succeed within 90 s: $*"
        sleep 0.1
    done
}

# start NAME COMMAND...
start() {
    setpriv --pdeathsig KILL -- "${@:2}" >>"$1.out" 2>>"$1.log" &
    pid[$1]=$!
}

# stop NAME [SIGNAL]. Returns its exit code.
stop() {
    local id=${pid[$1]:-}
    [ -n "$id" ] || return 0
    unset "pid[$1]"
    kill "-${2:-TERM}" "$id"
    wait "$id" 2>/dev/null
}

# server PORT
server() {
    mkdir -p "server$1"
    start "server$1" "${CODIS_TEST_SERVER:-redis-server}" --bind "$host" --port "$1" \
        --dir "server$1" --save '' --requirepass $CODIS_AUTH --repl-diskless-sync-delay 0
    await answers "$1"
}

# member ID PROGRAMS: starts it, or replaces it.
member() {
    stop "member$1"
    cat >"member$1.toml" <<END
product_auth = "$CODIS_AUTH"
admin_addr = "$host:760$1"
data_dir = "member$1"
members = ["1@$host:7601", "2@$host:7602", "3@$host:7603"]
election_timeout = "2s"
END
    start "member$1" "$2/codis-meta" --ncpu=1 -c "member$1.toml"
}

# replace_member ID PROGRAMS
replace_member() {
    member "$@"
    await "$2/codis-admin" --meta="$host:760$1" status
    await status_has 'all(.members.members[]; .active)'
}

# proxy NUMBER PROGRAMS: starts it, or replaces it.
proxy() {
    stop "proxy$1"
    cat >"proxy$1.toml" <<END
product_auth = "$CODIS_AUTH"
proxy_addr = "$host:770$1"
admin_addr = "$host:771$1"
data_dir = "proxy$1"
meta_addr = ["$host:7601", "$host:7602", "$host:7603"]
END
    start "proxy$1" "$2/codis-proxy" --ncpu=1 -c "proxy$1.toml"
    await status_has "any(.proxies.proxies[]; .model.pid == ${pid[proxy$1]})"
    await env -u REDISCLI_AUTH redis-cli -e -h "$host" -p "770$1" GET key:1
}

through() { env -u REDISCLI_AUTH redis-cli -h "$host" -p "$@"; }

# check NAME PORTS [FLAG]: starts clients.
check() {
    local ports=${2// /,$host:}
    : >"$1.out"
    : >"$1.log"
    start "$1" "$new/codis-loadtest" check -t "$host:$ports" --duration 30m --clients 4 \
        --rate 1000 --timeout 20s --json "${@:3}"
    await grep answered "$1.log"
}

# verdict NAME CONDITION: stops the clients, and checks their report.
verdict() {
    stop "$1" INT || fail "$(jq -c '.violations[:2]' "$1.out") $(tail -n 2 "$1.log")"
    jq -c '{operations, errors, lost_connections}' "$1.out"
    jq -e "$2" "$1.out" >/dev/null || fail "clients have noticed it"
}

# step DESCRIPTION PORTS FUNCTION: runs it while clients use these proxies.
step() {
    printf '%-72s' "$1"
    check step "$2"
    "${@:3}"
    verdict step '.errors == 0 and .lost_connections == 0'
}

leader() { await admin meta transfer --to "$1" && await status_has ".members.leader == $1"; }
version_has_risen() { status_has '.upgrade | .cluster_version == .version_max'; }
moves_end() { await status_has 'all(.slots.slots[]; .action == null)'; }

# move BEG END: starts to move the slots to the group that does not have them.
move() {
    local to
    to=$(status_has "3 - .slots.slots[$1].group")
    admin slots migrate --beg "$1" --end "$2" --gid "$to"
}

# server_of GROUP PLACE: the port of the group's master (0) or replica (1).
server_of() { status_has ".groups.groups[$1 - 1].servers[$2].addr" | tr -d '"' | cut -d: -f2; }

follows() {
    await info_has "$(server_of "$1" 1)" master_link_status:up
    await status_has 'all(.groups.groups[]; .promotion == null and all(.servers[]; .sync == null))'
}

promote() {
    follows "$1"
    admin group promote --gid "$1" --addr "$host:$(server_of "$1" 1)"
}

move_and_promote() {
    move "$1" $(($1 + 99))
    moves_end
    promote 1
    promote 2
}

# crash WHEN [WRITE_ACKS]: kills a master. The clients of its slots get errors. The old release
# needs a number as `write_acks` to lose nothing.
crash() {
    local master
    printf '%-72s' "a master is killed $1"
    follows 1
    # The leader needs a moment to see that the replica keeps up.
    sleep 3
    master=$(server_of 1 0)
    admin config set "write_acks=${2:-1}"
    check step "7701 7702" --ignore-reads
    stop "server$master" KILL || true
    await status_has ".groups.groups[0].servers[0].addr != \"$host:$master\""
    server "$master"
    follows 1
    verdict step '.operations > 0'
    admin config set "write_acks=${2:-0}"
}

# The new member takes over a move that the old leader has begun.
take_over_a_move() {
    admin config set migration_interval=200ms migration_async_numkeys=20
    move 600 899
    await status_has 'any(.slots.slots[].action; .copying)'
    sleep 1
    leader 1
    admin config set migration_interval=0s migration_async_numkeys=500
    moves_end
    promote 2
    status_has 'any(.warnings[]; contains("half done"))' >/dev/null ||
        fail "status is silent"
}

go_back() {
    leader 2
    replace_member 1 "$old"
    leader 1
    move_and_promote 100
}

all_members() {
    local id
    for id in 2 3 1; do replace_member $id "$new"; done
    promote 1
    move 200 299
}

first_proxy() {
    proxy 1 "$new"
    promote 2
    proxy 1 "$old"
    proxy 1 "$new"
}

last_proxy() {
    ! version_has_risen >/dev/null ||
        fail "the version has risen although a proxy is old"
    proxy 2 "$new"
    await version_has_risen
    moves_end
}

for port in 7501 7502 7503 7504; do server $port; done
for id in 1 2 3; do member $id "$old"; done
for group in 1 2; do
    await admin group create --gid $group
    admin group add --gid $group --addr "$host:750$((2 * group - 1))"
    admin group add --gid $group --addr "$host:750$((2 * group))"
    admin group sync --addr "$host:750$((2 * group))" --confirm
    admin slots assign --beg $((512 * group - 512)) --end $((512 * group - 1)) --gid $group
done
# The programs share a few cores.
admin config set barrier_deadline=10s
proxy 1 "$old"
proxy 2 "$old"
{
    seq $keys | sed 's/.*/SET key:& &/'
    # A large key in the slots that the new member takes over.
    echo "SETRANGE {x}large 3000000 end"
} | through 7701 --pipe >/dev/null
check whole "7701 7702" --ignore-reads

step "the old release moves slots and promotes" "7701 7702" move_and_promote 0
crash "before the upgrade"
leader 2
step "a follower is upgraded" "7701 7702" replace_member 1 "$new"
step "the old leader moves slots and promotes" "7701 7702" move_and_promote 400
step "the new member takes over in the middle of a move" "7701 7702" take_over_a_move
crash "under a new leader with old followers"
step "the member goes back, leads, moves slots and promotes" "7701 7702" go_back
step "all members are upgraded" "7701 7702" all_members
step "the first proxy is upgraded, goes back, and is upgraded again" 7702 first_proxy
step "the last proxy is upgraded" 7701 last_proxy
step "the new release moves slots and promotes" "7701 7702" move_and_promote 900
crash "after the upgrade" auto

printf '%-72s' "the whole run"
verdict whole '.operations > 0'
seq $keys | sed 's/.*/GET key:&/' | through 7702 | cmp - <(seq $keys) || fail "keys are missing"
[ "$(through 7701 STRLEN '{x}large')" = 3000003 ] || fail "the large key is not whole"
[ -z "$(through 7701 KEYS '*__codis*')" ] || fail "clients see reserved keys"
format=$(status_has .upgrade.cluster_version)
sed -e 's/7603"$/7604"/; s/member3/member4/' -e "s/\"]$/\", \"4@$host:7604\"]/" member3.toml >4.toml
start member4 "$old/codis-meta" --ncpu=1 -c 4.toml
await grep "meta add" member4.log
refusal=$("$new/codis-admin" meta add --id 4 --addr "$host:7604" --wait 2 2>&1) || true
[[ $refusal == *"start it with release"* ]] || fail "an old member is not refused: $refusal"
stop member3
if timeout 20 "$old/codis-meta" -c member3.toml 2>&1 | tee refusal.log >/dev/null ||
    ! grep -q "format $format" refusal.log; then
    fail "the old release does not refuse the upgraded data directory"
fi
stop proxy2
start proxy2 "$old/codis-proxy" --ncpu=1 -c proxy2.toml
await grep "start it with release" proxy2.log
echo "the upgrade has lost nothing"
