"""A client of redis-py or valkey-glide, for run.py: client.py LIBRARY MODE HOST:PORT,... MASTER"""

import json
import sys

library, mode, addresses, master = sys.argv[1:]
seeds = [(host, int(port)) for host, port in (one.split(":") for one in addresses.split(","))]


def redis_py():
    import redis

    if mode == "cluster":
        client = redis.RedisCluster(*seeds[0], decode_responses=True)
        every_master = {"target_nodes": client.PRIMARIES}
    elif mode == "sentinel":
        client, every_master = redis.Sentinel(seeds).master_for(master, decode_responses=True), {}
    else:
        client, every_master = redis.Redis(*seeds[0], decode_responses=True), {}
    return {
        "push": client.rpush,
        "last": lambda key: client.lindex(key, -1),
        "scan": lambda: list(client.scan_iter(count=100)),
        "keys": lambda: client.keys("*", **every_master),
        "dbsize": lambda: client.dbsize(**every_master),
    }


def valkey_glide():
    import glide_sync as glide

    glide.Logger.set_logger_config(glide.LogLevel.OFF)
    # The default of 250 ms is shorter than a failover.
    settings = {"addresses": [glide.NodeAddress(*seeds[0])], "request_timeout": 10_000}
    if mode == "cluster":
        client = glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(**settings))
    else:
        client = glide.GlideClient.create(glide.GlideClientConfiguration(**settings))

    def scan():
        found, cursor = [], glide.ClusterScanCursor() if mode == "cluster" else "0"
        while True:
            cursor, keys = client.scan(cursor, count=100)
            found += keys
            if cursor.is_finished() if mode == "cluster" else cursor == b"0":
                return found

    return {
        "push": lambda key, value: client.rpush(key, [value]),
        "last": lambda key: client.lindex(key, -1),
        "scan": scan,
        "keys": lambda: client.custom_command(["KEYS", "*"]),
        "dbsize": client.dbsize,
    }


requests = {"redis-py": redis_py, "valkey-glide": valkey_glide}[library]()
for line in sys.stdin:
    name, *arguments = json.loads(line)
    try:
        reply = {"value": requests[name](*arguments)}
    except Exception as error:
        reply = {"error": repr(error)}
    print(json.dumps(reply, default=bytes.decode), flush=True)
