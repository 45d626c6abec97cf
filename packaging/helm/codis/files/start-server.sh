#!/bin/sh
# Starts a server. Its password goes through standard input, because a command line is public.
set -eu

# As \xNN, any character can be in the password.
password=$(printf %s "$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')
exec "$SERVER_PROGRAM-server" - <<END
include /etc/codis/server.conf
requirepass "$password"
masterauth "$password"
END
