"""Runs containers as local processes, each with its own address and a read-only root.

The caller must be in network, mount and process namespaces of its own. Their end cleans up.
"""

import contextlib
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

TIMEOUT_S = 120
DOMAIN = "default.svc.cluster.local"
MOUNT_POINTS = "usr dev proc sys data var/lib/codis opt/codis opt/former opt/server"
MOUNT_POINTS += " etc/codis etc/codis-auth etc/codis-tls etc/codis-pod etc/codis-zones"
MOUNT_POINTS += " etc/codis-peer etc/ssl/certs tmp backups"


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def eventually(what: str, holds: Callable[[], object], timeout_s: float = TIMEOUT_S) -> None:
    began = time.monotonic()
    while not holds():
        waited_s = time.monotonic() - began
        assert waited_s < timeout_s, f"waited too long until {what}"
        # Most conditions start a program, which takes the CPU from what they wait for.
        time.sleep(min(0.3 + waited_s / 20, 1))


def folder_of(image: str) -> str:
    """Where the programs of an image are. The machine's own Redis stands for an older server."""
    if image == "codis:0.6":
        return "/opt/former"
    return {"codis": "/opt/codis", "redis": "/usr/bin"}.get(image.split(":")[0], "/opt/server/bin")


class Network:
    """The addresses, the names of hosts, and the files that all containers share."""

    def __init__(self, ipv6: bool) -> None:
        self.ipv6 = ipv6
        self.numbers = itertools.count(2)
        shell(f"""
            mount -t tmpfs tmpfs /run
            ip link set lo up
            ip link add switch address 02:00:00:00:00:01 type bridge
            ip address add {self.subnet(1)} dev switch
            ip link set switch up
            mkdir image && cd image && mkdir -p {MOUNT_POINTS}
            for folder in bin lib lib64; do ln -s usr/$folder .; done
            cp /etc/ssl/certs/ca-certificates.crt etc/ssl/certs
            echo 'hosts: files' >etc/nsswitch.conf
            echo 'search {DOMAIN}' >etc/resolv.conf
            printf '#!/bin/sh\\nexec "$@"\\n' >opt/docker-entrypoint.sh
            chmod +x opt/docker-entrypoint.sh
            mount --rbind -o ro /usr usr
            mount --rbind /dev dev
            mount --rbind /proc proc
            mount --rbind /sys sys
            mount --bind -o ro "$PROGRAMS" opt/codis
            mount --bind -o ro "${{FORMER_PROGRAMS:-$PROGRAMS}}" opt/former
            mount --bind -o ro "$SERVER" opt/server
        """)
        self.publish({})

    def address(self, number: int) -> str:
        return f"fd00::{number}" if self.ipv6 else f"10.0.{number // 256}.{number % 256}"

    def subnet(self, number: int) -> str:
        return self.address(number) + ("/64 nodad" if self.ipv6 else "/16")

    def publish(self, addresses: dict[str, str]) -> None:
        hosts = {"localhost": "127.0.0.1", **addresses}.items()
        Path("hosts").write_text("".join(f"{ip} {name} {name}.{DOMAIN}.\n" for name, ip in hosts))
        os.replace("hosts", "image/etc/hosts")


class Container:
    """It keeps its address and its volumes when its command is started again."""

    def __init__(self, network: Network, name: str, volumes: dict[str, Path]) -> None:
        number = next(network.numbers)
        self.address, self.link = network.address(number), f"pod{number}"
        self.log = Path(f"{name}-{number}.log")
        self.process: subprocess.Popen | None = None
        shell(f"""
            ip netns add {self.link}
            ip link add {self.link} master switch up type veth peer name eth0 netns {self.link}
            ip -n {self.link} address add {network.subnet(number)} dev eth0
            ip -n {self.link} link set eth0 up
            ip -n {self.link} link set lo up
            mkdir {self.link}
            mount --rbind -o ro image {self.link}
        """)
        for path, volume in volumes.items():
            volume.mkdir(parents=True, exist_ok=True)
            shell(f"mount --bind {volume} {self.link}{path}")

    def start(self, image: str, command: list[str], env: dict[str, str], folder: str) -> None:
        self.enter = ["nsenter", f"--net=/run/netns/{self.link}", "unshare", f"--root={self.link}"]
        self.enter.append(f"--wd={folder}")
        self.env = {"PATH": f"{folder_of(image)}:/usr/local/sbin:/usr/bin:/opt", **env}
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                self.enter + command, env=self.env, stdout=log, stderr=log, start_new_session=True
            )

    def run(self, *command: str, timeout_s: int = 60, **env: str) -> subprocess.CompletedProcess:
        command = ("timeout", str(timeout_s), *self.enter, *command)
        return subprocess.run(command, env=self.env | env, capture_output=True, text=True)

    def kill(self) -> None:
        """Ends the command, and all that it has started."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)

    def unplug(self) -> None:
        shell(f"ip link set {self.link} nomaster")


def assert_off_command_lines(password: str) -> None:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # The process may have exited.
            assert password.encode() not in path.read_bytes(), f"{path} shows a password"
