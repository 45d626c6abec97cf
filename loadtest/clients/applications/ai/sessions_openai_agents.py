"""OpenAI Agents SDK: the history of conversations, which two workers share, and its expiry."""

import asyncio
import faulthandler
import sys
import uuid

from agents import set_tracing_disabled
from agents.extensions.memory import RedisSession

ADDRESS, DATABASE = sys.argv[1:]


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def session(name, **options):
    return RedisSession.from_url(name, url=f"redis://{ADDRESS}/{DATABASE}", **options)


def turn(text):
    return [{"role": "user", "content": text}, {"role": "assistant", "content": f"re: {text}"}]


async def converse(name):
    one, other = session(name), session(name)
    await one.add_items(turn("a"))
    await other.add_items(turn("b"))
    expect(await one.get_items(), turn("a") + turn("b"))
    expect(await other.get_items(limit=2), turn("b"))
    expect(await one.pop_item(), turn("b")[1])
    expect(await other.get_items(), turn("a") + turn("b")[:1])
    await other.clear_session()
    expect((await one.get_items(), await one.pop_item()), ([], None))

    # Their transactions conflict, and each must still take effect exactly once.
    await asyncio.gather(one.add_items(turn("c")), other.add_items(turn("d")))
    items = await one.get_items()
    expect(sorted([items[:2], items[2:]], key=str), [turn("c"), turn("d")])
    await one.clear_session()
    await asyncio.gather(one.close(), other.close())


async def main():
    for _ in range(20):
        await converse(str(uuid.uuid4()))
    brief = session(str(uuid.uuid4()), ttl=2)
    await brief.add_items(turn("a"))
    expect(await brief.get_items(), turn("a"))
    await asyncio.sleep(2.5)
    expect(await brief.get_items(), [])
    await brief.close()


faulthandler.dump_traceback_later(50, exit=True)
set_tracing_disabled(True)
asyncio.run(main())
