"""limits: every way to count (fixed, moving and sliding window), with and without asyncio."""

import asyncio
import faulthandler
import inspect
import sys
import uuid

import limits
import limits.aio
from limits.storage import storage_from_string

WAYS = ("FixedWindowRateLimiter", "MovingWindowRateLimiter", "SlidingWindowCounterRateLimiter")


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def result(value):
    return await value if inspect.isawaitable(value) else value


async def check(limiter, name):
    limit = limits.parse("5 per hour")
    for user in (f"{name} {uuid.uuid4().hex}" for _ in range(10)):
        expect(await result(limiter.test(limit, user)), True)
        expect([await result(limiter.hit(limit, user)) for _ in range(7)], [True] * 5 + [False] * 2)
        expect((await result(limiter.get_window_stats(limit, user))).remaining, 0)
        expect(await result(limiter.test(limit, user)), False)
        await result(limiter.clear(limit, user))
        expect(await result(limiter.hit(limit, user, cost=3)), True)
        expect((await result(limiter.get_window_stats(limit, user))).remaining, 2)


async def main(address):
    storage = storage_from_string(f"redis://{address}")
    expect(storage.check(), True)
    for way in WAYS:
        await check(getattr(limits.strategies, way)(storage), way)
    storage = storage_from_string(f"async+redis://{address}", implementation="redispy")
    for way in WAYS:
        await check(getattr(limits.aio.strategies, way)(storage), way)


faulthandler.dump_traceback_later(50, exit=True)
asyncio.run(main(sys.argv[1]))
