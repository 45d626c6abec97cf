"""limits: `reset` removes every counter. Its script finds them with KEYS."""

import faulthandler
import sys
import uuid

import limits
from limits.storage import storage_from_string

faulthandler.dump_traceback_later(50, exit=True)
storage = storage_from_string(f"redis://{sys.argv[1]}/{sys.argv[2]}")
fixed = limits.strategies.FixedWindowRateLimiter(storage)
# The keys of this one have hash tags.
sliding = limits.strategies.SlidingWindowCounterRateLimiter(storage)
limit = limits.parse("1 per hour")
callers = [(way, uuid.uuid4().hex) for way in (fixed, sliding) for _ in range(25)]


def admitted():
    return sum(way.hit(limit, user) for way, user in callers)


assert (admitted(), admitted()) == (50, 0)
storage.reset()
again = admitted()
assert again == 50, f"{again} of 50 counters are reset"
