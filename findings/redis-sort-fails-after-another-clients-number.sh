#!/usr/bin/env bash
# Redis 7.2.11 (and 7.0.15): SORT of valid decimal numbers fails after any client has sent a number
# that is too large for a double, even in a command that succeeded. It goes on failing until some
# other command happens to parse a valid number.
#
# SORT checks `errno` after it has converted a score, but does not clear it before. So it takes the
# range error of the earlier number for its own. Valkey 9.1.2 does not show this.
#
# Seen: SORT returns 1.5 and 2.5. Another client runs ZCOUNT with the bound 1e999, and gets 0. The
# same SORT then answers with an error about its scores, twice. After a ZADD it works again.
set -euo pipefail

folder=$(mktemp -d)
server=
clean_up() {
    [ -z "$server" ] || kill "$server" 2>/dev/null || true
    [ -z "$server" ] || wait "$server" 2>/dev/null || true
    rm -rf "$folder"
}
trap clean_up EXIT

micromamba create --quiet --yes --prefix "$folder/redis" -c conda-forge redis-server=7.2.11
bin=$folder/redis/bin
"$bin/redis-server" --version
"$bin/redis-server" --port 0 --unixsocket "$folder/socket" --dir "$folder" --save "" >/dev/null &
server=$!
for _ in $(seq 100); do
    [ -S "$folder/socket" ] && break
    sleep 0.05
done

# Two clients that stay connected: accepting a connection would change `errno` too.
python3 - "$folder/socket" <<'PYTHON'
import socket
import sys


def connect():
    client = socket.socket(socket.AF_UNIX)
    client.connect(sys.argv[1])
    client.settimeout(5)
    return client


def run(client, line):
    client.sendall(line.encode() + b"\r\n")
    reply = client.recv(4096).decode()
    print(f"{line}: {reply!r}")
    return reply


sorter, other = connect(), connect()
run(other, "RPUSH prices 2.5 1.5")
before = run(sorter, "SORT prices")
counted = run(other, "ZCOUNT ranks 0 1e999")
failed = [run(sorter, "SORT prices").startswith("-ERR") for _ in range(2)]
run(other, "ZADD ranks 1.5 one")
after = run(sorter, "SORT prices")
if not (before.startswith("*2") and counted == ":0\r\n" and all(failed) and after == before):
    sys.exit("it has changed")
PYTHON
