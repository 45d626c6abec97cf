"""Clients that notice lost writes."""

import contextlib
import os
import random
import select
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from node import eventually

Connect = Callable[[], socket.socket]

DISCONNECTED = b"disconnected"


def call(link: socket.socket, *words: str) -> bytes:
    """Sends a command whose reply is one line."""
    parts = (f"${len(word.encode())}\r\n{word}\r\n" for word in words)
    link.sendall(f"*{len(words)}\r\n{''.join(parts)}".encode())
    reply = b""
    while not reply.endswith(b"\n"):
        if not (more := link.recv(4096)):
            raise ConnectionResetError
        reply += more
    return reply.strip()


def log_in(addresses: list[str], port: int, password: str, ca: str | None) -> socket.socket:
    """Connects to one of the proxies, as through the Service."""
    if not addresses:
        raise ConnectionRefusedError
    link = socket.create_connection((random.choice(addresses), port), timeout=20)
    if ca:
        link = ssl.create_default_context(cadata=ca).wrap_socket(link, server_hostname="codis")
    assert call(link, "PING").startswith(b"-NOAUTH")
    assert call(link, "AUTH", password) == b"+OK"
    return link


def relay(client: socket.socket, connect: Connect) -> None:
    with contextlib.suppress(OSError), client, connect() as proxy:
        while True:
            for source in select.select([client, proxy], [], [])[0]:
                if not (data := source.recv(1 << 16)):
                    return
                (proxy if source is client else client).sendall(data)


def listen(connect: Connect) -> str:
    """Opens a port for `codis-loadtest check`, which has neither passwords nor TLS."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept() -> None:
        while True:
            client = listener.accept()[0]
            threading.Thread(target=relay, args=(client, connect), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"127.0.0.1:{listener.getsockname()[1]}"


@contextlib.contextmanager
def checked_load(connect: Connect) -> Iterator[list[bytes]]:
    """Repeats short checks, and writes keys that must all exist at the end.

    Yields the error replies to these writes, and DISCONNECTED for each lost connection.
    """
    command = [f"{os.environ['PROGRAMS']}/codis-loadtest", "check", "--target", listen(connect)]
    command += ["--duration=3s", "--clients=4", "--rate=400"]
    done = threading.Event()
    written: list[str] = []
    errors: list[bytes] = []

    def check() -> None:
        while not done.is_set():
            result = subprocess.run(command, capture_output=True, text=True, timeout=120)
            assert result.returncode == 0, result.stdout + result.stderr

    def write() -> None:
        while not done.wait(0.05):
            try:
                with connect() as link:
                    while not done.wait(0.005):
                        key = os.urandom(8).hex()
                        if (reply := call(link, "SET", key, "1")) == b"+OK":
                            written.append(key)
                        else:
                            errors.append(reply)
            except OSError:
                errors.append(DISCONNECTED)

    with ThreadPoolExecutor() as threads:
        clients = [threads.submit(check), threads.submit(write)]
        try:
            eventually("keys are written", lambda: len(written) > 50)
            yield errors
        finally:
            done.set()
        for client in clients:
            client.result()
    with connect() as link:
        found = call(link, "EXISTS", *written)
    assert found == b":%d" % len(written), f"{found!r} of {len(written)} written keys exist"
