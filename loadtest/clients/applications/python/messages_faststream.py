"""FastStream: handlers of channels, patterns, lists and streams with a consumer group, chains, and requests."""

import asyncio
import sys
import uuid

from faststream.redis import ListSub, PubSub, RedisBroker, StreamSub

ID = uuid.uuid4().hex


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def main(address):
    broker, got = RedisBroker(f"redis://{address}"), {}

    def note(kind, number):
        got.setdefault(kind, []).append(number)

    @broker.subscriber(f"channel {ID}")
    @broker.publisher(list=f"list {ID}")
    async def channel(number: int) -> int:
        note("channel", number)
        return number + 100

    @broker.subscriber(channel=PubSub(f"pattern {ID} *", pattern=True))
    async def pattern(number: int):
        note("pattern", number)

    @broker.subscriber(list=f"list {ID}")
    async def one(number: int):
        note("list", number)

    @broker.subscriber(list=ListSub(f"batch {ID}", batch=True))
    async def batch(numbers: list[int]):
        got.setdefault("batch", []).extend(numbers)

    @broker.subscriber(stream=StreamSub(f"stream {ID}", group="group", consumer="me"))
    async def stream(number: int):
        note("stream", number)

    @broker.subscriber(f"double {ID}")
    async def double(number: int) -> int:
        return number * 2

    async with broker:
        await broker.start()
        for i in range(10):
            await broker.publish(i, f"channel {ID}")
            await broker.publish(i, f"pattern {ID} {i}")
            await broker.publish(i, stream=f"stream {ID}")
        await broker.publish_batch(*range(10), list=f"batch {ID}")
        try:
            answer = await broker.request(21, f"double {ID}", timeout=5)
        except TimeoutError:
            # It does not wait for the reply to SUBSCRIBE, so the answer can arrive before that.
            answer = await broker.request(21, f"double {ID}", timeout=5)
        expect(await answer.decode(), 42)
        for _ in range(50):
            if sum(map(len, got.values())) == 50:
                break
            await asyncio.sleep(0.1)
    numbers = list(range(10))
    wanted = dict.fromkeys(("channel", "pattern", "batch", "stream"), numbers)
    wanted["list"] = [i + 100 for i in numbers]
    expect({kind: sorted(got.get(kind, [])) for kind in wanted}, wanted)


asyncio.run(asyncio.wait_for(main(sys.argv[1]), 50))
