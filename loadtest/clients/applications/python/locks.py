"""Locks of redis-py and of python-redis-lock: one holder at a time, waiting, renewal and loss."""

import faulthandler
import sys
import threading
import time
import uuid

import redis
import redis_lock
from redis.exceptions import LockNotOwnedError

HOST, PORT = sys.argv[1].rsplit(":", 1)
client = redis.Redis(host=HOST, port=int(PORT))


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def count(make):
    """Counts with several threads, which is right only if one at a time holds the lock."""
    total = [0]

    def add():
        for _ in range(10):
            with make():
                before = total[0]
                time.sleep(0.002)
                total[0] = before + 1

    threads = [threading.Thread(target=add, daemon=True) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(20)
    expect(total[0], 40)


faulthandler.dump_traceback_later(50, exit=True)
# The length of a name decides how far apart the slots of its two keys are.
for name in (f"lock {uuid.uuid4().hex[:length]}" for length in (10, 24, 32)):
    count(lambda: client.lock(name, timeout=10))
    lock, other = client.lock(name, timeout=0.3), client.lock(name, timeout=10)
    expect(
        (lock.acquire(), other.acquire(blocking=False), lock.locked(), lock.owned()),
        (True, False, True, True),
    )
    expect((lock.extend(0.2), lock.reacquire()), (True, True))
    expect((other.acquire(blocking_timeout=5), lock.owned()), (True, False))
    try:
        expect(lock.release(), "an error")
    except LockNotOwnedError:
        other.release()

    count(lambda: redis_lock.Lock(client, name, expire=10))
    lock, other = (
        redis_lock.Lock(client, name, expire=1, auto_renewal=True),
        redis_lock.Lock(client, name, expire=5),
    )
    expect((lock.acquire(), other.acquire(blocking=False)), (True, False))
    time.sleep(1.5)
    expect((other.acquire(timeout=1), lock.locked()), (False, True))
    threading.Timer(0.3, lock.release).start()
    expect(other.acquire(timeout=3), True)
    other.release()
