# shellcheck shell=sh
# What the scripts ask servers.

# The variable has the password with which the pod started. Kubernetes keeps the file up to date.
REDISCLI_AUTH=$(cat /etc/codis-auth/auth 2>/dev/null) || true
export REDISCLI_AUTH

time_limit="timeout 3"

# ask HOST COMMAND...
ask() {
    # shellcheck disable=SC2086 # several options
    $time_limit "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} -h "$@" 2>&1 | tr -d '\r'
}

# field HOST SECTION NAME: prints a field of INFO.
field() { ask "$1" info "$2" | sed -n "s/^$3://p"; }

# setting HOST NAME
setting() { ask "$1" config get "$2" | sed -n "/^$2\$/ { n; p; }"; }

# Makes a server save a snapshot when it gets SIGTERM, whatever its persistence.
save_at_stop() {
    # The second is for Redis 6.2.
    [ "$(ask "$1" config set shutdown-on-sigterm save)" = OK ] ||
        [ "$(ask "$1" config set save '3600 1')" = OK ]
}

# Whether the name server says that there is no such pod. If it does not answer, there may be one.
is_gone() {
    domain=$(sed -n 's/^search \([^ ]*\).*/\1/p' /etc/resolv.conf)
    ask "$1.$domain." ping | grep -qE 'not known|does not resolve'
}

# Every server starts as a master. The leader creates this user on the one that it admits.
is_admitted_master() {
    [ "$(field "$1" replication role)" = master ] && ask "$1" acl users | grep -qx codis-replica
}

# Prints why a server is no up-to-date copy of its group's data, if it is none.
fault_of() {
    if [ "$(ask "$1" ping)" != PONG ]; then
        echo "it does not answer, or is loading its data"
    elif [ "$(field "$1" replication role)" = master ]; then
        is_admitted_master "$1" || echo "the leader has not given it a role yet"
    elif [ "$(field "$1" replication master_link_status)" != up ]; then
        echo "it has no link to its master"
    else
        written=$(field "$(field "$1" replication master_host)" replication master_repl_offset)
        [ -n "$written" ] || { echo "its master does not answer" && return; }
        for pause in 0 0.1 0.9; do
            sleep $pause
            [ "$(field "$1" replication slave_repl_offset)" -ge "$written" ] && return
        done 2>/dev/null
        echo "it lags by more than a second"
    fi
}
