#!/bin/sh
# Delays the stop of a server until the leader allows it: stop-server.sh SECONDS_MAX
set -eu
# shellcheck source=packaging/helm/codis/files/functions.sh
. /etc/codis/functions.sh

self=127.0.0.1
release=${POD%-group-*}

# Whether no leader will ever answer.
is_uninstalled() {
    # An uninstallation deletes the Service.
    is_gone "$SERVER_NAME" && return
    # The deletion of a namespace does that only after all pods.
    for ordinal in 0 1 2; do
        is_gone "$release-meta-$ordinal.$release-meta" || members_seen=$(date +%s)
    done
    [ $(($(date +%s) - members_seen)) -ge 60 ]
}

# Whether it is as it has started, or as a leader has released it. Then it gets no answer.
has_no_role() {
    ask $self info replication | grep -qx role:master &&
        ask $self acl users | tr '\n' ' ' | grep -vw codis-replica | grep -qE '\bdefault\b|LOADING'
}

members_seen=$(date +%s) without_role=0
deadline=$((members_seen + $1))
while [ "$(date +%s)" -lt "$deadline" ]; do
    add_word codis-asks
    add_word "$(of_run codis-stopping)"
    sleep 1
    if is_answered codis-may-stop || is_uninstalled; then exit 0; fi
    # Twice, because a replica that is being promoted has none for a moment.
    if has_no_role; then without_role=$((without_role + 1)); else without_role=0; fi
    [ $without_role -lt 2 ] || exit 0
done
echo "the leader has not allowed the stop within $1 s, so the server saves its data and stops"
# The second is for Redis 6.2.
ask $self config set shutdown-on-sigterm save | grep -x OK || ask $self config set save '3600 1'
exit 1
