"""What users do with the chart and the Compose file. scripts/test-chart.sh runs each function."""

import json
import os
import signal
import socket
import sys
import time

import yaml
from compose import compose  # noqa: F401
from control_plane import NAMESPACE, ControlPlane
from disasters import backs_up_and_restores, switches_over_and_rolls_both  # noqa: F401
from load import DISCONNECTED, call, checked_load
from node import TIMEOUT_S, Network, assert_off_command_lines, eventually
from release import CHART, REPOSITORY, SERVER_CONFIG, Release, run, succeed

PASSWORD = 'a "hard" pass\'word $HOME \\n é'
NEW_PASSWORD = "the #next `one` > ü"

KEYS = [f"stock:{number}" for number in range(2000)]


def fill(release: Release, size: int = 10) -> None:
    with release.connect() as link:
        for key in KEYS:
            assert call(link, "SET", key, "v" * size) == b"+OK"


def assert_filled(release: Release) -> None:
    with release.connect() as link:
        # A proxy pauses between its attempts to reach a server that has restarted.
        eventually("the proxy serves", lambda: call(link, "EXISTS", *KEYS).startswith(b":"))
        assert call(link, "EXISTS", *KEYS) == b":%d" % len(KEYS)


def config(line: str) -> dict[str, str]:
    return {"config": f"{SERVER_CONFIG}\n{line}"}


def fatal_losses(release: Release) -> set[str]:
    survival = release.admin("status")["survival"]
    assert "any_zone" in survival, survival
    return {it["machine"] or it["zone"] for it in survival["fatal"]}


def rolls_all_pods() -> None:
    release = Release().install(lookUpZones=True)
    eventually("any node or zone may fail", lambda: not fatal_losses(release))
    with checked_load(release.connect) as errors:
        old = release.servers()
        server = {
            "maxmemory": "1gb",
            "maxmemoryPolicy": "volatile-lru",
            "persistence": "appendonly",
        }
        release.upgrade(server=server, serverSettings={"active-expire-effort": 3})
        assert not set(old) & set(release.servers())
        names = ("maxmemory", "maxmemory-policy", "appendonly", "active-expire-effort")
        settings = [{str(1 << 30)}, {"volatile-lru"}, {"yes"}, {"3"}]
        assert [release.server_settings(name) for name in names] == settings
        release.roll_back()
        settings = [{str(2 << 30)}, {"noeviction"}, {"no"}, {"1"}]
        assert [release.server_settings(name) for name in names] == settings
        succeed("kubectl", "delete", "pods", "--selector=codis/group", "--timeout=120s")
        release.settle()
        assert not errors, errors

        old = release.members() + release.nodes.running("-proxy-")
        release.upgrade(image="codis:next")
        eventually("members and proxies are new", lambda: not set(old) & set(release.workers()))
        assert set(errors) <= {DISCONNECTED}, errors
    eventually("any node or zone may fail", lambda: not fatal_losses(release))


def refuses_harmful_values() -> None:
    release = Release().install(groups=1)
    fill(release, 5000)
    for why, values in [
        ("does not start", {"server": config("no-such-line 1")}),
        ("would not find its files", {"server": config("dbfilename other.rdb")}),
        ("fewer databases", {"server": config("databases 4")}),
        ("limits.memory", {"server": {"resources": {"limits": {"memory": "7.5Mi"}}}}),
        ("would delete the Secret", {"auth": {"existingSecret": "codis"}}),
        ("remove replicaof", {"server": config("replicaof 127.0.0.1 1")}),
        ("need the command hset", {"server": config("rename-command HSET other")}),
        ("cannot read the files", {"server": {"image": "redis:7.0", "program": "redis"}}),
        ("would refuse writes", {"server": {"maxmemory": "5mb"}}),
        ("would evict", {"server": {"maxmemory": "5mb", "maxmemoryPolicy": "allkeys-lru"}}),
        ("set replicas=2", {"server": config("hz 20"), "settings": {"write_acks": 1}}),
        ("set replicas=2", {"server": config("min-replicas-to-write 1")}),
        ("set replicas=1", {"server": config("hz 20"), "replicas": 0}),
        ("there is no setting", {"settings": {"write_ack": 1}, "meta": {"ids": [1]}}),
        ("cannot be set for all servers", {"serverSettings": {"hz": 20}}),
        ("set server.maxmemoryPolicy", {"serverSettings": {"maxmemory-policy": "allkeys-lru"}}),
        ("would get another id", {"meta": {"ids": [1, 2, 4]}}),
        ("resize its claims", {"server": {"storage": "20Gi"}}),
        ("tls.enabled cannot change", {"tls": {"enabled": True}}),
    ]:
        release.assert_refused(why, **values)
    assert len(release.admin("meta status")["members"]) == 3
    release.admin("group write-acks --gid 1 --replicas 1")
    release.assert_refused("with write_acks=1", server=config("hz 20"), settings={"write_acks": 0})
    # This restarts no server.
    release.upgrade(settings={"write_acks": 0})
    release.admin("group write-acks --gid 1 --replicas 0")

    # A rollout begins with the last pod.
    first, last = release.servers()
    if release.master(1) != last:
        release.admin(f"group promote --gid 1 --addr {last.name}.codis-server:6379")
    first.container.process.send_signal(signal.SIGSTOP)
    release.assert_refused("other servers of its group are not ready", server=config("hz 20"))
    succeed("kubectl", "delete", "pod", last.name, "--wait=false")
    eventually(
        "the master waits", lambda: "MasterAwaitsSuccessor" in json.dumps(release.admin("status"))
    )
    time.sleep(5)
    assert_filled(release)
    first.container.process.send_signal(signal.SIGCONT)
    eventually("it stops after its replica is back", lambda: last not in release.servers())
    assert_filled(release)


def keeps_the_data_of_a_single_server() -> None:
    release = Release("a").install(groups=1, replicas=0, meta={"ids": [1]}, proxy={"count": 1})
    fill(release)
    release.assert_refused("server.allowDowntime=true", server={"persistence": "appendonly"})
    without_snapshots = {"persistence": "appendonly", **config('save ""')}
    steps = [without_snapshots, {"persistence": "snapshots"}, {"persistence": "none"}]
    for number, server in enumerate([*steps, {"persistence": "appendonly"}]):
        with release.connect() as link:
            assert call(link, "INCR", "steps") == b":%d" % (number + 1)
        release.upgrade(server=config("") | server | {"allowDowntime": True})
        wanted = "yes" if server["persistence"] == "appendonly" else "no"
        assert release.server_settings("appendonly") == {wanted}
        assert_filled(release)
    with release.connect() as link:
        assert call(link, "INCR", "steps") == b":5"

    # Loading the keys takes 4 s.
    release.upgrade(server={"persistence": "none", **config("key-load-delay 2000")})
    server = release.servers()[0].container
    assert server.run("test", "-d", "appendonlydir.old").returncode == 0
    assert_filled(release)
    with release.connect() as link:
        assert call(link, "INCR", "steps") == b":6"
    # Its wait for a successor ends in vain, and its next start crashes.
    server.run("sh", "/etc/codis/stop-server.sh", "0")
    server.process.terminate()
    eventually("it starts again", lambda: server.log.read_text().count("Server initialized") == 2)
    server.kill()
    assert_filled(release)
    with release.connect() as link:
        assert call(link, "INCR", "steps") == b":7"
    eventually("it is ready", lambda: server.run("test", "-e", ".loading").returncode)
    server.kill()
    eventually(
        "the outdated snapshot goes", lambda: server.run("test", "-e", "dump.rdb").returncode
    )

    # Nothing can be checked while the group is down, but it can be mended.
    release.try_upgrade("--no-hooks", "--wait=hookOnly", server=config("no-such-line 1"))
    eventually("it has stopped", lambda: not release.servers())
    assert release.try_upgrade(server=config("dbfilename other.rdb")).returncode != 0
    check = [pod for pod in release.nodes.pods.values() if "-drain-" in pod.name][-1]
    assert "no server of group 1 answers" in check.container.log.read_text()
    assert release.try_upgrade("--no-hooks", server=config("")).returncode == 0
    succeed("kubectl", "scale", "statefulset", "codis-group-1", "--replicas=0")
    succeed("kubectl", "wait", "pod", "codis-group-1-0", "--for=delete")
    release.assert_refused("no server of group 1 answers", server=config("dbfilename other.rdb"))


def scales_and_rolls_back() -> None:
    release = Release().install()
    fill(release)
    with checked_load(release.connect) as errors:
        release.admin("slots pause")
        assert release.try_upgrade("--timeout=20s", groups=1).returncode != 0
        assert release.admin("slots status")["moves"]
        release.roll_back("1")
        assert not release.admin("slots status")["moves"]
        # Its pods become ready, but no slot reaches them.
        assert release.try_upgrade("--timeout=40s", groups=3).returncode != 0
        release.admin("slots resume")
        release.upgrade(groups=3)
        assert release.slots() == [341, 341, 342]
        release.upgrade(groups=1, replicas=0)
        assert release.slots() == [1024]
        # The servers return with their volumes.
        release.roll_back()
        assert release.slots() == [341, 341, 342]
        for ids in ([1, 2, 3, 4, 5], [1, 2, 3]):
            release.upgrade(meta={"ids": ids})
            assert [it["id"] for it in release.admin("meta status")["members"]] == ids
        release.roll_back()
        assert len(release.admin("meta status")["members"]) == 5
        assert not errors, errors
    assert_filled(release)


def survives_nodes_with_cached_names() -> None:
    release = Release("aab").install(groups=1, lookUpZones=True)
    nodes = release.nodes
    eventually("the zone of two members is needed", lambda: fatal_losses(release) == {"a"})
    nodes.cache_s = 30
    with checked_load(release.connect) as errors:
        node = release.master(1).node
        succeed("kubectl", "drain", node, "--delete-emptydir-data", "--timeout=120s")
        succeed("kubectl", "uncordon", node)
        release.settle()
        assert len({pod.node for pod in release.members()}) == 3
        old = release.servers()
        release.upgrade(server=config("hz 20"))
        assert not set(old) & set(release.servers())
        assert set(errors) <= {DISCONNECTED}, errors

    fill(release)
    release.settle()
    node = release.master(1).node
    lost = [pod for pod in nodes.running() if pod.node == node]
    nodes.power_off(lost)
    succeed("kubectl", "delete", "node", node)
    succeed("kubectl", "delete", "pods", "--force", *(pod.name for pod in lost))
    nodes.add("node-3", "c")
    # The former master returns with its last snapshot, which the leader keeps for five minutes.
    eventually("the pods are back", release.are_pods_ready, timeout_s=300 + TIMEOUT_S)
    assert_filled(release)

    master = release.master(1)
    nodes.power_off([pod for pod in release.servers() if pod != master] + release.members()[:2])
    proxies = nodes.running("-proxy-")
    health = {"httpGet": {"path": "/healthz", "port": "admin", "scheme": ""}, "timeoutSeconds": 5}
    eventually("no proxy is healthy", lambda: not any(pod.passes(health) for pod in proxies))
    # Longer than three failed probes take.
    time.sleep(20)
    # The Service still leads to the proxies. These cannot tell a dead replica from a new master.
    with release.connect() as link:
        assert call(link, "GET", KEYS[0]).startswith(b"-MASTERDOWN")


def ipv6_and_tls() -> None:
    release = Release(ipv6=True, labels_pods=True).install(
        groups=1,
        replicas=0,
        lookUpZones=False,
        tls={"enabled": True},
        placement=[{"program": "*"}, {"db": 1, "tag": "$(CODIS_META)"}],
        settings={"migration_async_numkeys": 1000000},
    )
    exported = release.members()[0].container.run("codis-admin", "export").stdout
    assert '"$(CODIS_META)"' in exported and '"1000000"' in exported, exported
    with checked_load(release.connect) as errors:
        # The new replica takes over before the only server restarts.
        release.upgrade(replicas=1, server=config("hz 20"))
        assert release.server_settings("hz") == {"20"}
        assert not errors, errors
    eventually("any node or zone may fail", lambda: not fatal_losses(release))


def assert_accepted(release: Release, passwords: set[str]) -> None:
    """Checks that each server and member accepts exactly these of the two passwords."""
    for password in (PASSWORD, NEW_PASSWORD):
        assert_off_command_lines(password)
        for pod in release.servers():
            with socket.create_connection((pod.container.address, 6379), timeout=20) as link:
                accepts = call(link, "AUTH", password) == b"+OK"
            assert accepts == (password in passwords), f"{pod.name}, {password}: {accepts}"
        for pod in release.members():
            env = {"CODIS_AUTH": password, "CODIS_META": "127.0.0.1:18080"}
            accepts = pod.container.run("codis-admin", "group", "list", **env).returncode == 0
            assert accepts == (password in passwords), f"{pod.name}, {password}: {accepts}"


def changes_the_password() -> None:
    release = Release().install(groups=1, auth={"product": PASSWORD})
    release.assert_refused("do not accept the new auth.product", auth={"product": NEW_PASSWORD})
    with checked_load(release.connect) as errors:
        for own, also in ((PASSWORD, NEW_PASSWORD), (NEW_PASSWORD, PASSWORD), (NEW_PASSWORD, "")):
            if own == NEW_PASSWORD and also:
                release.assert_refused(
                    "still use the old", auth={"product": own, "productAlso": ""}
                )
            release.upgrade(auth={"product": own, "productAlso": also})
            assert_accepted(release, {own, also})
            # A server that starts meanwhile must accept the same passwords.
            succeed("kubectl", "delete", "pod", release.master(1).name, "--timeout=60s")
            release.settle()
            assert_accepted(release, {own, also})
        assert set(errors) <= {DISCONNECTED}, errors
    release.assert_refused(
        "change the password back", lambda: run("helm", "rollback", "codis", "1")
    )


def upgrades_from_0_6() -> None:
    release = Release().install(os.environ["FORMER_CHART"], image="codis:0.6")
    release.settle()
    with checked_load(release.connect) as errors:
        # The old pods stop with the new scripts, perhaps before there is a new leader.
        old = release.servers()
        release.upgrade(image="codis:next", server=config("hz 20"))
        assert not set(old) & set(release.servers())
        assert set(errors) <= {DISCONNECTED}, errors
    eventually(
        "all is well", lambda: release.remove_lost_proxies() and not release.status().returncode
    )


def needs_only_its_namespace() -> None:
    """No pod runs here."""
    api = ControlPlane(Network(ipv6=False), labels_pods=False)
    succeed("kubectl", "create", "role", "all", "--verb=*", "--resource=*.*")
    succeed("kubectl", "create", "rolebinding", "all", "--role=all", "--user=pipeline")
    limited = "--kube-as-user=pipeline"
    upgrade = ("helm", "upgrade", "--install", "codis", CHART, "--no-hooks", "--reset-values")

    def add_node(zone: str) -> None:
        metadata = {"name": f"node-{zone}", "labels": {"topology.kubernetes.io/zone": zone}}
        api.call("POST", "/api/v1/nodes", {"metadata": metadata})

    def zones_after(*options: str) -> list[str]:
        succeed(*upgrade, *options)
        return api.call("GET", f"{NAMESPACE}/configmaps/codis-zones")["data"]["nodes"].split()[4::2]

    def are_members_apart_after(*options: str) -> bool:
        succeed(*upgrade, limited, *options)
        return "DoNotSchedule" in succeed("kubectl", "get", "statefulset", "codis-meta", "-ojson")

    add_node("a")
    assert zones_after(limited) == []
    assert "set lookUpZones=false" in run(*upgrade, limited, "--set=lookUpZones=true").stdout
    assert zones_after("--set=lookUpZones=true") == ["a"]
    add_node("b")
    assert zones_after() == ["a", "b"]
    assert zones_after(limited, "--set=lookUpZones=false") == []

    assert are_members_apart_after()
    # An earlier chart may have recorded this default.
    recorded = json.dumps({"data": {"meta.antiAffinity": "preferred"}})
    succeed("kubectl", "patch", "configmap", "codis-zones", "--patch", recorded)
    assert not are_members_apart_after()
    assert are_members_apart_after("--set=meta.antiAffinity=required")
    assert not are_members_apart_after()


def installs_and_uninstalls_without_helm() -> None:
    release = Release()
    # As Argo CD does: first the hooks of an upgrade, while not even the Secrets exist.
    options = "--set=auth.existingSecret=codis,tls.enabled=true,tls.existingSecret=codis-tls"
    objects = filter(None, yaml.safe_load_all(succeed("helm", "template", "codis", CHART, options)))
    for it in objects:
        if "pre-upgrade" in it["metadata"].get("annotations", {}).get("helm.sh/hook", ""):
            succeed("kubectl", "create", "-f", "-", text=json.dumps(it))
    succeed("kubectl", "wait", "jobs", "--all", "--for=condition=complete", "--timeout=60s")

    keys = ("--from-literal=auth=made-up", "--from-literal=session-auth=invented")
    succeed("kubectl", "create", "secret", "generic", "codis", *keys)
    parts = ("members", "servers", "proxies", "topology")
    files = [f"--filename={REPOSITORY}/packaging/kubernetes/{part}.yaml" for part in parts]
    succeed("kubectl", "apply", *files)
    release.settle()
    fill(release)
    succeed("kubectl", "delete", *files)
    eventually("no master waits for a successor", lambda: not release.servers())

    succeed("kubectl", "apply", *files)
    eventually("the pods are back", release.are_pods_ready)
    # The members may have stopped before the old proxies could tell them of their own end.
    eventually(
        "all is well", lambda: release.remove_lost_proxies() and not release.status().returncode
    )
    assert_filled(release)
    # The deletion of a namespace leaves the Services until the pods are gone.
    succeed("kubectl", "delete", "statefulsets", "--all")
    eventually("no master waits for a leader", lambda: not release.servers())


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    globals()[sys.argv[1]]()
