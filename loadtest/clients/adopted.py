"""Adopts and splits the Redis of one program, by the steps of docs/start/your-redis.md:

    adopted.py CODIS_FOLDER REDIS_SERVER PROGRAM ...

The program gets an address and database 0 as its last arguments. The commands that were taken from
the plan and the number of compared keys go to stdout, everything else to stderr.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from faults.product import Processes, wait_until

HOST = "127.0.0.1"
# Proxies report the requests that they have seen within about this time.
REPORT_SECONDS = 3
ADMIN_SECONDS_MAX = 150
# Keys of another application, which the rules for the program must not harm.
OTHER_KEYS = 100
SHOWN_KEYS_MAX = 5
# DUMP cannot be compared, because the order in a hash table differs between servers.
READERS = {
    b"none": lambda client, key: None,
    b"string": lambda client, key: client.get(key),
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"set": lambda client, key: set(client.smembers(key)),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"hash": lambda client, key: client.hgetall(key),
    b"stream": lambda client, key: (client.xrange(key), consumer_groups(client, key)),
}


def consumer_groups(client, key):
    return [
        (group["name"], group["last-delivered-id"], client.xpending(key, group["name"]))
        for group in client.xinfo_groups(key)
    ]


def connect(port, database=0):
    return redis.Redis(HOST, port, database, socket_timeout=30)


def read(client, key):
    kind = client.type(key)
    return kind, READERS[kind](client, key)


def persistent_keys(port):
    """The type and value of each key without a time to live, by database and key."""
    databases = {}
    for name in connect(port).info("keyspace"):
        database = int(name.removeprefix("db"))
        client = connect(port, database)
        keys = [key for key in client.scan_iter(count=1000) if client.ttl(key) == -1]
        databases[database] = {key: read(client, key) for key in keys}
    return databases


def expect_keys(port, databases, when):
    wrong = []
    for database, values in databases.items():
        client = connect(port, database)
        for key, wanted in values.items():
            if (got := read(client, key)) != wanted:
                wrong.append(f"{key} in database {database} is {got!r:.100}, not {wanted!r:.100}")
    if wrong:
        sys.exit("\n".join([f"error: {len(wrong)} keys differ {when}:", *wrong[:SHOWN_KEYS_MAX]]))


def serves(port):
    try:
        connect(port).exists("any")
    except redis.RedisError:
        return False
    return True


def run(program, port, when):
    # SIGTERM, because `timeout` passes it on to the program's children.
    command = ["setpriv", "--pdeathsig", "TERM", "--", *program, f"{HOST}:{port}", "0"]
    if code := subprocess.call(command, stdin=subprocess.DEVNULL, stdout=sys.stderr):
        sys.exit(f"error: the program exits with {code} {when}")


def start_redis(processes, server):
    port = next(processes.ports)
    name = f"redis-{port}"
    command = [server, "--bind", HOST, "--port", port, "--save", "", "--dbfilename", f"{name}.rdb"]
    processes.serve(name, command, port)
    return port


class Trial:
    """A codis-meta and a proxy with the manual's configuration, on free ports."""

    def __init__(self, processes, codis):
        port = next(processes.ports)
        self.codis, self.meta = codis, f"{HOST}:{port}"
        config = processes.write("meta.toml", {"admin_addr": self.meta})
        processes.serve("meta", [codis / "codis-meta", "-c", config], port)
        self.port, admin_port = next(processes.ports), next(processes.ports)
        settings = {
            "proxy_addr": f"{HOST}:{self.port}",
            "admin_addr": f"{HOST}:{admin_port}",
            "meta_addr": [self.meta],
        }
        config = processes.write("proxy.toml", settings)
        processes.serve("proxy", [codis / "codis-proxy", "--ncpu=2", "-c", config], admin_port)

    def admin(self, arguments):
        done = subprocess.run(
            [self.codis / "codis-admin", "--meta", self.meta, *shlex.split(arguments)],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=ADMIN_SECONDS_MAX,
        )
        print(f"$ codis-admin {arguments}\n{done.stdout}{done.stderr}", end="", file=sys.stderr)
        if done.returncode:
            sys.exit(f"error: `codis-admin {arguments}` exits with {done.returncode}")
        return done.stdout

    def split(self, port):
        """Gives half of the slots to this server, with only the rules that the plan offers."""
        self.admin("group create --gid 2")
        self.admin(f"group add --gid 2 --addr {HOST}:{port}")
        time.sleep(REPORT_SECONDS)
        plan = self.admin("slots rebalance")
        for remedy in re.findall(r"before the moves: .*?(codis-admin placement add .*)", plan):
            for command in remedy.split(" && "):
                print(command, flush=True)
                self.admin(command.removeprefix("codis-admin "))
        self.admin("slots rebalance --confirm --wait")


def check(processes, codis, server, program):
    first = start_redis(processes, server)
    run(program, first, "on the plain Redis")
    # An empty Redis would get the rules of a new product, and many programs delete their keys.
    write_other_keys(first)
    before = persistent_keys(first)

    trial = Trial(processes, codis)
    trial.admin(f"create {HOST}:{first} --replicas 0 --confirm")
    wait_until(lambda: serves(trial.port), "the proxy serves keys")
    expect_keys(trial.port, before, "after the adoption")
    connect(trial.port).script_flush()
    run(program, trial.port, "with one group")

    # The program may have flushed the database.
    write_other_keys(first)
    # Through the proxy, which hides the keys that Codis keeps on a server.
    before = persistent_keys(trial.port)
    own_keys = sum(map(len, before.values())) - OTHER_KEYS
    assert own_keys >= 0, "the proxy does not list all keys"
    trial.split(start_redis(processes, server))
    expect_keys(trial.port, before, "after the split")
    print(f"a split that kept its {own_keys} keys", flush=True)
    run(program, trial.port, "after the split")


def write_other_keys(port):
    connect(port).mset({f"other-application:{n}": n for n in range(OTHER_KEYS)})


def main(codis, server, *program):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("error: ended by SIGTERM"))
    os.environ.pop("CODIS_AUTH", None)
    # The servers run in another folder.
    server = os.path.abspath(server) if "/" in server else server
    with tempfile.TemporaryDirectory() as folder:
        processes = Processes(Path(folder))
        try:
            check(processes, Path(codis).resolve(), server, program)
        finally:
            processes.kill_all()


if __name__ == "__main__":
    main(*sys.argv[1:])
