"""Starts the services of the Compose file as Docker would."""

import os
import socket
from pathlib import Path

import yaml
from load import call
from node import TIMEOUT_S, Container, Network, assert_off_command_lines, eventually

REPOSITORY = Path(os.environ["REPOSITORY"])


def compose() -> None:
    password = os.urandom(16).hex()
    text = (REPOSITORY / "packaging/docker/compose.yaml").read_text()
    services, network, addresses = yaml.safe_load(text)["services"], Network(ipv6=False), {}

    def start(name: str) -> Container:
        service = services[name]
        folder = "/data" if name.startswith("server") else "/var/lib/codis"
        container = Container(network, name, {folder: Path("volume", name)})
        addresses[name] = container.address
        network.publish(addresses)
        env = {
            variable: password if value.startswith("${CODIS_") else value
            for variable, value in service["environment"].items()
        }
        command = service["command"]
        command = command.split() if isinstance(command, str) else command
        container.start(service["image"], [it.replace("$$", "$") for it in command], env, folder)
        return container

    running = {name: start(name) for name in services if name not in ("proxy", "restore")}
    assert running["create"].process.wait(TIMEOUT_S) == 0
    proxy = start("proxy")
    healthy = (REPOSITORY / "packaging/docker/healthy").read_text()
    eventually("the proxy is healthy", lambda: proxy.run("bash", "-c", healthy).returncode == 0)
    with socket.create_connection((proxy.address, 19000), timeout=20) as link:
        assert call(link, "GET", "fruit").startswith(b"-NOAUTH")
        assert call(link, "AUTH", password) == b"+OK"
        assert call(link, "SET", "fruit", "apple") == b"+OK"
    assert "NOAUTH" in proxy.run("redis-cli", "-h", "server-1", "ping").stdout
    assert_off_command_lines(password)
    # Each `docker compose up` runs it again.
    assert start("create").process.wait(TIMEOUT_S) == 0
