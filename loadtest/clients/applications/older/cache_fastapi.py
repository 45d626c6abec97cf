"""fastapi-cache2: cached endpoints, ETags and expiry.

It hides errors of Redis and runs the endpoint again, so the calls are counted.
"""

import asyncio
import faulthandler
import sys
import uuid

import httpx
from fastapi import FastAPI
from fastapi_cache import FastAPICache
from fastapi_cache.backends.redis import RedisBackend
from fastapi_cache.decorator import cache
from redis.asyncio import Redis

app = FastAPI()
calls = []


@app.get("/pages/{name}")
@cache(namespace="pages", expire=60)
async def page(name: str):
    calls.append(name)
    return {"page": name}


@app.get("/news/{name}")
@cache(namespace="news", expire=1)
async def news(name: str):
    calls.append(name)
    return {"news": name}


@app.get("/users/{name}")
@cache(namespace="users", expire=60)
async def user(name: str):
    calls.append(name)
    return {"user": name}


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def start(address, database):
    """Connects the cache, and returns a client of the application."""
    redis = Redis.from_url(f"redis://{address}/{database}")
    FastAPICache.init(RedisBackend(redis), prefix="fastapi-cache")
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app")


async def misses(client, kind, names):
    """Requests each name, and returns how many were not in the cache."""
    calls.clear()
    for name in names:
        expect(list((await client.get(f"/{kind}/{name}")).json().values()), [name])
    return len(calls)


async def main():
    client = start(*sys.argv[1:])
    names = [uuid.uuid4().hex for _ in range(100)]
    expect([await misses(client, "pages", names) for _ in range(2)], [100, 0])
    etag = (await client.get(f"/pages/{names[0]}")).headers["ETag"]
    again = await client.get(f"/pages/{names[0]}", headers={"If-None-Match": etag})
    expect(again.status_code, 304)
    expect(await misses(client, "news", names[:10]), 10)
    await asyncio.sleep(1.5)
    expect(await misses(client, "news", names[:10]), 10)


if __name__ == "__main__":
    faulthandler.dump_traceback_later(50, exit=True)
    asyncio.run(main())
