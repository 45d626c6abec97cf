"""pydocket: results, a retry, a delay, a replaced and a cancelled task, and a concurrency limit."""

import asyncio
import faulthandler
import sys
from datetime import UTC, datetime, timedelta

from docket import ConcurrencyLimit, Docket, Retry, Worker

RETRY = Retry(attempts=3)
ONE_PER_CUSTOMER = ConcurrencyLimit("customer", max_concurrent=1)
ran, tries, busy = [], [], set()


async def square(n):
    return n * n


async def note(text):
    ran.append(text)


async def flaky(retry=RETRY):
    tries.append(retry.attempt)
    if retry.attempt < 3:
        raise ValueError("not yet")


async def bill(customer, limit=ONE_PER_CUSTOMER):
    ran.append("overlap" if customer in busy else "bill")
    busy.add(customer)
    await asyncio.sleep(0.05)
    busy.discard(customer)


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


async def main():
    async with Docket(url=f"redis://{sys.argv[1]}/0") as docket:
        squares = [await docket.add(square)(n) for n in range(10)]
        await docket.add(flaky)()
        for _ in range(3):
            await docket.add(bill)(customer=7)
        soon = datetime.now(UTC) + timedelta(seconds=1)
        await docket.add(note, when=soon, key="replaced")("old")
        await docket.replace(note, when=soon, key="replaced")("new")
        await docket.add(note, when=soon, key="cancelled")("cancelled")
        await docket.cancel("cancelled")
        async with Worker(docket) as worker:
            await worker.run_until_finished()
        expect([await task.get_result() for task in squares], [n * n for n in range(10)])
        expect((sorted(ran), tries), (["bill", "bill", "bill", "new"], [1, 2, 3]))
        expect((await docket.snapshot()).total_tasks, 0)


faulthandler.dump_traceback_later(50, exit=True)
asyncio.run(main())
