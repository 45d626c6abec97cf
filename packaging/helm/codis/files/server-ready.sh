#!/bin/sh
# The readiness probe of a server. A rollout stops the group's next server when this succeeds.
set -eu

# The variable has the password with which the server started. Kubernetes keeps the file up to date.
REDISCLI_AUTH=$(cat /etc/codis-auth/auth)
export REDISCLI_AUTH

# shellcheck disable=SC2086 # several options
ask() { "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} "$@" | tr -d '\r'; }
field() { echo "$2" | sed -n "s/^$1://p"; }
fail() {
    echo "$1"
    exit 1
}

[ "$(ask ping)" = PONG ] || fail "the server does not answer, or is loading its data"
own=$(ask info replication)
if [ "$(field role "$own")" = master ]; then
    # Every server starts as a master. The leader creates this user on the one that it admits.
    ask acl users | grep -qx codis-replica || fail "the leader has not given this server a role yet"
    exit 0
fi

[ "$(field master_link_status "$own")" = up ] || fail "the replica has no link to its master"
master=$(ask -h "$(field master_host "$own")" info replication)
written=$(field master_repl_offset "$master")
[ -n "$written" ] || fail "the master does not answer"
for pause in 0 0.1 0.9; do
    sleep $pause
    [ "$(field slave_repl_offset "$(ask info replication)")" -ge "$written" ] && exit 0
done
fail "the replica lags by more than a second"
