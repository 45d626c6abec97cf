#!/bin/sh
# Refuses an upgrade or a rollback that would lose data, before it restarts a pod.
#
# It starts a server with the new image and configuration, and compares that with the running ones.
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

trial=127.0.0.1
# Besides those that write.
needed_commands='acl auth bgsave client dump eval exec exists get info multi ping psync pttl'
needed_commands="$needed_commands replconf replicaof role scan select type wait watch"

server() { echo "$RELEASE-group-$1-$2.$RELEASE-server"; }
refuse() {
    echo "error: $*" >&2
    echo "Nothing was changed. If this was a rollback, first roll back to the revision that" \
        "\`helm history\` shows as deployed, and then upgrade with the values that you want." >&2
    exit 1
}

start_trial() {
    sh /etc/codis/start-server.sh >trial.log 2>&1 &
    for _ in $(seq 100); do
        [ "$(ask $trial ping)" != PONG ] || return 0
        kill -0 $! 2>/dev/null || break
        sleep 0.2
    done
    cat trial.log >&2
    refuse "with these values, a server does not start, or does not answer at port 6379." \
        "Correct server.config, server.image or server.program"
}

check_trial() {
    [ -n "$(setting $trial dir)" ] || refuse "the chart needs CONFIG: do not rename or forbid it"
    [ "$(field $trial replication role)" = master ] || refuse "remove replicaof from server.config"
    [ "$(field $trial cluster cluster_enabled)" = 0 ] ||
        refuse "remove cluster-enabled from server.config"
    [ "$(setting $trial replica-priority)" != 0 ] ||
        refuse "no replica could take over with replica-priority 0: remove it from server.config"
}

# Prints the servers of a group that answer, or nothing if it has no pods. One stands for the
# others, so that an upgrade can mend those.
answering() {
    # A server may be restarting.
    deadline=$(($(date +%s) + 30))
    while true; do
        found='' silent=''
        for place in $(seq 0 "$REPLICAS"); do
            host=$(server "$1" "$place")
            case $(ask "$host" ping) in
            PONG) found="$found$host " ;;
            *WRONGPASS*) refuse "$host refuses the password: change it in the documented steps" ;;
            *) is_gone "$host" || silent=$host ;;
            esac
        done
        if [ -n "$found" ] || [ -z "$silent" ]; then break; fi
        [ "$(date +%s)" -lt "$deadline" ] ||
            refuse "no server of group $1 answers, so the values cannot be checked: wait for" \
                "$silent. If only other values can mend it, change just those, with --no-hooks"
        sleep 1
    done
    echo "$found"
}

# The servers must keep the data of this one, and find it after a restart.
check_data() {
    for name in dir dbfilename appenddirname appendfilename; do
        old=$(setting "$1" $name)
        # Redis 6.2 lacks that one.
        [ -n "$old" ] || [ $name = appenddirname ] || refuse "$1 does not show its configuration"
        [ -z "$old" ] || [ "$old" = "$(setting $trial $name)" ] ||
            refuse "$1 would not find its files with another $name: keep '$old'"
    done
    # A log may name a database that is empty now. Its commands would then run in another one.
    [ "$(setting $trial databases)" -ge "$(setting "$1" databases)" ] ||
        refuse "$1 could lose keys with fewer databases: keep $(setting "$1" databases)"
    # Valkey lists its scripting engine too.
    for module in $(field "$1" modules module | cut -d , -f 1 | grep -vx name=lua); do
        field $trial modules module | grep -q "^$module," ||
            refuse "$1 may have data of the module ${module#*=}: keep it in server.config"
    done
    # A dumped value has the format of the snapshots of its release.
    dump='return (string.gsub(redis.call("DUMP", KEYS[1]) or "", ".", function(byte)
        return string.format("\\x%02x", string.byte(byte)) end))'
    value=$(ask "$1" eval "$dump" 1 __codis_fence__)
    case $value in '\x'*)
        [ "$(echo "restore probe 0 \"$value\" replace" | ask $trial)" = OK ] ||
            refuse "server.image cannot read the files of $1: choose the same or a newer release"
        ;;
    esac
}

# A replica that lacks a command skips the writes of its master.
check_commands() {
    renamed=$(tr -d "\"'" </etc/codis/server.conf | tr '[:upper:]' '[:lower:]' |
        sed -n 's/^[[:space:]]*rename-command[[:space:]]*\([^[:space:]]*\).*/\1/p')
    for name in $renamed; do
        # Only a log can have these from before.
        case $name:$(setting "$1" appendonly) in flushall:no | flushdb:no) continue ;; esac
        # The product already runs without it. ECHO tells that from a server that does not answer.
        [ "$(ask "$1" command info "$name" echo | grep -m 1 .)" != echo ] || continue
        if ask "$1" command info "$name" | grep -qx write ||
            echo "$needed_commands" | grep -qw -- "$name"; then
            refuse "replicas or the leader need the command $name: do not rename it"
        fi
    done
}

used_by() {
    used=$(field "$1" memory used_memory) spared=$(field "$1" memory mem_not_counted_for_evict)
    if [ -z "$used" ] || [ -z "$spared" ]; then
        refuse "$1 does not say how much memory it uses: try again when it answers"
    fi
    echo $((used - spared))
}

# Prints the memory that each group needs if groups go away, and else 0.
share_after_drain() {
    count=0 total=0
    while true; do
        hosts=$(answering $((count + 1))) || exit
        [ -n "$hosts" ] || break
        used=$(used_by "${hosts%% *}") || exit
        total=$((total + used)) count=$((count + 1))
    done
    [ $count -gt "$GROUP_COUNT" ] || total=0
    echo $((total / GROUP_COUNT))
}

check_memory() {
    old=$(setting "$1" maxmemory) new=$(setting $trial maxmemory) needed=$(used_by "$1")
    [ "$needed" -ge "$share" ] || needed=$share
    [ "$MEMORY_LIMIT" = 0 ] || [ "$needed" -lt "$MEMORY_LIMIT" ] ||
        refuse "$1 needs $needed bytes: raise server.resources.limits.memory, or add groups first"
    [ "$new" != 0 ] && { [ "${old:-0}" = 0 ] || [ "$new" -lt "$old" ]; } || return 0
    [ "$needed" -gt "$new" ] || return 0
    advice="raise server.maxmemory, or add groups first"
    [ "$(setting $trial maxmemory-policy)" != noeviction ] ||
        refuse "$1 needs $needed bytes, and would refuse writes: $advice"
    [ "$ALLOW_EVICTION" = true ] ||
        refuse "$1 needs $needed bytes, and would evict keys: $advice, or set" \
            "server.allowEviction=true"
}

# A rollback restores the Secret without the steps of a change.
check_password() {
    [ -z "$PASSWORD_CHECKSUM" ] || ask "$1" acl getuser default | grep -q "^$PASSWORD_CHECKSUM" ||
        refuse "$1 does not accept the password of that revision: change the password back first"
}

is_outdated() { ! setting "$1" proc-title-template | grep -qw "pod-template=$POD_TEMPLATE"; }

# Prints the server that a rollout would stop now, if its group cannot do without it. A rollout
# begins with the last pod, and waits for each one that is not ready.
indispensable() {
    first='' healthy=0
    for ordinal in $(seq "$REPLICAS" -1 0); do
        host=$(server "$1" "$ordinal")
        if [ -n "$(fault_of "$host")" ]; then
            [ -n "$first" ] || return 0
        else
            healthy=$((healthy + 1))
            [ -n "$first" ] || ! is_outdated "$host" || first=$host
        fi
    done
    [ $healthy -gt "$copies_min" ] || echo "$first"
}

check_copies() {
    # A server may be restarting.
    deadline=$(($(date +%s) + 30))
    while needed=$(indispensable "$1") && [ -n "$needed" ] && [ "$ALLOW_DOWNTIME" != true ]; do
        # The Job `drain` decides on too few replicas, because it knows the product's compatibility.
        [ "$REPLICAS" -ge "$copies_min" ] || break
        [ "$(date +%s)" -lt "$deadline" ] ||
            refuse "$needed would restart while other servers of its group are not ready: mend" \
                "these first, or set server.allowDowntime=true"
        sleep 1
    done
    [ -z "$needed" ] || must_save="$must_save $needed"
}

if is_gone "$(server 1 0)" && is_gone "$RELEASE-meta-0.$RELEASE-meta"; then
    echo "nothing is installed yet"
    exit 0
fi
start_trial
check_trial
# It has no replicas, and must accept the write of check_data.
ask $trial config set min-replicas-to-write 0 >/dev/null
copies_min=$((1 + WRITE_ACKS))
must_save='' share=$(share_after_drain)
for group in $(seq "$GROUP_COUNT"); do
    hosts=$(answering "$group")
    for running in $hosts; do
        check_password "$running"
        is_outdated "$running" || continue
        check_data "$running"
        check_commands "$running"
        check_memory "$running"
        [ "$(setting "$running" appendonly)" = "$(setting $trial appendonly)" ] ||
            must_save="$must_save $running"
    done
    check_copies "$group"
done
for running in $must_save; do
    save_at_stop "$running" || refuse "$running cannot be told to save its data when it stops"
done
echo "the servers can take these values"
