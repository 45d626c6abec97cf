#!/bin/sh
# Delays the stop of a server until another one serves its group: stop-server.sh SECONDS_MAX
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

self=127.0.0.1
release=${POD%-group-*}
sibling() { echo "${POD%-*}-$1.$release-server"; }

# Asks the leader to promote a replica in this server's place, and not to promote this server.
announce() {
    word=codis-stopping=$(field $self server run_id)
    title=$(setting $self proc-title-template)
    case $title in "" | *"$word"*) return ;; esac
    ask $self config set proc-title-template "$title $word"
}

# Whether no other server will ever take over.
is_last() {
    [ "$replicas" = 0 ] && is_gone "$(sibling 1)" && return
    # An uninstallation deletes the Service.
    is_gone "$SERVER_NAME" && return
    # The deletion of a namespace does that only after all pods.
    for ordinal in 0 1 2; do
        is_gone "$release-meta-$ordinal.$release-meta" || members_seen=$(date +%s)
    done
    [ $(($(date +%s) - members_seen)) -ge 60 ]
}

# A server ignores SIGTERM if it cannot write its files. Another one has the data by now.
stop_despite_errors() {
    flags=$(setting $self shutdown-on-sigterm | sed 's/default//')
    ask $self config set shutdown-on-sigterm "${flags:+$flags }force"
}

may_stop() {
    # Redis ignores SIGTERM while it writes its first log after a sync.
    [ "$(field $self persistence aof_rewrite_in_progress)" != 1 ] || return 1
    # Kubernetes keeps this file up to date, but late.
    replicas=$(cat /etc/codis/replicas)
    is_last && return
    if [ "$(field $self replication role)" = master ]; then
        # A slow reply must not count as a missing user.
        users=$(ask $self acl users)
        echo "$users" | grep -qE '^(default$|LOADING)' && ! echo "$users" | grep -qx codis-replica
        return
    fi
    for ordinal in $(seq 0 "$replicas"); do
        other=$(sibling "$ordinal")
        # An outdated name may lead to a server of another group.
        if [ "$other" != "$SERVER_NAME" ] && is_admitted_master "$other" &&
            [ "$(setting "$other" replica-announce-ip)" = "$other" ]; then
            stop_despite_errors
            return 0
        fi
    done
    return 1
}

members_seen=$(date +%s)
deadline=$((members_seen + $1))
while [ "$(date +%s)" -lt "$deadline" ]; do
    announce
    # Time for the leader to see that, and to end a promotion that it has begun.
    sleep 2
    may_stop && exit 0
done
echo "no other server has taken over the group within $1 s, so this one stops anyway"
save_at_stop $self || echo "it cannot be told to save its data"
exit 1
