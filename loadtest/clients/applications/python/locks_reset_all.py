"""python-redis-lock: `reset_all` frees every lock. Its script finds them with KEYS."""

import faulthandler
import sys
import uuid

import redis
import redis_lock

faulthandler.dump_traceback_later(50, exit=True)
client = redis.Redis.from_url(f"redis://{sys.argv[1]}/{sys.argv[2]}")
names = [f"lock {uuid.uuid4().hex}" for _ in range(50)]


def acquired():
    return sum(redis_lock.Lock(client, name, expire=60).acquire(blocking=False) for name in names)


assert (acquired(), acquired()) == (50, 0)
redis_lock.reset_all(client)
free = acquired()
assert free == 50, f"{free} of 50 locks are free"
