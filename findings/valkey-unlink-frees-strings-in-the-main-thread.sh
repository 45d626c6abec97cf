#!/usr/bin/env bash
# Valkey 9.1.0 (and Redis 7.0.15): UNLINK does not free a string in the background, however large it
# is. A set of 200 short members goes to the background thread. A string of 256 MB is freed by the
# main thread, and all clients wait meanwhile.
#
# The server decides by the number of allocations, not by their size, and a string is one
# allocation.
#
# Seen: `lazyfreed_objects` is 0 after UNLINK of the string, and 1 after UNLINK of the set. On a
# virtual machine, the first command took 25 to 38 ms.
set -euo pipefail

folder=$(mktemp -d)
server=
clean_up() {
    [ -z "$server" ] || kill "$server" 2>/dev/null || true
    [ -z "$server" ] || wait "$server" 2>/dev/null || true
    rm -rf "$folder"
}
trap clean_up EXIT

micromamba create --quiet --yes --prefix "$folder/valkey" -c conda-forge valkey-server=9.1.0
bin=$folder/valkey/bin
"$bin/valkey-server" --version
"$bin/valkey-server" --port 0 --unixsocket "$folder/socket" --dir "$folder" --save "" >/dev/null &
server=$!
for _ in $(seq 100); do
    [ -S "$folder/socket" ] && break
    sleep 0.05
done

ask() {
    "$bin/valkey-cli" -s "$folder/socket" "$@" | tr -d '\r'
}

# The objects that the background thread has freed, or is about to free.
in_background() {
    ask INFO memory | awk -F: '/^lazyfree/ { sum += $2 } END { print sum }'
}

ask SETRANGE large $(((256 << 20) - 1)) x >/dev/null
ask SADD small member-{1..200} >/dev/null
ask UNLINK large >/dev/null
after_string=$(in_background)
ask UNLINK small >/dev/null
sleep 0.2
after_set=$(in_background)
echo "freed in the background: $after_string after the string, $after_set after the set"
ask INFO commandstats | grep unlink
if [ "$after_string" != 0 ] || [ "$after_set" != 1 ]; then
    echo "it has changed" >&2
    exit 1
fi
