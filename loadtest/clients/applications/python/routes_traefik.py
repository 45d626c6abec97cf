"""Traefik with its routes in Redis: it must see a route that is changed, added or removed.

It turns keyspace notifications on with CONFIG SET. Without them, it keeps its first routes.
"""

import json
import socket
import subprocess
import sys
import time
import urllib.request
import uuid

import redis

client = redis.Redis.from_url(f"redis://{sys.argv[1]}", decode_responses=True)
with socket.create_server(("127.0.0.1", 0)) as probe:
    API = f"127.0.0.1:{probe.getsockname()[1]}"
ROOT = f"traefik-{uuid.uuid4().hex}"
COMMAND = [
    *("setpriv", "--pdeathsig", "KILL", "--", "traefik"),
    "--global.checkNewVersion=false",
    "--global.sendAnonymousUsage=false",
    f"--entryPoints.traefik.address={API}",
    "--api.insecure=true",
    "--providers.providersThrottleDuration=100ms",
    f"--providers.redis.endpoints={sys.argv[1]}",
    f"--providers.redis.rootKey={ROOT}",
]
http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def keys(name):
    return [f"{ROOT}/http/routers/{name}/{part}" for part in ("rule", "service", "entrypoints/0")]


def route(name, path):
    client.mset(dict(zip(keys(name), (f"Path(`{path}`)", "noop@internal", "traefik"), strict=True)))


def routes():
    try:
        with http.open(f"http://{API}/api/http/routers", timeout=5) as reply:
            return {r["name"]: r["rule"] for r in json.load(reply) if r["provider"] == "redis"}
    except OSError as error:
        return error


def await_routes(paths):
    wanted = {f"{name}@redis": f"Path(`{path}`)" for name, path in paths.items()}
    deadline = time.monotonic() + 20
    while (got := routes()) != wanted:
        assert time.monotonic() < deadline, f"Traefik has {got!r}, wanted {wanted!r}"
        time.sleep(0.1)


def main():
    paths = {name: f"/{name}" for name in ("shop", "blog", "mail", "wiki")}
    for name, path in paths.items():
        route(name, path)
    await_routes(paths)
    # One at a time, because Traefik reads all routes again after any notification.
    for name in paths:
        paths[name] = f"/new/{name}"
        client.set(keys(name)[0], f"Path(`{paths[name]}`)")
        await_routes(paths)
    paths["news"] = "/news"
    route("news", "/news")
    await_routes(paths)
    client.delete(*keys("blog"))
    del paths["blog"]
    await_routes(paths)


events = client.config_get("notify-keyspace-events").get("notify-keyspace-events", "")
traefik = subprocess.Popen(COMMAND)
try:
    main()
finally:
    traefik.kill()
    traefik.wait()
client.config_set("notify-keyspace-events", events)
