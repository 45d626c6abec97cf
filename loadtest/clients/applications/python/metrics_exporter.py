"""redis_exporter: it must find the metrics of a plain Redis, and they must describe all the data.

The same load goes to the tested server and to a plain Redis that this program starts.
"""

import contextlib
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
import uuid

import redis

# A database that no other program uses.
DATABASE = 9
KEYS = 200
VALUE_BYTES = 100_000
# Each group has replication offsets of its own, and a proxy has no main thread that does the work.
NOT_OFFERED = {
    "redis_master_repl_offset",
    "redis_second_repl_offset",
    "redis_repl_backlog_first_byte_offset",
    "redis_cpu_sys_main_thread_seconds_total",
    "redis_cpu_user_main_thread_seconds_total",
}
http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def start(command):
    """Starts a program with a free port in place of PORT, and returns its address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = [part.replace("PORT", str(port)) for part in command]
    # The kernel kills it when this program ends.
    subprocess.Popen(["setpriv", "--pdeathsig", "KILL", "--", *command], stdout=subprocess.DEVNULL)
    for _ in range(200):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return f"127.0.0.1:{port}"
        time.sleep(0.1)
    raise TimeoutError(f"{command[0]} does not listen")


def scrape(exporter, address):
    with http.open(f"http://{exporter}/scrape?target=redis://{address}", timeout=20) as reply:
        lines = [line for line in reply.read().decode().splitlines() if line.startswith("redis_")]
    return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines)}


def measure(exporter, address):
    """Returns the metrics after the load, and how much each has grown."""
    client = redis.Redis.from_url(f"redis://{address}/{DATABASE}")
    before = scrape(exporter, address)
    keys = [uuid.uuid4().hex for _ in range(KEYS)]
    for n, key in enumerate(keys):
        client.set(key, bytes(VALUE_BYTES), ex=600 if n % 4 == 0 else None)
        client.strlen(key)
        client.strlen(f"no {key}")
        with contextlib.suppress(redis.ResponseError):
            client.llen(key)
        client.set(f"short {key}", 1, px=1)
    time.sleep(0.1)
    assert client.exists(*[f"short {key}" for key in keys]) == 0
    # A proxy may keep what its servers say for a moment.
    time.sleep(2)
    after = scrape(exporter, address)
    client.delete(*keys)
    return after, {name: value - before.get(name, 0) for name, value in after.items()}


def main(folder):
    server = ["redis-server", "--bind", "127.0.0.1", "--port", "PORT", "--save", ""]
    plain = start([*server, "--dir", folder])
    exporter = start(["prometheus-redis-exporter", "-web.listen-address=127.0.0.1:PORT"])
    wanted, wanted_growth = measure(exporter, plain)
    got, growth = measure(exporter, sys.argv[1])

    names, wanted_names = ({name.split("{")[0] for name in one} for one in (got, wanted))
    print(f"{len(names & wanted_names)} of {len(wanted_names)} metrics")
    wrong = [f"{name} is missing" for name in sorted(wanted_names - names - NOT_OFFERED)]
    for name in (
        "redis_up",
        f'redis_db_keys{{db="db{DATABASE}"}}',
        f'redis_db_keys_expiring{{db="db{DATABASE}"}}',
        "redis_aof_enabled",
        "redis_config_maxmemory",
        "redis_loading_dump_file",
    ):
        if got.get(name) != wanted[name]:
            wrong.append(f"{name} is {got.get(name)}, wanted {wanted[name]}")
    # Other work may add to these. One of two servers would have only half.
    for name in (
        'redis_commands_total{cmd="strlen"}',
        'redis_errors_total{err="WRONGTYPE"}',
        "redis_keyspace_hits_total",
        "redis_keyspace_misses_total",
        "redis_expired_keys_total",
        "redis_memory_used_bytes",
        "redis_net_input_bytes_total",
    ):
        if growth.get(name, 0) < 0.8 * wanted_growth[name]:
            wrong.append(f"{name} grew by {growth.get(name)}, wanted {wanted_growth[name]}")
    assert not wrong, "; ".join(wrong)


with tempfile.TemporaryDirectory() as temporary:
    main(temporary)
