"""fastapi-cache2: `clear` removes all entries of a namespace, or of the cache, and no others."""

import asyncio
import faulthandler
import sys
import uuid

from cache_fastapi import expect, misses, start
from fastapi_cache import FastAPICache


async def main():
    client = start(*sys.argv[1:])
    names = [uuid.uuid4().hex for _ in range(100)]

    async def both():
        return [await misses(client, kind, names) for kind in ("pages", "users")]

    expect((await both(), await both()), ([100, 100], [0, 0]))
    await FastAPICache.clear(namespace="pages")
    expect(await both(), [100, 0])
    await FastAPICache.clear()
    expect(await both(), [100, 100])


faulthandler.dump_traceback_later(50, exit=True)
asyncio.run(main())
