"""Does with rendered manifests what Helm, the controllers and the kubelet would do."""

import base64
import http.client
import json
import os
import re
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import yaml
from node import Container, Node, eventually

Object = dict[str, Any]
REPOSITORY = Path(os.environ["REPOSITORY"])

# Stands for minReadySeconds, so that the test is short.
READY_S_MAX = 1


def render(values: Object) -> list[Object]:
    command = [f"{REPOSITORY}/scripts/helm.sh", "template", "codis"]
    command += [f"{REPOSITORY}/packaging/helm/codis", "--values=-"]
    text = subprocess.check_output(command, input=json.dumps(values), text=True)
    return [it for it in yaml.safe_load_all(text) if it]


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda it: env.get(it[1], it[0]) if it[1] else "$", text)


class Pod(Container):
    """A running pod of a StatefulSet, a Deployment or a Job."""

    def __init__(self, cluster: "Cluster", owner: Object, name: str) -> None:
        service = owner["spec"].get("serviceName")
        super().__init__(cluster.node, f"{name}.{service}" if service else name)
        self.template = owner["spec"]["template"]
        (self.spec,) = self.template["spec"]["containers"]
        self.in_service = False
        fields = {"metadata.name": name, "status.podIP": self.address}
        env: dict[str, str] = {}
        for variable in self.spec["env"]:
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                env[variable["name"]] = fields[source["fieldRef"]["fieldPath"]]
            elif key := source.get("secretKeyRef"):
                path = Path("Secret", key["name"], key["key"])
                if path.exists() or not key.get("optional"):
                    env[variable["name"]] = path.read_text()
            else:
                env[variable["name"]] = expand(variable["value"], env)
        claims = owner["spec"].get("volumeClaimTemplates", [])
        volumes = {it["metadata"]["name"]: Path("claim", name) for it in claims}
        for it in self.template["spec"].get("volumes", []):
            if "configMap" in it:
                volumes[it["name"]] = Path("ConfigMap", it["configMap"]["name"])
            elif "secret" in it:
                volumes[it["name"]] = Path("Secret", it["secret"]["secretName"])
            else:
                volumes[it["name"]] = Path("emptyDir", str(self.number))
        mounts = {it["mountPath"]: volumes[it["name"]] for it in self.spec.get("volumeMounts", [])}
        command = [expand(word, env) for word in self.spec["command"]]
        self.start(command, env, self.spec.get("workingDir", "/var/lib/codis"), mounts)

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"{self.host} has exited:\n{self.log.read_text()}"
        probe = self.spec["readinessProbe"]
        if "exec" in probe:
            return self.run(*probe["exec"]["command"]).returncode == 0
        get = probe["httpGet"]
        (port,) = (it["containerPort"] for it in self.spec["ports"] if it["name"] == get["port"])
        client = http.client.HTTPConnection(self.address, port, timeout=5)
        if get.get("scheme") == "HTTPS":
            # The kubelet does not check certificates either.
            unchecked = ssl._create_unverified_context()
            client = http.client.HTTPSConnection(self.address, port, timeout=5, context=unchecked)
        try:
            client.request("GET", get["path"])
            return client.getresponse().status == 200
        except OSError:
            return False
        finally:
            client.close()

    def await_ready(self) -> None:
        eventually(f"{self.host} is ready", self.is_ready)
        self.in_service = True

    def stop(self) -> None:
        self.in_service = False
        if hook := self.spec.get("lifecycle", {}).get("preStop"):
            self.run(*hook["exec"]["command"]).check_returncode()
        self.process.terminate()
        self.wait()


class Cluster:
    """One release of the chart."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.owners: dict[str, Object] = {}
        self.pods: dict[str, list[Pod]] = {}

    def deploy(self, objects: list[Object]) -> None:
        """Like `helm upgrade --install --wait`."""
        jobs = [it for it in objects if it["kind"] == "Job"]
        hooks = [it for it in jobs if "helm.sh/hook" in it["metadata"].get("annotations", {})]
        due = hooks if self.owners else []
        self.run_hooks(due, "pre-upgrade")
        for it in objects:
            self.store(it)
        kinds = ("StatefulSet", "Deployment")
        self.owners = {it["metadata"]["name"]: it for it in objects if it["kind"] in kinds}
        for name in self.owners | self.pods:
            self.scale(name)
        with ThreadPoolExecutor(len(self.owners)) as threads:
            rollouts = threads.map(self.roll, self.owners)
            for job in jobs:
                if job not in hooks:
                    self.run_job(job)
            list(rollouts)
        self.run_hooks(due, "post-upgrade")

    def run_hooks(self, hooks: list[Object], event: str) -> None:
        for hook in hooks:
            if event in hook["metadata"]["annotations"]["helm.sh/hook"].split(","):
                self.run_job(hook)

    def store(self, it: Object) -> None:
        folder = Path(it["kind"], it["metadata"]["name"])
        # Without a cluster, Helm cannot read back what it has generated.
        if "data" not in it or (it.get("type") == "kubernetes.io/tls" and folder.exists()):
            return
        folder.mkdir(parents=True, exist_ok=True)
        for path in folder.iterdir():
            if path.name not in it["data"]:
                path.unlink()
        for name, text in it["data"].items():
            data = base64.b64decode(text) if it["kind"] == "Secret" else text.encode()
            Path("new").write_bytes(data)
            os.replace("new", folder / name)

    def run_job(self, job: Object) -> None:
        Pod(self, job, job["metadata"]["name"]).wait()

    def start(self, name: str, index: int) -> Pod:
        owner = self.owners[name]
        suffix = index if owner["kind"] == "StatefulSet" else os.urandom(3).hex()
        return Pod(self, owner, f"{name}-{suffix}")

    def scale(self, name: str) -> None:
        pods = self.pods.setdefault(name, [])
        wanted = self.owners[name]["spec"]["replicas"] if name in self.owners else 0
        while len(pods) > wanted:
            pods.pop().stop()
        while len(pods) < wanted:
            pods.append(self.start(name, len(pods)))

    def roll(self, name: str) -> None:
        """Replaces the outdated pods, the last one first."""
        owner, pods = self.owners[name], self.pods[name]
        for index, old in reversed(list(enumerate(pods))):
            is_outdated = old.template != owner["spec"]["template"]
            if is_outdated and owner["kind"] == "StatefulSet":
                old.stop()
            if is_outdated:
                pods[index] = self.start(name, index)
            pods[index].await_ready()
            if is_outdated and owner["kind"] == "Deployment":
                old.stop()
            if is_outdated:
                time.sleep(min(owner["spec"].get("minReadySeconds", 0), READY_S_MAX))

    def admin(self, *arguments: str) -> Any:
        done = self.pods["codis-meta"][0].run("codis-admin", "--json", *arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)
