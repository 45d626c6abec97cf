"""Dramatiq: results, retries, priorities, delays, groups, pipelines, a rate limit, and a worker for several queues."""

import faulthandler
import sys
import time
import uuid

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter
from dramatiq.rate_limits.backends import RedisBackend as RateLimits
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import RedisBackend

URL = f"redis://{sys.argv[1]}/0"
broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)
one_at_a_time = ConcurrentRateLimiter(RateLimits(url=URL), f"limit {uuid.uuid4().hex}", limit=1)
tries = []


@dramatiq.actor(store_results=True)
def add(a, b):
    return a + b


@dramatiq.actor(store_results=True, queue_name="emails", priority=10)
def send(name):
    with one_at_a_time.acquire(raise_on_failure=False):
        return f"sent to {name}"


@dramatiq.actor(
    store_results=True, queue_name="reports", max_retries=3, min_backoff=100, max_backoff=200
)
def flaky():
    tries.append(1)
    if len(tries) < 3:
        raise ValueError("not yet")
    return len(tries)


@dramatiq.actor(store_results=True, max_retries=0)
def broken():
    raise ValueError("no good")


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def recover():
    """The script of the broker requeues the messages of a dead worker, and then calls KEYS."""
    queue = f"orphans-{uuid.uuid4().hex}"
    dead = RedisBroker(url=URL)
    dead.enqueue(add.message(1, 2).copy(queue_name=queue))
    lost = next(dead.consume(queue, timeout=100))
    time.sleep(0.1)
    alive = RedisBroker(url=URL, maintenance_chance=1_000_000, heartbeat_timeout=50)
    consumer = alive.consume(queue, timeout=100)
    found = next(consumer)
    expect(found.message_id, lost.message_id)
    consumer.ack(found)
    expect(alive.client.zscore("dramatiq:__heartbeats__", dead.broker_id), None)


def main():
    broker.flush_all()
    jobs = [add.send(i, i) for i in range(20)] + [send.send("me"), flaky.send()]
    late, failed = add.send_with_options(args=(1, 1), delay=1000), broken.send()
    sums = dramatiq.pipeline([add.message(1, 2), add.message(3), add.message(4)]).run()
    several = dramatiq.group([add.message(i, 1) for i in range(10)]).run()
    worker = dramatiq.Worker(broker)
    worker.start()
    try:
        results = [job.get_result(block=True) for job in jobs]
        expect(results, [2 * i for i in range(20)] + ["sent to me", 3])
        expect((late.get_result(block=True), sums.get_result(block=True)), (2, 10))
        expect(list(several.get_results(block=True)), list(range(1, 11)))
        try:
            expect(failed.get_result(block=True), "an error")
        except ResultFailure as error:
            expect("no good" in str(error), True)
    finally:
        worker.stop()


faulthandler.dump_traceback_later(50, exit=True)
main()
recover()
