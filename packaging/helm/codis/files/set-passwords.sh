#!/bin/sh
# Makes running servers accept exactly the passwords of the Secret: set-passwords.sh HOST...
# Commands go through standard input, because a command line is public.
set -eu

# shellcheck disable=SC2086 # several options
ask() { timeout 5 "$SERVER_PROGRAM-cli" ${CLI_OPTIONS:-} -h "$host" "$@"; }
hashed() { printf %s "$1" | sha256sum | cut -d ' ' -f 1; }

set_passwords() {
    hashes="#$(hashed "$REDISCLI_AUTH")"
    if [ -n "${AUTH_ALSO:-}" ]; then
        hashes="$hashes #$(hashed "$AUTH_ALSO")"
    else
        [ "$(ask ping)" = PONG ] || return 1
        user=$(ask acl getuser default) || return 1
        # No change is under way.
        [ "$(echo "$user" | grep -cE '^[0-9a-f]{64}$')" -gt 1 ] || return 0
        # Only now, because it removes all other passwords. Until now, either value was valid.
        [ "$(printf %s "$REDISCLI_AUTH" | ask -x config set requirepass)" = OK ] || return 1
    fi
    [ "$(echo "acl setuser default resetpass $hashes" | ask)" = OK ]
}

for host in "$@"; do
    # It may be restarting.
    deadline=$(($(date +%s) + 120))
    until set_passwords; do
        if [ "$(date +%s)" -ge "$deadline" ]; then
            echo "cannot set the passwords of $host: check its pod, and repeat this upgrade" >&2
            exit 1
        fi
        sleep 1
    done
    echo "$host has the passwords of the Secret"
done
