#!/bin/sh
# Delays the stop of a server until another one serves its group: stop-server.sh SECONDS_MAX
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

self=127.0.0.1
sibling() { echo "${POD%-*}-$1.${SERVER_NAME#*.}"; }

# Asks the leader to promote a replica in this server's place, and not to promote this server.
announce() {
    word=codis-stopping=$(field $self server run_id)
    title=$(setting $self proc-title-template)
    case $title in "" | *"$word"*) return ;; esac
    ask $self config set proc-title-template "$title $word"
}

may_stop() {
    # Kubernetes keeps this file up to date, but late.
    replicas=$(cat /etc/codis/replicas)
    [ "$replicas" = 0 ] && is_gone "$(sibling 1)" && return
    # The release is being uninstalled, so no other server will come.
    is_gone "$SERVER_NAME" && return
    if [ "$(field $self replication role)" = master ]; then
        # A slow reply must not count as a missing user.
        users=$(ask $self acl users)
        echo "$users" | grep -qE '^(default$|LOADING)' && ! echo "$users" | grep -qx codis-replica
        return
    fi
    for ordinal in $(seq 0 "$replicas"); do
        other=$(sibling "$ordinal")
        # An outdated name may lead to a server of another group.
        [ "$other" != "$SERVER_NAME" ] && is_admitted_master "$other" &&
            [ "$(setting "$other" replica-announce-ip)" = "$other" ] && return
    done
    return 1
}

deadline=$(($(date +%s) + $1))
while [ "$(date +%s)" -lt "$deadline" ]; do
    announce
    # Time for the leader to see that, and to end a promotion that it has begun.
    sleep 2
    may_stop && exit 0
done
echo "no other server has taken over the group within $1 s, so this one stops anyway"
exit 1
