"""What users do with the chart and the Compose file. scripts/test-chart.sh runs each function."""

import os
import signal
import socket
import sys
from pathlib import Path

import yaml
from cluster import REPOSITORY, Cluster, Object, render
from load import call, checked_load, log_in
from node import Container, Node, assert_off_command_lines, eventually

PASSWORD = 'a "hard" pass\'word $HOME \\n é'
NEW_PASSWORD = "the #next `one` > ü"
SESSION_PASSWORD = "of applications"


def install(ipv6: bool, values: Object) -> Cluster:
    values["auth"] = {"product": PASSWORD, "session": SESSION_PASSWORD}
    values["proxy"] = {"shards": 1, "drainSeconds": 1}
    # Redis would wait 5 s before each sync.
    values["server"] = {"config": "repl-diskless-sync-delay 0"}
    cluster = Cluster(Node(ipv6))
    upgrade(cluster, values)
    return cluster


def upgrade(cluster: Cluster, values: Object, **changes: object) -> None:
    """Deploys changed values, and checks the groups that result."""
    values.update(changes)
    cluster.deploy(render(values))
    pods = [pods for name, pods in cluster.pods.items() if "-group-" in name and pods]
    wanted = [{f"{pod.host}:6379" for pod in group} for group in pods]

    def has_converged() -> bool:
        groups = cluster.admin("group", "list")["groups"]
        slots = [group.get("slots", 0) for group in groups]
        servers = [{server["addr"] for server in group["servers"]} for group in groups]
        return servers == wanted and sum(slots) == 1024 and max(slots) - min(slots) <= 1

    eventually("the groups have their servers and slots", has_converged)
    for password in (PASSWORD, NEW_PASSWORD, SESSION_PASSWORD):
        assert_off_command_lines(password)
    print("deployed", changes or "the first release", flush=True)


def connect(cluster: Cluster) -> socket.socket:
    ready = [pod.address for pod in cluster.pods["codis-proxy"] if pod.in_service]
    ca = "Secret/codis-tls/ca.crt"
    port, tls = (19443, ca) if Path(ca).exists() else (19000, None)
    return log_in(ready, port, SESSION_PASSWORD, tls)


def stop_replica(cluster: Cluster) -> int:
    """Stops the replica of group 1, and returns its index."""
    servers = cluster.pods["codis-group-1"]
    role = ("sh", "-c", "REDISCLI_AUTH=$(cat /etc/codis-auth/auth) valkey-cli role")
    (index,) = (at for at, it in enumerate(servers) if "slave" in it.run(*role).stdout[:5])
    servers[index].stop()
    return index


def restart_replica_without_leader(cluster: Cluster) -> None:
    members, servers = cluster.pods["codis-meta"], cluster.pods["codis-group-1"]
    for member in members:
        member.process.send_signal(signal.SIGSTOP)
    index = stop_replica(cluster)
    replica = servers[index] = cluster.start("codis-group-1", index)
    eventually("it answers", lambda: replica.run("valkey-cli", "role").stdout.startswith("master"))
    assert not replica.is_ready(), "a replica that calls itself a master is ready"
    for member in members:
        member.process.send_signal(signal.SIGCONT)
    replica.await_ready()
    assert "master_link_status:up" in replica.run("valkey-cli", "info").stdout


def restart_all(cluster: Cluster, values: Object) -> None:
    for section in ("meta", "proxy", "server"):
        lines = values.setdefault(section, {}).get("config", "")
        values[section]["config"] = lines + "\n# changed"
    upgrade(cluster, values, image="codis:next")


def restarts_and_scales() -> None:
    values: Object = {}
    cluster = install(False, values)
    with checked_load(lambda: connect(cluster)):
        restart_replica_without_leader(cluster)
        restart_all(cluster, values)
        upgrade(cluster, values, groups=3)
        upgrade(cluster, values, groups=1)
        # The servers of group 2 return with their volumes.
        upgrade(cluster, values, groups=2)


def ipv6_and_tls() -> None:
    values: Object = {"groups": 1, "replicas": 0, "meta": {"ids": [1]}, "tls": {"enabled": True}}
    values["placement"] = [{"program": "*"}, {"db": 1, "tag": "$(CODIS_META)"}]
    values["settings"] = {"migration_async_numkeys": 1000000}
    values["serverSettings"] = {"notify-keyspace-events": "Ex"}
    cluster = install(True, values)
    exported = cluster.pods["codis-meta"][0].run("codis-admin", "export").stdout
    for text in ('"$(CODIS_META)"', '"1000000"', "notify-keyspace-events"):
        assert text in exported, exported
    with checked_load(lambda: connect(cluster)):
        upgrade(cluster, values, replicas=1)
        restart_all(cluster, values)
        upgrade(cluster, values, replicas=0)


def assert_accepted(cluster: Cluster, passwords: set[str]) -> None:
    """Checks that each server and member accepts exactly these of the two passwords."""
    servers = [pod for name, pods in cluster.pods.items() if "-group-" in name for pod in pods]
    for password in (PASSWORD, NEW_PASSWORD):
        for pod in servers:
            with socket.create_connection((pod.address, 6379), timeout=20) as link:
                accepts = call(link, "AUTH", password) == b"+OK"
            assert accepts == (password in passwords), f"{pod.host}, {password}: {accepts}"
        for pod in cluster.pods["codis-meta"]:
            env = {"CODIS_AUTH": password, "CODIS_META": f"{pod.host}:18080"}
            accepts = pod.run("codis-admin", "group", "list", **env).returncode == 0
            assert accepts == (password in passwords), f"{pod.host}, {password}: {accepts}"


def changes_the_password() -> None:
    values: Object = {}
    cluster = install(False, values)
    with checked_load(lambda: connect(cluster)) as errors:
        for own, also in ((PASSWORD, NEW_PASSWORD), (NEW_PASSWORD, PASSWORD), (NEW_PASSWORD, "")):
            upgrade(cluster, values, auth=values["auth"] | {"product": own, "productAlso": also})
            assert_accepted(cluster, {own, also})
            # A server that starts meanwhile must accept the same passwords.
            index = stop_replica(cluster)
            replica = cluster.pods["codis-group-1"][index] = cluster.start("codis-group-1", index)
            replica.await_ready()
            assert_accepted(cluster, {own, also})
    assert not errors, errors
    for pod in cluster.pods["codis-group-2"]:
        assert pod.is_ready(), f"the probe of {pod.host} fails with the new password"
    cluster.pods["codis-meta"][0].run("codis-admin", "status", "--check").check_returncode()


def compose() -> None:
    password = os.urandom(16).hex()
    services = yaml.safe_load((REPOSITORY / "packaging/docker/compose.yaml").read_text())[
        "services"
    ]
    node = Node(ipv6=False)

    def start(name: str) -> Container:
        service, container = services[name], Container(node, name)
        env = {
            variable: password if value.startswith("${CODIS_AUTH") else value
            for variable, value in service["environment"].items()
            if not value.startswith("${CODIS_SESSION_AUTH")
        }
        command = service["command"]
        command = command.split() if isinstance(command, str) else command
        folder = "/data" if name.startswith("server") else "/var/lib/codis"
        words = [word.replace("$$", "$") for word in command]
        container.start(words, env, folder, {folder: Path("volume", name)})
        return container

    running = {name: start(name) for name in services if name != "proxy"}
    running["create"].wait()
    proxy = start("proxy")
    healthy = (REPOSITORY / "packaging/docker/healthy").read_text()
    eventually("the proxy is healthy", lambda: proxy.run("bash", "-c", healthy).returncode == 0)
    with socket.create_connection((proxy.address, 19000), timeout=20) as link:
        assert call(link, "SET", "fruit", "apple") == b"+OK"
    assert "NOAUTH" in proxy.run("valkey-cli", "-h", "server-1", "ping").stdout
    assert_off_command_lines(password)
    # Each `docker compose up` runs it again.
    start("create").wait()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
