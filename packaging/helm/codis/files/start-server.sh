#!/bin/sh
# Starts a server. Its password goes through standard input, because a command line is public.
set -eu

# configured NAME DEFAULT: prints the first word of a setting.
configured() {
    value=$2
    while read -r name first _; do
        [ "$(echo "$name" | tr '[:upper:]' '[:lower:]')" != "$1" ] || value=$first
    done <<END
$(grep -iw -- "$1" /etc/codis/server.conf | tr -d "\r\"'")
END
    echo "$value"
}

# A server reads only one kind of file, even if the other one has its data. This bridges a change of
# the persistence, and prints the lines that the server needs for that.
prepare_files() {
    # The readiness probe removes this file.
    loading=$PWD/.loading
    mkdir -p "$(configured dir .)"
    cd "$(configured dir .)"
    snapshot=$(configured dbfilename dump.rdb)
    log=$(configured appendfilename appendonly.aof)
    logs=$(configured appenddirname appendonlydir)
    now=snapshots
    [ -n "$(configured save default)" ] || now=none
    [ "$(configured appendonly no | tr YES yes)" != yes ] || now=appendonly
    before=$(cat .persistence 2>/dev/null) || true

    if [ "$before $now" = "none none" ]; then
        # If the last run has served its data already, it would bring deleted keys back.
        [ -e "$loading" ] ||
            find "$snapshot" ! -newer .persistence -exec rm {} + 2>/dev/null || true
    elif [ "$before $now" != "appendonly appendonly" ]; then
        [ ! -e "$snapshot" ] || set -- -newer "$snapshot"
        if [ -n "$(find "$log" "$logs" -type f "$@" 2>/dev/null)" ]; then
            # The log has writes that no snapshot has, so it stays in use until one is saved.
            [ $now = appendonly ] || printf 'appendonly yes\nsave 3600 1\n'
            now=appendonly
        else
            for older in "$log" "$logs"; do
                [ -e "$older" ] || continue
                rm -rf "$older.old"
                mv "$older" "$older.old"
            done
            # A snapshot is a valid log.
            [ $now != appendonly ] || [ ! -e "$snapshot" ] || mv "$snapshot" "$log"
        fi
    fi
    touch "$loading"
    echo $now >.persistence
}
files=$(prepare_files)

# As \xNN, any character can be in the password.
password=$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')

# requirepass takes only one password. A line `user default` overrides it, and takes several.
both=
if [ -n "${AUTH_ALSO:-}" ]; then
    hashed() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }
    both="user default on #$(hashed "$REDISCLI_AUTH") #$(hashed "$AUTH_ALSO") ~* &* +@all"
fi

zone=$(sh /etc/codis-zones/zone.sh 2>/dev/null) || true
words="codis-machine=${NODE:-} codis-zone=$zone pod-template=${POD_TEMPLATE:-}"

# By its announced name, the leader tells a restarted server from one that has got its address.
exec "$SERVER_PROGRAM-server" - <<END
replica-announce-ip "${SERVER_NAME:-}"
include /etc/codis/server.conf
proc-title-template "{title} {listen-addr} $words"
$files
requirepass "$password"
masterauth "$password"
$both
END
