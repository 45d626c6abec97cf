"""Django Channels: messages to single channels and to groups, with the usual channel layer of channels_redis."""

import asyncio
import sys
import uuid

from channels_redis.core import RedisChannelLayer


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def receive(layer, channel):
    return await asyncio.wait_for(layer.receive(channel), 5)


async def check(kind, address, subscribed=lambda name, count: asyncio.sleep(0)):
    room = f"room-{uuid.uuid4().hex}"
    server, client = (kind(hosts=[f"redis://{address}"]) for _ in range(2))
    channels = [await server.new_channel() for _ in range(10)]
    for channel in channels:
        await subscribed(channel, 1)
    waiting = asyncio.create_task(receive(server, channels[0]))
    await asyncio.sleep(0.2)
    await client.send(channels[0], {"type": "hello", "number": 1})
    expect(await waiting, {"type": "hello", "number": 1})
    for i, channel in enumerate(channels):
        await client.send(channel, {"type": "hello", "number": i})
    for i, channel in enumerate(channels):
        expect((await receive(server, channel))["number"], i)

    others = [await client.new_channel() for _ in range(10)]
    for channel in channels:
        await server.group_add(room, channel)
    for channel in others:
        await client.group_add(room, channel)
    await server.group_discard(room, channels[0])
    await subscribed(f"asgi__group__{room}", 2)
    await client.group_send(room, {"type": "chat", "text": "to all"})
    for layer, members in ((server, channels[1:]), (client, others)):
        for channel in members:
            expect(await receive(layer, channel), {"type": "chat", "text": "to all"})
    try:
        expect(await asyncio.wait_for(server.receive(channels[0]), 0.5), "nothing")
    except asyncio.TimeoutError:
        pass
    for layer, members in ((server, channels[1:]), (client, others)):
        for channel in members:
            await layer.group_discard(room, channel)
    for layer in (server, client):
        await getattr(layer, "close_pools", layer.flush)()


if __name__ == "__main__":
    asyncio.run(asyncio.wait_for(check(RedisChannelLayer, sys.argv[1]), 50))
