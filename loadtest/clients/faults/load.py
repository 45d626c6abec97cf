"""The load of one client, and the record of what it saw."""

import itertools
import json
import random
import subprocess
import threading
import time
from collections import Counter

from product import NAME

# Enough that a client in cluster mode has eight on every proxy, which shows that it knows them all.
LISTS = 64
PAUSE_SECONDS = 0.03


class Client:
    """Appends numbers to its lists and reads them back, one request at a time.

    The library runs in a program of its own. That reads a request per line, such as
    `["push", key, value]`, and answers `{"value": ...}` or `{"error": ...}`.
    """

    def __init__(self, processes, program, library, mode, seeds):
        self.library, self.mode, self.name = library, mode, f"{library}/{mode}"
        addresses = ",".join(seeds)
        # Libraries ask for maintenance notifications by default.
        command = [*program, library, mode.replace("maintenance", "standalone"), addresses, NAME]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = processes.start(f"{library}-{mode}", command, **pipes)
        self.keys = [f"list:{self.name}:{n}" for n in range(LISTS)]
        self.acknowledged = {key: [0] for key in self.keys}
        self.failed = {key: [] for key in self.keys}
        # Each is ("write" | "read" | "wrong read", text).
        self.errors = []
        # How many requests have succeeded since the last error.
        self.streak = 0
        self.lock, self.is_stopped = threading.Lock(), False
        self.thread = threading.Thread(target=self.run, daemon=True)

    def ask(self, *request):
        with self.lock:
            try:
                print(json.dumps(request), file=self.process.stdin, flush=True)
                line = self.process.stdout.readline()
            except BrokenPipeError:
                line = ""
        return json.loads(line) if line else {"error": "the client's process has ended"}

    def run(self):
        for number in itertools.count(1):
            if self.is_stopped:
                return
            self.write(self.keys[number % LISTS], number)
            self.read(random.choice(self.keys))
            time.sleep(PAUSE_SECONDS)

    def stop(self):
        self.is_stopped = True
        self.thread.join(60)
        assert not self.thread.is_alive(), f"{self.name} still waits for a reply"

    def write(self, key, number):
        reply = self.ask("push", key, str(number))
        (self.failed if "error" in reply else self.acknowledged)[key].append(number)
        self.record("write", reply.get("error"))

    def read(self, key):
        reply = self.ask("last", key)
        last = self.acknowledged[key][-1]
        # A write that has failed may have run, even after a later one.
        if "error" in reply or reply["value"] in map(str, [last, *self.failed[key]]):
            self.record("read", reply.get("error"))
        else:
            self.record("wrong read", f"{key} ends with {reply['value']}, not with {last}")

    def record(self, kind, error):
        self.streak = 0 if error else self.streak + 1
        if error:
            self.errors.append((kind, error))

    def audit(self, reader):
        """Returns the acknowledged writes that are lost, and the writes that ran twice."""
        lost, repeated = [], []
        for key in self.keys:
            # The client goes on writing, so this comes first.
            acknowledged = list(self.acknowledged[key])
            stored = Counter(map(int, reader.lrange(key, 0, -1)))
            lost += [number for number in acknowledged if number not in stored]
            repeated += [number for number, times in stored.items() if times > 1]
        return lost, repeated
