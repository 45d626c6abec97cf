"""Stands in for the kubelets, the storage and the name server of a cluster."""

import base64
import http.client
import os
import random
import re
import ssl
import subprocess
import threading
import time
from pathlib import Path

from control_plane import NAMESPACE, ControlPlane, Object
from node import Container, Network

ZONE = "topology.kubernetes.io/zone"


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def expand(text: str, env: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda it: env.get(it[1], it[0]) if it[1] else "$", text)


def write(folder: Path, files: dict[str, bytes]) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    for name, data in files.items():
        new = Path(f"new-{threading.get_ident()}")
        new.write_bytes(data)
        os.replace(new, folder / name)
    return folder


class Pod(threading.Thread):
    """Runs a pod that has got a node, and reports its status."""

    def __init__(self, nodes: "Nodes", pod: Object) -> None:
        super().__init__(daemon=True)
        self.nodes, self.metadata, self.spec = nodes, pod["metadata"], pod["spec"]
        self.name, self.node = self.metadata["name"], self.spec["nodeName"]
        (self.main,) = self.spec["containers"]
        self.container: Container | None = None
        self.deleted, self.grace_s = threading.Event(), 0
        self.is_ready, self.since, self.is_lost = False, now(), False

    def files(self, kind: str, name: str, is_optional: bool) -> dict[str, bytes]:
        found = self.nodes.api.call("GET", f"{NAMESPACE}/{kind}/{name}")
        data = found.get("data", {}) if is_optional else found["data"]
        decode = base64.b64decode if kind == "secrets" else str.encode
        return {key: decode(text) for key, text in data.items()}

    def volume(self, volume: Object) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            return Path("claims", claim["claimName"])
        files = {}
        if source := volume.get("configMap"):
            files = self.files("configmaps", source["name"], source.get("optional"))
        elif source := volume.get("secret"):
            files = self.files("secrets", source["secretName"], source.get("optional"))
        for item in volume.get("downwardAPI", {}).get("items", []):
            label = item["fieldRef"]["fieldPath"].split("'")[1]
            files[item["path"]] = self.metadata["labels"].get(label, "").encode()
        return write(Path("volumes", self.metadata["uid"], volume["name"]), files)

    def mounts(self) -> dict[str, Path]:
        """Also brings the files of ConfigMaps and Secrets up to date."""
        volumes = {it["name"]: self.volume(it) for it in self.spec.get("volumes", [])}
        return {it["mountPath"]: volumes[it["name"]] for it in self.main.get("volumeMounts", [])}

    def launch(self) -> None:
        """Raises KeyError while a ConfigMap or a Secret is missing."""
        mounts = self.mounts()
        self.container = self.container or Container(self.nodes.network, self.name, mounts)
        fields = {"metadata.name": self.name, "spec.nodeName": self.node}
        fields["status.podIP"] = self.container.address
        env: dict[str, str] = {}
        for variable in self.main["env"]:
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                env[variable["name"]] = fields[source["fieldRef"]["fieldPath"]]
            elif key := source.get("secretKeyRef"):
                secret = self.files("secrets", key["name"], key.get("optional"))
                if key["key"] in secret or not key.get("optional"):
                    env[variable["name"]] = secret[key["key"]].decode()
            else:
                env[variable["name"]] = expand(variable.get("value", ""), env)
        for first in self.spec.get("initContainers", []):
            self.container.start(first["image"], first["command"], {}, "/")
            assert self.container.process.wait() == 0, self.container.log.read_text()
        command = [expand(word, env) for word in self.main["command"] + self.main.get("args", [])]
        self.container.start(self.main["image"], command, env, self.main.get("workingDir", "/"))

    def report(self, phase: str, is_ready: bool = False) -> None:
        if is_ready != self.is_ready:
            self.is_ready, self.since = is_ready, now()
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": self.since}
        status: Object = {"phase": phase, "conditions": [ready]}
        if self.container:
            status |= {"podIP": self.container.address, "podIPs": [{"ip": self.container.address}]}
        body = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
        self.nodes.api.call("PATCH", f"{NAMESPACE}/pods/{self.name}/status", body)

    def passes(self, probe: Object) -> bool:
        timeout_s = probe["timeoutSeconds"]
        if "exec" in probe:
            return not self.container.run(*probe["exec"]["command"], timeout_s=timeout_s).returncode
        get, host = probe["httpGet"], self.container.address
        (port,) = (it["containerPort"] for it in self.main["ports"] if it["name"] == get["port"])
        link = http.client.HTTPConnection(host, port, timeout=timeout_s)
        if get["scheme"] == "HTTPS":
            # The kubelet does not check certificates either.
            unchecked = ssl._create_unverified_context()
            link = http.client.HTTPSConnection(host, port, timeout=timeout_s, context=unchecked)
        try:
            link.request("GET", get["path"])
            return link.getresponse().status == 200
        except OSError:
            return False
        finally:
            link.close()

    def supervise(self) -> None:
        """Probes the container until it exits, or the pod is deleted."""
        probe, failures, due = self.main.get("readinessProbe"), 0, time.monotonic() + 1
        self.report("Running", not probe)
        while self.container.process.poll() is None and not self.deleted.wait(0.2):
            if probe and time.monotonic() >= due:
                due += probe["periodSeconds"]
                failures = 0 if self.passes(probe) else failures + 1
                is_ready = not failures or self.is_ready and failures < probe["failureThreshold"]
                if is_ready != self.is_ready:
                    self.report("Running", is_ready)

    def terminate(self) -> None:
        end = time.monotonic() + self.grace_s
        if hook := self.main.get("lifecycle", {}).get("preStop"):
            self.container.run(*hook["exec"]["command"], timeout_s=max(1, self.grace_s))
        self.container.process.terminate()
        try:
            self.container.process.wait(max(2, end - time.monotonic()))
        except subprocess.TimeoutExpired:
            print(f"{self.name} is killed at the end of its grace period", flush=True)

    def run(self) -> None:
        code = 1
        while not self.deleted.wait(0.5) and not self.is_lost:
            try:
                self.launch()
            except KeyError:
                continue
            self.supervise()
            if self.container.process.poll() is None:
                self.terminate()
            self.container.kill()
            code = self.container.process.wait()
            if self.spec["restartPolicy"] == "Never" or self.is_lost:
                break
            self.report("Running")
            self.deleted.wait(5)
        if self.container:
            self.container.unplug()
        if not self.is_lost:
            self.report("Failed" if code else "Succeeded")
            self.deleted.wait()
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
            self.nodes.api.call("DELETE", f"{NAMESPACE}/pods/{self.name}", options)


class Nodes:
    """One node per letter of `zones`. Names keep their answers for up to `cache_s`."""

    def __init__(self, api: ControlPlane, network: Network, zones: str) -> None:
        self.api, self.network, self.cache_s = api, network, 0
        self.pods: dict[str, Pod] = {}
        self.slices: dict[str, Object] = {}
        for number, zone in enumerate(zones):
            self.add(f"node-{number}", zone)
        api.watch(f"{NAMESPACE}/pods", self.on_pod)
        api.watch(f"{NAMESPACE}/persistentvolumeclaims", self.on_claim)
        for kind in ("configmaps", "secrets"):
            api.watch(f"{NAMESPACE}/{kind}", self.on_files)
        api.watch("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", self.on_slice)
        threading.Thread(target=self.serve_names, daemon=True).start()

    def add(self, name: str, zone: str) -> None:
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE: zone}}
        status = {"capacity": {"cpu": "32", "memory": "128Gi", "pods": "110"}}
        self.api.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})

    def running(self, part: str = "") -> list[Pod]:
        """The pods with this in their name, by name."""
        pods = [it for it in list(self.pods.values()) if part in it.name and it.container]
        pods = [it for it in pods if it.container.process and it.container.process.poll() is None]
        return sorted(pods, key=lambda it: it.name)

    def power_off(self, pods: list[Pod]) -> None:
        """They send no further packet, and the API server does not hear of it."""
        for pod in pods:
            pod.is_lost = True
            pod.container.unplug()
            pod.container.kill()

    def on_pod(self, pod: Object, is_gone: bool) -> None:
        uid = pod["metadata"]["uid"]
        if uid not in self.pods and pod["spec"].get("nodeName"):
            self.pods[uid] = Pod(self, pod)
            self.pods[uid].start()
        if uid in self.pods and (is_gone or "deletionTimestamp" in pod["metadata"]):
            self.pods[uid].grace_s = pod["metadata"].get("deletionGracePeriodSeconds", 0)
            self.pods[uid].deleted.set()

    def on_claim(self, claim: Object, is_gone: bool) -> None:
        if not is_gone and not claim["spec"].get("volumeName"):
            metadata, spec = claim["metadata"], claim["spec"]
            volume = {"capacity": spec["resources"]["requests"], "hostPath": {"path": "/unused"}}
            volume["accessModes"] = spec["accessModes"]
            volume["claimRef"] = {key: metadata[key] for key in ("namespace", "name", "uid")}
            body = {"metadata": {"name": metadata["uid"]}, "spec": volume}
            self.api.call("POST", "/api/v1/persistentvolumes", body)

    def on_files(self, source: Object, is_gone: bool) -> None:
        name = f"'{source['metadata']['name']}'"
        for pod in self.running():
            if not is_gone and name in str(pod.spec.get("volumes")):
                try:
                    pod.mounts()
                except KeyError:
                    continue  # The release is being uninstalled.

    def on_slice(self, endpoints: Object, is_gone: bool) -> None:
        self.slices[endpoints["metadata"]["name"]] = endpoints | (
            {"endpoints": None} if is_gone else {}
        )

    def endpoints(self) -> list[tuple[str, str | None, str]]:
        """The Service, the host name and the address of each ready endpoint."""
        return [
            (labels["kubernetes.io/service-name"], it.get("hostname"), it["addresses"][0])
            for one in list(self.slices.values())
            for labels in [one["metadata"]["labels"]]
            for it in one["endpoints"] or []
            if it["conditions"]["ready"]
        ]

    def serve_names(self) -> None:
        answers: dict[str, str | None] = {}
        expiries: dict[str, float] = {}
        while True:
            time.sleep(0.2)
            true = {f"{host}.{service}": ip for service, host, ip in self.endpoints() if host}
            for name in true | answers:
                if expiries.get(name, 0) <= time.monotonic():
                    answers[name] = true.get(name)
                    expiries[name] = time.monotonic() + self.cache_s * random.uniform(0.5, 1)
            self.network.publish({name: ip for name, ip in answers.items() if ip})
