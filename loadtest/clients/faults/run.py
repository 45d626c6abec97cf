"""Runs client libraries in each of their modes during faults: run.py PROGRAMS PACKAGES FOLDER

PROGRAMS has the programs of Codis, PACKAGES has client.mjs with its packages and the built
client.go, and FOLDER gets the logs. See ../README.md.
"""

import faulthandler
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from load import LISTS, Client
from product import DRAIN_SECONDS, Processes, Product, connect, wait_until

MODES = {
    "redis-py": ["standalone", "maintenance", "cluster", "sentinel"],
    "ioredis": ["standalone", "maintenance", "cluster", "sentinel"],
    "node-redis": ["standalone", "maintenance", "cluster", "sentinel"],
    "phpredis": ["standalone", "cluster", "sentinel"],
    "valkey-glide": ["standalone", "cluster"],
    "go-redis": ["sentinel"],
}
# These do not hear of a drain, and leave when their connection closes: the clients of the load
# balancer, and those that do not subscribe to a Sentinel.
NOT_NOTIFIED = {f"{name}/standalone" for name in MODES} | {"redis-py/sentinel", "phpredis/sentinel"}
# It keeps a connection that is in use when +switch-master comes.
NOT_NOTIFIED.add("go-redis/sentinel")
# It crashes on a redirect to a node that it does not know, so it gets none.
KEEPS_ITS_NODES = "phpredis/cluster"


class Test:
    def __init__(self, product, packages):
        self.product, self.failures, self.joined = product, [], None
        # All clients begin with this proxy, and it is the one that drains.
        self.first = product.named_by_sentinel()
        self.others = [proxy for proxy in product.proxies if proxy is not self.first]
        self.reader = connect(self.others[0].port, self.others[0].host)
        self.clients = self.start_clients(packages)
        self.keys = [key for client in self.clients for key in client.keys]
        self.keys += [f"other:{n}" for n in range(500)]
        with self.reader.pipeline(transaction=False) as pipeline:
            for key in self.keys:
                pipeline.rpush(key, 0)
            pipeline.execute()
        for client in self.clients:
            client.thread.start()

    def start_clients(self, packages):
        here = Path(__file__).resolve().parent
        python, node = [sys.executable, here / "client.py"], ["node", packages / "client.mjs"]
        programs = {"redis-py": python, "valkey-glide": python, "ioredis": node, "node-redis": node}
        programs["go-redis"] = [packages / "go-redis"]
        programs["phpredis"] = ["php", "-d", "display_errors=stderr", here / "client.php"]
        proxies = [self.first, *self.others]
        seeds = {
            "standalone": [self.product.start_load_balancer(self.first)],
            "maintenance": [f"{self.first.host}:{self.first.port}"],
            "cluster": [f"{proxy.host}:{proxy.cluster}" for proxy in proxies],
            "sentinel": [f"{proxy.host}:{proxy.sentinel}" for proxy in proxies],
        }
        return [
            Client(self.product.processes, programs[library], library, mode, seeds[mode])
            for library, modes in MODES.items()
            for mode in modes
        ]

    def fail(self, client, text):
        self.failures.append(client.name)
        print(f"error: {client.name}: {text}", flush=True)

    def settle(self, allowed=lambda client: {}):
        """Waits until each client has used all its lists, and checks its errors since last time.

        `allowed` returns how many errors a client may have, by kind, or for `any` kind.
        """
        for client in self.clients:
            client.streak = 0
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline and any(c.streak < 2 * LISTS for c in self.clients):
            time.sleep(0.1)
        for client in self.clients:
            if client.streak < 2 * LISTS:
                self.fail(client, "it does not work after 60 s")
            errors, client.errors = client.errors, []
            kinds, limits = Counter(kind for kind, _ in errors), allowed(client)
            excess = sum((kinds - Counter(limits)).values())
            if kinds["wrong read"] or excess > limits.get("any", 0):
                self.fail(client, f"failed requests: {dict(kinds)}, such as {errors[:3]}")
            elif errors:
                print(f"  {client.name}: {len(errors)} failed: {errors[0][1]}")

    def check_writes(self, may_repeat=False):
        for client in self.clients:
            lost, repeated = client.audit(self.reader)
            if lost:
                self.fail(client, f"acknowledged writes are lost: {lost}")
            if repeated and not may_repeat:
                self.fail(client, f"writes ran twice: {repeated}")

    def check_lists_of_keys(self):
        wanted = Counter(self.keys)
        for client in self.clients:
            for request in ("scan", "keys"):
                reply = client.ask(request)
                got = Counter(reply.get("value", []))
                if got != wanted:
                    wrong = f"{(wanted - got).total()} missing, {(got - wanted).total()} too many"
                    self.fail(client, f"{request}: {reply.get('error', wrong)}")
            if (reply := client.ask("dbsize")) != {"value": len(self.keys)}:
                self.fail(client, f"dbsize: {reply}, but there are {len(self.keys)} keys")

    def users(self, proxies):
        """The names of the clients that each of these proxies serves."""
        with ThreadPoolExecutor(len(proxies)) as pool:
            return list(pool.map(lambda proxy: proxy.clients(2), proxies))

    def check_spread(self, proxies):
        """Clients in cluster mode must use all these proxies."""
        missing = {(c, proxy) for c in self.clients for proxy in proxies if c.mode == "cluster"}
        missing -= {(c, self.joined) for c in self.clients if c.name == KEEPS_ITS_NODES}
        for _ in range(10):
            users = dict(zip(proxies, self.users(proxies), strict=True))
            missing = {(c, proxy) for c, proxy in missing if c.name not in users[proxy]}
            if not missing:
                return
        for client, proxy in missing:
            self.fail(client, f"it does not use {proxy.name}")

    def without_faults(self):
        self.settle()
        self.check_spread(self.product.proxies)
        self.check_lists_of_keys()

    def a_proxy_joins(self):
        self.joined = self.product.add_proxy()
        self.others.append(self.joined)
        # The later steps stop the other two.
        self.reader = connect(self.joined.port, self.joined.host)
        self.check_spread(self.product.proxies)
        self.settle()
        self.check_writes()
        self.check_lists_of_keys()

    def a_master_is_killed(self):
        self.product.kill_master(1)
        self.settle(lambda client: {"write": 1})
        self.check_writes()

    def slots_move(self):
        for source, target in ((2, 1), (1, 2)):
            slots = f"--from-gid {source} --to-gid {target} --count 200"
            self.product.admin(f"slots migrate {slots} --confirm --wait")
        self.settle()
        self.check_writes()
        self.check_lists_of_keys()

    def a_proxy_drains(self):
        [users] = self.users([self.first])
        for client in self.clients:
            if client.name not in users:
                self.fail(client, "it does not use the proxy that is about to drain")
        self.first.terminate()
        deadline = time.monotonic() + DRAIN_SECONDS / 2
        while users - NOT_NOTIFIED and time.monotonic() < deadline:
            [users] = self.users([self.first])
        for client in self.clients:
            if client.name in users - NOT_NOTIFIED:
                self.fail(client, "it does not leave the proxy that drains")
        self.settle()
        self.check_lists_of_keys()
        self.first.terminate()
        wait_until(lambda: self.first.process.poll() is not None, "the proxy has stopped")
        self.settle(lambda client: {"any": int(client.name in NOT_NOTIFIED)})
        self.check_spread(self.others)
        self.check_writes()
        self.check_lists_of_keys()

    def a_proxy_is_killed(self):
        # These know no other proxy than the one that they use.
        for client in [client for client in self.clients if client.mode == "maintenance"]:
            client.stop()
            self.clients.remove(client)
        self.first.start()
        # phpredis crashes if it reads the slots just before a node joins, and connects just after.
        self.settle()
        victim = self.others[0]
        victim.process.kill()
        # Requests fail until the others notice. Libraries send requests in flight again.
        self.settle(lambda client: {"any": sys.maxsize})
        self.check_writes(may_repeat=True)
        self.check_lists_of_keys()

    def redis_benchmark_runs_in_cluster_mode(self):
        """It adds keys, so this step comes last."""
        address = ["-h", self.first.host, "-p", str(self.first.cluster)]
        load = ["--cluster", "--csv", "-n", "2000", "-t", "set,get,mset"]
        command = ["redis-benchmark", *address, *load]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
        assert "Cluster has 2 master nodes" in ran.stdout and '"MSET' in ran.stdout, ran

    def run(self):
        for step in (
            self.without_faults,
            self.a_proxy_joins,
            self.a_master_is_killed,
            self.slots_move,
            self.a_proxy_drains,
            self.a_proxy_is_killed,
            self.redis_benchmark_runs_in_cluster_mode,
        ):
            print(f"faults: {step.__name__.replace('_', ' ')}", flush=True)
            step()


def main():
    programs, packages, folder = (Path(argument).resolve() for argument in sys.argv[1:])
    faulthandler.dump_traceback_later(900, exit=True)
    processes = Processes(folder)
    try:
        test = Test(Product(processes, programs), packages)
        test.run()
    finally:
        processes.kill_all()
    total = sum(map(len, MODES.values()))
    print(f"faults: {total - len(set(test.failures))} of {total} clients pass")
    sys.exit(bool(test.failures))


if __name__ == "__main__":
    main()
