"""Prefect with prefect-redis: locks, messages, concurrency leases, and the order of events."""

import asyncio
import faulthandler
import os
import sys
import tempfile
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from uuid import uuid4

URL = f"redis://{sys.argv[1]}/{sys.argv[2]}"
home = tempfile.TemporaryDirectory()
# Prefect reads its settings when it is imported, so the imports are in the functions.
os.environ.update(
    DO_NOT_TRACK="1",
    PREFECT_HOME=home.name,
    PREFECT_REDIS_MESSAGING_URL=URL,
    PREFECT_SERVER_ANALYTICS_ENABLED="false",
)


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def check_locks():
    from prefect_redis import RedisLockManager

    one, other = (RedisLockManager(connection_url=URL) for _ in range(2))
    for key in (uuid4().hex for _ in range(5)):
        expect(one.acquire_lock(key, "one"), True)
        expect(other.acquire_lock(key, "other", acquire_timeout=0.1), False)
        one.release_lock(key, "one")
        expect(other.acquire_lock(key, "other", acquire_timeout=5), True)
        other.release_lock(key, "other")


async def check_messages():
    from prefect.server.utilities.messaging import StopConsumer
    from prefect_redis.messaging import Cache, Consumer, Publisher

    topic, received = f"events-{uuid4().hex}", []

    async def handle(message):
        received.append(message.attributes["id"])
        if received[-1] == "last":
            raise StopConsumer(ack=True)

    ids = [str(uuid4()) for _ in range(20)]
    async with Publisher(topic, Cache(topic), deduplicate_by="id") as publisher:
        for each in [*ids, *ids, "last"]:
            await publisher.publish_data(b"event", {"id": each})
    await Consumer(topic, starting_message_id="0").run(handle)
    expect(received, [*ids, "last"])


async def check_leases():
    from prefect.server.concurrency.lease_storage import (
        ConcurrencyLeaseHolder,
        ConcurrencyLimitLeaseMetadata,
    )
    from prefect_redis.lease_storage import ConcurrencyLeaseStorage

    storage = ConcurrencyLeaseStorage()

    async def holders(limit):
        return [lease for lease, _ in await storage.list_holders_for_limit(limit)]

    for _ in range(10):
        limits = [uuid4(), uuid4()]
        holder = ConcurrencyLeaseHolder(type="task_run", id=uuid4())
        metadata = ConcurrencyLimitLeaseMetadata(slots=1, holder=holder)
        lease = (await storage.create_lease(limits, timedelta(0), metadata)).id
        expect([await holders(limit) for limit in limits], [[lease], [lease]])
        expect(lease in await storage.read_expired_lease_ids(), True)
        expect(await storage.renew_lease(lease, timedelta(minutes=1)), True)
        expect(lease in await storage.read_active_lease_ids(), True)
        # Its script computes the keys of the limits. A holder that stays there is no error.
        await storage.revoke_lease(lease)
        expect([await holders(limit) for limit in limits], [[], []])
        expect(await storage.read_lease(lease), None)


async def check_order():
    from prefect.server.events.ordering import EventArrivedEarly
    from prefect.server.events.schemas.events import Event
    from prefect_redis.ordering import CausalOrdering

    # Prefect's server uses this scope.
    ordering, handled = CausalOrdering(scope="triggers"), []

    async def handle(event, depth=0):
        async with ordering.preceding_event_confirmed(handle, event, depth):
            handled.append(event.event)

    for _ in range(5):
        handled.clear()
        events = []
        for state in ("pending", "running", "completed"):
            event = Event(
                id=uuid4(),
                event=state,
                occurred=datetime.now(UTC),
                resource={"prefect.resource.id": "task"},
                follows=events[-1].id if events else None,
            )
            events.append(event.receive())
        for event in reversed(events):
            with suppress(EventArrivedEarly):
                await handle(event)
        expect(handled, ["pending", "running", "completed"])
        expect(await ordering.get_lost_followers(), [])


async def main():
    check_locks()
    await check_messages()
    await check_leases()
    await check_order()


faulthandler.dump_traceback_later(100, exit=True)
asyncio.run(main())
