"""SAQ: results, a retried job, a failing job, delayed jobs, map, and a worker for all."""

import asyncio
import sys
import time
import uuid

from saq import Queue, Worker
from saq.job import Status


async def add(context, *, a, b):
    return a + b


async def flaky(context):
    if context["job"].attempts < 3:
        raise ValueError("not yet")
    return context["job"].attempts


async def broken(context):
    raise ValueError("no good")


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def main(address):
    queue = Queue.from_url(f"redis://{address}", name=f"jobs {uuid.uuid4().hex}")
    await queue.connect()
    jobs = [await queue.enqueue("add", a=i, b=i) for i in range(20)]
    late = await queue.enqueue("add", a=1, b=1, scheduled=int(time.time()) + 2)
    retried = await queue.enqueue("flaky", retries=3)
    failed = await queue.enqueue("broken")
    unique = await queue.enqueue("add", a=20, b=22, key="only one")
    expect(await queue.enqueue("add", a=20, b=22, key="only one"), None)
    expect((await queue.count("queued"), await queue.count("incomplete")), (23, 24))
    # A worker's first sweep races with its first jobs, and aborts them on one Redis too.
    # This sweep takes the lock, so the worker skips its own.
    expect(await queue.sweep(), [])
    worker = Worker(queue, [add, flaky, broken])
    working = asyncio.create_task(worker.start())
    try:
        for job in [*jobs, late, retried, failed, unique]:
            await job.refresh(until_complete=10)
        expect([job.result for job in jobs], [2 * i for i in range(20)])
        expect([job.result for job in (late, retried, unique)], [2, 3, 42])
        expect((failed.status, "no good" in failed.error), (Status.FAILED, True))
        expect(await queue.apply("add", a=2, b=3), 5)
        expect(await queue.map("add", [{"a": i, "b": 1} for i in range(10)]), list(range(1, 11)))
        expect(await queue.count("incomplete"), 0)
    finally:
        await worker.stop()
        working.cancel()
        await asyncio.wait([working], timeout=5)
        await queue.disconnect()


asyncio.run(asyncio.wait_for(main(sys.argv[1]), 50))
