#!/usr/bin/env bash
# Valkey 9.1.0: one hash field with a time to live is enough for the server to refuse a snapshot to
# every replica that does not say its version with REPLCONF.
#
# A replica that sends only the usual capabilities (`eof`, `psync2`) counts as an old one. For it
# the server writes the snapshot in format 11, which cannot contain such a hash. It notices that in
# the middle: it logs the key, and closes the link. The replica sees only the end of the connection,
# also at each later attempt. With `REPLCONF version 9.1.0` the snapshot is complete.
#
# Seen: the end of the connection after +FULLRESYNC without the key's name; with the version, the
# key arrives.
set -euo pipefail

folder=$(mktemp -d)
server=
clean_up() {
    [ -z "$server" ] || kill "$server" 2>/dev/null || true
    [ -z "$server" ] || wait "$server" 2>/dev/null || true
    rm -rf "$folder"
}
trap clean_up EXIT

micromamba create --yes --quiet --prefix "$folder/env" --channel conda-forge \
    valkey-server=9.1.0 >/dev/null
program=$folder/env/bin/valkey-server
"$program" --version

"$program" --port 0 --unixsocket "$folder/socket" --dir "$folder" --save "" \
    --repl-diskless-sync-delay 0 >"$folder/log" &
server=$!
for _ in $(seq 100); do
    [ -S "$folder/socket" ] && break
    sleep 0.05
done

python3 - "$folder/socket" <<'PYTHON'
import socket
import sys


def connect():
    client = socket.socket(socket.AF_UNIX)
    client.connect(sys.argv[1])
    client.settimeout(3)
    return client


def ask(client, line):
    client.sendall(line.encode() + b"\r\n")
    return client.recv(65536)


def snapshot(capabilities):
    """What a replica with these capabilities receives within three seconds without data."""
    client = connect()
    ask(client, "REPLCONF capa eof capa psync2" + capabilities)
    client.sendall(b"PSYNC ? -1\r\n")
    received = b""
    try:
        while more := client.recv(65536):
            received += more
    except TimeoutError:
        return received, "open"
    return received, "closed"


client = connect()
assert ask(client, "HSET session user 7").startswith(b":1")
assert ask(client, "HEXPIRE session 1000 FIELDS 1 user").startswith(b"*1")
for capabilities in "", " version 9.1.0":
    received, link = snapshot(capabilities)
    has_key = b"session" in received
    print(f"{capabilities.strip() or 'no version'}: the link is {link}, the key has arrived: {has_key}")
    assert received.startswith(b"+FULLRESYNC") or b"+FULLRESYNC" in received
    assert (link, has_key) == (("open", True) if capabilities else ("closed", False))
PYTHON
grep -m 1 -i "can't store key" "$folder/log" ||
    { echo "the log does not name the key" >&2 && exit 1; }
