"""A real etcd, API server, controller manager and scheduler."""

import http.client
import json
import os
import ssl
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from node import Network, eventually, shell

Object = dict[str, Any]

NAMESPACE = "/api/v1/namespaces/default"
CONTROLLERS = "deployment,disruption,endpointslice,garbagecollector,job,persistentvolume-binder"
CONTROLLERS += ",pvc-protection,replicaset,serviceaccount,statefulset,ttl-after-finished"


def start(program: str, *options: str) -> None:
    with open(f"{program}.txt", "w") as log:
        subprocess.Popen([program, *(f"--{it}" for it in options)], stdout=log, stderr=log)


class ControlPlane:
    """With `labels_pods`, it gives pods their zone as Kubernetes does from 1.35 on."""

    def __init__(self, network: Network, labels_pods: bool) -> None:
        here, self.token = Path.cwd(), os.urandom(16).hex()
        shell("""openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -keyout api.key \
            -addext subjectAltName=IP:127.0.0.1 -out api.crt 2>/dev/null""")
        self.tls = ssl.create_default_context(cafile="api.crt")
        Path("tokens").write_text(f"{self.token},operator,1,system:masters\n")
        cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": f"{here}/api.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        Path("kubeconfig").touch(0o600)
        Path("kubeconfig").write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=f"{here}/kubeconfig", HOME=str(here))

        start("etcd", "data-dir=etcd", "unsafe-no-fsync")
        start(
            "kube-apiserver",
            "etcd-servers=http://127.0.0.1:2379",
            f"advertise-address={network.address(1)}",
            f"service-cluster-ip-range={'fd01::/112' if network.ipv6 else '10.1.0.0/24'}",
            *("tls-cert-file=api.crt", "tls-private-key-file=api.key", "token-auth-file=tokens"),
            *("service-account-key-file=api.crt", "service-account-signing-key-file=api.key"),
            *("service-account-issuer=test", "cert-dir=.", "authorization-mode=RBAC"),
            # No controller watches the health of the nodes.
            "disable-admission-plugins=TaintNodesByCondition",
            f"feature-gates=PodTopologyLabelsAdmission={json.dumps(labels_pods)}",
        )
        eventually("the API server is ready", self.is_ready)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("PATCH", NAMESPACE, {"metadata": {"labels": labels}})
        common = ("kubeconfig=kubeconfig", "leader-elect=false", "secure-port=0")
        controllers = (f"controllers={CONTROLLERS}", "flex-volume-plugin-dir=plugins")
        start("kube-controller-manager", *common, *controllers)
        # If the scheduler misses that a claim is bound, it tries that pod again only after this
        # time. The default is as long as Helm waits.
        start("kube-scheduler", *common, "pod-max-in-unschedulable-pods-duration=5s", "v=2")
        eventually("pods can be created", lambda: self.list(f"{NAMESPACE}/serviceaccounts"))

    def send(self, method: str, path: str, body: Object | None = None) -> http.client.HTTPResponse:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        link = http.client.HTTPSConnection("127.0.0.1", 6443, context=self.tls)
        link.request(method, path, body and json.dumps(body), headers)
        return link.getresponse()

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        return json.load(self.send(method, path, body))

    def list(self, path: str) -> list[Object]:
        return self.call("GET", path)["items"]

    def is_ready(self) -> bool:
        try:
            return self.send("GET", "/readyz").status == 200
        except OSError:
            return False

    def watch(self, path: str, changed: Callable[[Object, bool], None]) -> None:
        """Calls `changed` with each version of the objects, and whether that is the last."""

        def follow() -> None:
            # A scenario ends before the server closes this.
            for line in self.send("GET", f"{path}?watch=true&resourceVersion=0"):
                event = json.loads(line)
                changed(event["object"], event["type"] == "DELETED")

        threading.Thread(target=follow, daemon=True).start()
