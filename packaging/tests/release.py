"""A release of the chart in a cluster of its own, and what operators do with it."""

import base64
import copy
import json
import os
import socket
import subprocess
import time
from pathlib import Path
from typing import Any

from control_plane import NAMESPACE, ControlPlane, Object
from kubelet import Nodes, Pod
from load import log_in
from node import Network, eventually

REPOSITORY = Path(os.environ["REPOSITORY"])
CHART = str(REPOSITORY / "packaging/helm/codis")
STARTED = time.monotonic()

# Redis would wait 5 s before each sync.
SERVER_CONFIG = "repl-diskless-sync-delay 0"
QUICK = {"proxy": {"shards": 1, "drainSeconds": 2}, "server": {"config": SERVER_CONFIG}}


def run(*command: str, text: str = "") -> subprocess.CompletedProcess:
    done = subprocess.run(
        command, input=text, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    shown = " ".join(command).replace(CHART, "CHART")
    print(f"[{time.monotonic() - STARTED:3.0f} s] {shown} {text[:150]}: {done.returncode}")
    return done


def succeed(*command: str, text: str = "") -> str:
    done = run(*command, text=text)
    assert done.returncode == 0, done.stdout
    return done.stdout


class Release:
    def __init__(self, zones: str = "abc", ipv6: bool = False, labels_pods: bool = False) -> None:
        network = Network(ipv6)
        self.api = ControlPlane(network, labels_pods)
        self.nodes = Nodes(self.api, network, zones)
        self.name = "codis"

    def another(self, name: str) -> "Release":
        """A release in the same cluster."""
        other = copy.copy(self)
        other.name = name
        return other

    def install(self, chart: str = CHART, **values: object) -> "Release":
        Path("quick.json").write_text(json.dumps(QUICK))
        command = ("helm", "install", self.name, chart, "--wait", "-f", "quick.json", "-f", "-")
        succeed(*command, text=json.dumps(values))
        return self

    def try_upgrade(self, *options: str, **values: object) -> subprocess.CompletedProcess:
        command = ("helm", "upgrade", self.name, CHART, "--reuse-values", "--wait", "-f", "-")
        return run(*command, *options, text=json.dumps(values))

    def upgrade(self, **values: object) -> None:
        done = self.try_upgrade(**values)
        assert done.returncode == 0, done.stdout + self.explanation()

    def explanation(self) -> str:
        return succeed("kubectl", "get", "pods", "--output=wide") + self.status().stdout

    def roll_back(self, *revision: str) -> None:
        succeed("helm", "rollback", self.name, *revision, "--wait")

    def assert_refused(self, why: str, done_by: Any = None, **values: object) -> None:
        """Checks that an upgrade, or the function `done_by`, fails before it changes a pod."""
        pods, known = self.workers(), set(self.nodes.pods)
        done = done_by() if done_by else self.try_upgrade(**values)
        hooks = [pod for uid, pod in self.nodes.pods.items() if uid not in known and pod.container]
        said = done.stdout + "".join(pod.container.log.read_text() for pod in hooks)
        assert done.returncode != 0 and why in said, f"no {why!r} in: {said}"
        assert self.workers() == pods and not any(pod.deleted.is_set() for pod in pods)

    def servers(self) -> list[Pod]:
        return self.nodes.running(f"{self.name}-group-")

    def members(self) -> list[Pod]:
        return self.nodes.running(f"{self.name}-meta-")

    def workers(self) -> list[Pod]:
        return self.servers() + self.members() + self.nodes.running(f"{self.name}-proxy-")

    def are_pods_ready(self) -> bool:
        for kind in ("statefulsets", "deployments"):
            for it in self.api.list(f"/apis/apps/v1/namespaces/default/{kind}"):
                counts = (it["status"].get(key) for key in ("readyReplicas", "updatedReplicas"))
                if set(counts) != {it["spec"]["replicas"]}:
                    return False
        return not any(pod.deleted.is_set() for pod in self.workers())

    def status(self) -> subprocess.CompletedProcess:
        return self.members()[0].container.run("codis-admin", "status", "--check")

    def settle(self) -> None:
        """Waits until all pods exist and are ready, and `status --check` passes."""
        try:
            eventually(
                "all is well", lambda: self.are_pods_ready() and not self.status().returncode
            )
        except AssertionError:
            print(self.explanation())
            raise

    def remove_lost_proxies(self) -> bool:
        """Does what `status` advises. Returns whether there was none."""
        models = [it["model"] for it in self.admin("proxy list")["proxies"]]
        lost = [it["token"] for it in models if "lost" in it["presence"].lower()]
        for token in lost:
            self.admin(f"proxy remove --token {token} --force --confirm")
        return not lost

    def admin(self, line: str) -> Any:
        done = self.members()[0].container.run("codis-admin", "--json", *line.split())
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def slots(self) -> list[int]:
        return sorted(group["slots"] for group in self.admin("group list")["groups"])

    def master(self, group: int) -> Pod:
        (servers,) = (
            it["servers"] for it in self.admin("group list")["groups"] if it["gid"] == group
        )
        return self.nodes.running(servers[0]["addr"].split(".")[0])[0]

    def server_settings(self, name: str) -> set[str]:
        script = f". /etc/codis/functions.sh; ask 127.0.0.1 config get {name} | sed -n 2p"
        return {pod.container.run("sh", "-c", script).stdout.strip() for pod in self.servers()}

    def secret(self, name: str) -> dict[str, str]:
        found: Object = self.api.call("GET", f"{NAMESPACE}/secrets/{name}").get("data", {})
        return {key: base64.b64decode(text).decode() for key, text in found.items()}

    def connect(self) -> socket.socket:
        """Connects through the Service."""
        ready = [address for service, _, address in self.nodes.endpoints() if service == self.name]
        ca = self.secret(f"{self.name}-tls").get("ca.crt")
        return log_in(ready, 19443 if ca else 19000, self.secret(self.name)["session-auth"], ca)
