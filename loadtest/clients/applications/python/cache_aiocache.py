"""aiocache: its Redis cache with many values at once, counters, a decorator and a lock against a rush."""

import asyncio
import sys
import uuid

from aiocache import Cache, cached, multi_cached
from aiocache.lock import RedLock
from aiocache.serializers import JsonSerializer


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def main(address):
    host, port = address.rsplit(":", 1)
    where = {
        "endpoint": host,
        "port": int(port),
        "namespace": uuid.uuid4().hex,
        "serializer": JsonSerializer(),
    }
    cache, calls = Cache(Cache.REDIS, **where), []
    many = {f"key {i}": {"number": i} for i in range(50)}
    expect(await cache.multi_set(list(many.items()), ttl=60), True)
    expect(await cache.multi_get([*many, "none"]), [*many.values(), None])
    expect(await cache.add("new", 1), True)
    try:
        expect(await cache.add("new", 1), "an error")
    except ValueError:
        expect((await cache.increment("new", 4), await cache.get("new")), (5, 5))
    expect(
        (await cache.exists("new"), await cache.expire("new", 10), await cache.delete("new")),
        (True, True, 1),
    )

    @cached(cache=Cache.REDIS, ttl=60, **where)
    async def double(number):
        calls.append(number)
        return 2 * number

    @multi_cached("keys", cache=Cache.REDIS, ttl=60, **where)
    async def squares(keys):
        calls.append(list(keys))
        return {key: int(key) ** 2 for key in keys}

    expect([await double(i) for i in (1, 2, 1, 2)], [2, 4, 2, 4])
    expect(
        (await squares(keys=["1", "2"]), await squares(keys=["2", "3"])),
        ({"1": 1, "2": 4}, {"2": 4, "3": 9}),
    )
    expect(calls, [1, 2, ["1", "2"], ["3"]])

    is_locked = asyncio.Event()

    async def rush(is_first):
        # RedLock does not make a task wait whose refusal arrives before the holder's own reply.
        if not is_first:
            await is_locked.wait()
        async with RedLock(cache, "slow", lease=5):
            is_locked.set()
            if (found := await cache.get("slow")) is None:
                calls.append("slow")
                await asyncio.sleep(0.1)
                await cache.set("slow", found := 42)
            return found

    expect(await asyncio.gather(*(rush(i == 0) for i in range(10))), [42] * 10)
    expect(calls.count("slow"), 1)
    await cache.clear(namespace=where["namespace"])
    expect(await cache.multi_get(list(many)), [None] * 50)
    await cache.close()


asyncio.run(asyncio.wait_for(main(sys.argv[1]), 50))
