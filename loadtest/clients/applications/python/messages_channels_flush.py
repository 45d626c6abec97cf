"""Django Channels: `flush` removes every message and group. Its script finds them with KEYS."""

import asyncio
import sys
import uuid

from channels_redis.core import RedisChannelLayer
from redis.asyncio import Redis


async def main(url):
    layer, redis = RedisChannelLayer(hosts=[url]), Redis.from_url(url)
    for name in (uuid.uuid4().hex for _ in range(25)):
        await layer.send(f"worker-{name}", {"type": "hello"})
        await layer.group_add(f"room-{name}", await layer.new_channel())
    assert len(await redis.keys("asgi*")) >= 50
    await layer.flush()
    left = await redis.keys("asgi*")
    assert not left, f"{len(left)} keys are left"
    await redis.aclose()


asyncio.run(asyncio.wait_for(main(f"redis://{sys.argv[1]}/{sys.argv[2]}"), 50))
