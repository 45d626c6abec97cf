"""Runs containers as local processes, each with its own address and a read-only root.

The caller must be in network, mount and process namespaces of its own. Their end cleans up.
"""

import itertools
import os
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

PATIENCE_S = 90
MOUNT_POINTS = "usr dev proc sys data var/lib/codis opt/codis opt/server"
MOUNT_POINTS += " etc/codis etc/codis-auth etc/codis-tls"


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def eventually(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < end, f"waited too long until {what}"
        time.sleep(0.2)


class Node:
    """The network, the names of hosts, and the files that all containers share."""

    def __init__(self, ipv6: bool) -> None:
        self.ipv6 = ipv6
        self.numbers = itertools.count(2)
        self.hosts: dict[str, str] = {}
        self.lock = threading.Lock()
        shell(f"""
            mount -t tmpfs tmpfs /run
            ip link set lo up
            ip link add switch address 02:00:00:00:00:01 type bridge
            ip address add {self.subnet(1)} dev switch
            ip link set switch up
            mkdir image && cd image && mkdir -p {MOUNT_POINTS}
            for folder in bin lib lib64; do ln -s usr/$folder .; done
            echo 'hosts: files' >etc/nsswitch.conf
            printf '#!/bin/sh\\nexec "$@"\\n' >opt/docker-entrypoint.sh
            chmod +x opt/docker-entrypoint.sh
            mount --rbind -o ro /usr usr
            mount --rbind /dev dev
            mount --rbind /proc proc
            mount --rbind /sys sys
            mount --bind -o ro "$PROGRAMS" opt/codis
            mount --bind -o ro "$SERVER" opt/server
        """)
        self.publish("localhost", "127.0.0.1")

    def address(self, number: int) -> str:
        return f"fd00::{number}" if self.ipv6 else f"10.0.0.{number}"

    def subnet(self, number: int) -> str:
        return self.address(number) + ("/64 nodad" if self.ipv6 else "/24")

    def publish(self, host: str, address: str | None) -> None:
        with self.lock:
            if address:
                self.hosts[host] = address
            else:
                del self.hosts[host]
            Path("hosts").write_text("".join(f"{ip} {name}\n" for name, ip in self.hosts.items()))
            os.replace("hosts", "image/etc/hosts")


class Container:
    """Like a pod, it gets a new address at each start."""

    def __init__(self, node: Node, host: str) -> None:
        self.node, self.host, self.number = node, host, next(node.numbers)
        self.address = node.address(self.number)
        self.log = Path(f"{host}-{self.number}.log")

    def start(
        self, command: list[str], env: dict[str, str], folder: str, volumes: dict[str, Path]
    ) -> None:
        name = f"pod{self.number}"
        shell(f"""
            ip netns add {name}
            ip link add {name} master switch up type veth peer name eth0 netns {name}
            ip -n {name} address add {self.node.subnet(self.number)} dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up
            mkdir {name}
            mount --rbind -o ro image {name}
        """)
        for path, volume in volumes.items():
            volume.mkdir(parents=True, exist_ok=True)
            shell(f"mount --bind {volume} {name}{path}")
        self.enter = ["nsenter", f"--net=/run/netns/{name}", "unshare", f"--root={name}"]
        self.enter.append(f"--wd={folder}")
        self.env = {"PATH": "/opt/codis:/usr/bin:/opt/server/bin:/opt", **env}
        self.node.publish(self.host, self.address)
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                self.enter + command, env=self.env, stdout=log, stderr=log
            )

    def run(self, *command: str, **env: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.enter, *command], env=self.env | env, capture_output=True, text=True, timeout=60
        )

    def wait(self) -> None:
        """Waits for a successful exit. Then the address stops answering."""
        code = self.process.wait(PATIENCE_S)
        assert code == 0, f"{self.host} has exited with {code}:\n{self.log.read_text()[-2000:]}"
        self.node.publish(self.host, None)
        shell(f"ip link del pod{self.number}")


def assert_off_command_lines(password: str) -> None:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            assert password.encode() not in path.read_bytes(), f"{path} shows a password"
        except OSError:
            pass  # The process has exited.
