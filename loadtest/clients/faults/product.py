"""A product on loopback whose processes can be killed and drained, with HAProxy in front of it."""

import json
import random
import re
import signal
import socket
import subprocess
import time

import redis

NAME = "clients"
# Another one joins later.
PROXIES = 2
GROUPS = 2
# With `write_acks=1`, a group needs a replica after its failover too.
REPLICAS = 2
# Longer than the tests wait for clients to leave. A second SIGTERM ends it.
DRAIN_SECONDS = 60
# The address of HAProxy, also as the source of its connections.
BALANCER = "127.0.0.9"


def wait_until(condition, what, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s until {what}")
        time.sleep(0.1)


def free_ports(count):
    """Yields ports below those that the kernel gives to outgoing connections."""
    start = random.randrange(11000, 21000)
    for port in range(start, start + count):
        with socket.socket() as probe:
            try:
                # This fails if the port is used at any address.
                probe.bind(("", port))
            except OSError:
                continue
        yield port


def listens(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def connect(port, host="127.0.0.1"):
    return redis.Redis(host, port, protocol=2, decode_responses=True, socket_timeout=30)


class Processes:
    """Starts processes with their output in a folder, and kills them at the end."""

    def __init__(self, folder):
        self.folder, self.started, self.ports = folder, [], free_ports(1000)

    def start(self, name, command, **streams):
        with open(self.folder / f"{name}.log", "a") as log:
            # The kernel kills it if this program is killed.
            command = ["setpriv", "--pdeathsig", "KILL", "--", *map(str, command)]
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | streams
            self.started.append(subprocess.Popen(command, cwd=self.folder, text=True, **streams))
        return self.started[-1]

    def serve(self, name, command, port, host="127.0.0.1"):
        process = self.start(name, command)
        wait_until(lambda: process.poll() is not None or listens(host, port), f"{name} listens")
        if process.poll() is not None:
            raise RuntimeError(f"{name} has ended: {(self.folder / f'{name}.log').read_text()}")
        return process

    def write(self, name, settings):
        lines = [f"{key} = {json.dumps(value)}\n" for key, value in settings.items()]
        (self.folder / name).write_text("".join(lines))
        return name

    def kill_all(self):
        for process in reversed(self.started):
            process.kill()
            process.wait()


class Proxy:
    """Proxies have the same ports on different hosts: redis-py takes only the host from MOVING."""

    def __init__(self, number, ports, processes, programs, meta):
        name, host = f"proxy-{number}", f"127.0.0.{number + 1}"
        self.name, self.host, self.processes = name, host, processes
        self.port, self.admin, self.cluster, self.sentinel = ports
        settings = {
            "product_name": NAME,
            "proxy_addr": f"{host}:{self.port}",
            "admin_addr": f"{host}:{self.admin}",
            "proxy_cluster_addr": f"{host}:{self.cluster}",
            "proxy_sentinel_addr": f"{host}:{self.sentinel}",
            "proxy_protocol_from": [BALANCER],
            "meta_addr": [meta],
            "data_dir": name,
            "drain_time": f"{DRAIN_SECONDS}s",
        }
        config = processes.write(f"{name}.toml", settings)
        self.command = [programs / "codis-proxy", "--ncpu=1", "-c", config]
        self.start()

    def start(self):
        self.process = self.processes.serve(self.name, self.command, self.port, self.host)

    def terminate(self):
        self.process.terminate()

    def clients(self, seconds):
        """The clients that use their lists through this proxy within this time, by MONITOR."""
        seen, deadline = b"", time.monotonic() + seconds
        with socket.create_connection((self.host, self.port)) as monitor:
            monitor.sendall(b"MONITOR\r\n")
            while (left := deadline - time.monotonic()) > 0:
                monitor.settimeout(left)
                try:
                    seen += monitor.recv(1 << 16)
                except TimeoutError:
                    break
        assert seen.startswith(b"+OK"), f"{self.name} answers MONITOR with {seen!r}"
        return set(re.findall(r'"list:([^:"]+):', seen.decode()))


class Product:
    def __init__(self, processes, programs):
        self.processes, self.programs = processes, programs
        port = next(processes.ports)
        self.meta = f"127.0.0.1:{port}"
        settings = {"product_name": NAME, "admin_addr": self.meta, "data_dir": "meta"}
        config = processes.write("meta.toml", settings)
        processes.serve("meta", [programs / "codis-meta", "-c", config], port)
        self.groups = {gid: self.add_group(gid) for gid in range(1, GROUPS + 1)}
        self.admin("config set write_acks=1 maint_notifications=true")
        self.ports, self.proxies = [next(processes.ports) for _ in range(4)], []
        for _ in range(PROXIES):
            self.add_proxy()
        for gid in self.groups:
            wait_until(lambda gid=gid: self.replicas(gid) == REPLICAS, f"group {gid} has replicas")
        wait_until(lambda: self.admin("status", check=False) == 0, "the product has no problem")

    def admin(self, arguments, check=True):
        command = [self.programs / "codis-admin", "--meta", self.meta, *arguments.split()]
        done = subprocess.run(command, capture_output=True, text=True, timeout=150)
        if check and done.returncode:
            raise RuntimeError(f"codis-admin {arguments}: {done.stdout}{done.stderr}")
        return done.returncode

    def add_proxy(self):
        number = len(self.proxies) + 1
        self.proxies.append(Proxy(number, self.ports, self.processes, self.programs, self.meta))
        return self.proxies[-1]

    def add_group(self, gid):
        """Returns the process of each server, by its port."""
        self.admin(f"group create --gid {gid}")
        servers = {}
        for _ in range(1 + REPLICAS):
            port = next(self.processes.ports)
            name = f"redis-{port}"
            command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", ""]
            command += ["--dbfilename", f"{name}.rdb", "--repl-diskless-sync-delay", 0]
            servers[port] = self.processes.serve(name, command, port)
            self.admin(f"group add --gid {gid} --addr 127.0.0.1:{port}")
        for port in list(servers)[1:]:
            self.admin(f"group sync --addr 127.0.0.1:{port} --confirm --detach")
        first, last = (gid - 1) * 1024 // GROUPS, gid * 1024 // GROUPS - 1
        self.admin(f"slots assign --beg {first} --end {last} --gid {gid}")
        return servers

    def master(self, gid):
        masters = [port for port in self.groups[gid] if connect(port).role()[0] == "master"]
        return masters[0] if len(masters) == 1 else None

    def replicas(self, gid):
        """How many replicas follow the master."""
        master = self.master(gid)
        return len(connect(master).role()[2]) if master else 0

    def kill_master(self, gid):
        master = self.groups[gid].pop(self.master(gid))
        # Meanwhile each client comes to a key of this master, so that its request is in flight.
        master.send_signal(signal.SIGSTOP)
        time.sleep(0.4)
        master.kill()
        wait_until(lambda: self.replicas(gid) == REPLICAS - 1, f"group {gid} has a new master")

    def named_by_sentinel(self):
        host, _ = connect(self.proxies[0].sentinel, self.proxies[0].host).execute_command(
            "SENTINEL", "get-master-addr-by-name", NAME
        )
        return next(proxy for proxy in self.proxies if proxy.host == host)

    def start_load_balancer(self, preferred):
        """Starts HAProxy, which uses the preferred proxy while it is healthy. Returns its address.

        It sends the PROXY protocol. Otherwise MOVING would take clients away from it.
        """
        port = next(self.processes.ports)
        lines = ["listen proxies", f"bind {BALANCER}:{port}", "option httpchk GET /healthz"]
        lines += ["option redispatch 1", "timeout connect 5s", "timeout client 1h"]
        lines += ["timeout server 1h", "timeout check 5s", f"source {BALANCER}"]
        for proxy in self.proxies:
            check = f"check port {proxy.admin} inter 500ms fall 2 rise 1"
            backup = "" if proxy is preferred else "backup"
            address = f"{proxy.host}:{proxy.port}"
            lines.append(f"server {proxy.name} {address} send-proxy-v2 {check} {backup}")
        (self.processes.folder / "haproxy.cfg").write_text("\n".join(lines) + "\n")
        self.processes.serve("haproxy", ["haproxy", "-db", "-f", "haproxy.cfg"], port, BALANCER)
        return f"{BALANCER}:{port}"
