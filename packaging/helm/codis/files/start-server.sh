#!/bin/sh
# Starts a server. Its password goes through standard input, because a command line is public.
set -eu

# As \xNN, any character can be in the password.
password=$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')

# requirepass takes only one password. A line `user default` overrides it, and takes several.
both=
if [ -n "${AUTH_ALSO:-}" ]; then
    hashed() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }
    both="user default on #$(hashed "$REDISCLI_AUTH") #$(hashed "$AUTH_ALSO") ~* &* +@all"
fi

# By its announced name, the leader tells a restarted server from one that has got its address.
exec "$SERVER_PROGRAM-server" - <<END
replica-announce-ip "${SERVER_NAME:-}"
include /etc/codis/server.conf
requirepass "$password"
masterauth "$password"
$both
END
