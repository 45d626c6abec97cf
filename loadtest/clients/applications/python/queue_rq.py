"""RQ: results, retries, dependencies, delayed jobs, several queues by priority, and one worker for all."""

import faulthandler
import sys
import time
from datetime import timedelta

import redis
from rq import Queue, Retry, SimpleWorker, Worker
from rq.job import JobStatus


def add(a, b):
    return a + b


def broken():
    raise ValueError("no good")


def flaky(key, address):
    if redis.Redis.from_url(f"redis://{address}").incr(key) < 3:
        raise ValueError("not yet")
    return "done"


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def main(address):
    host, port = address.rsplit(":", 1)
    connection = redis.Redis(host=host, port=int(port))
    queues = [Queue(name, connection=connection) for name in ("high", "default", "low")]
    for queue in queues:
        queue.empty()
    connection.delete("attempts")
    jobs = [queue.enqueue("queue_rq.add", i, 1) for queue in reversed(queues) for i in range(5)]
    retried = queues[1].enqueue("queue_rq.flaky", "attempts", address, retry=Retry(max=3))
    failed = queues[0].enqueue("queue_rq.broken")
    after = queues[2].enqueue("queue_rq.add", 20, 22, depends_on=[jobs[0], retried])
    late = queues[2].enqueue_in(timedelta(seconds=1), "queue_rq.add", 1, 1)
    many = queues[1].enqueue_many([Queue.prepare_data("queue_rq.add", (i, i)) for i in range(5)])
    expect([len(queue) for queue in queues], [6, 11, 5])
    SimpleWorker(queues, connection=connection).work(burst=True)
    # If a move breaks its WATCH, RQ leaves a dependent job to its next maintenance.
    while after.get_status() == JobStatus.READY_TO_ENQUEUE:
        queues[2].ready_job_registry.cleanup()
        SimpleWorker(queues, connection=connection).work(burst=True)
    expect([job.return_value() for job in jobs], [1, 2, 3, 4, 5] * 3)
    expect([job.return_value() for job in many], [0, 2, 4, 6, 8])
    expect((retried.return_value(), after.return_value()), ("done", 42))
    expect((failed.get_status(), failed.id in queues[0].failed_job_registry), ("failed", True))
    low, high = jobs[0], jobs[-1]
    low.refresh()
    high.refresh()
    expect(high.ended_at <= low.started_at, True)
    expect((late.get_status(), late.id in queues[2].scheduled_job_registry), ("scheduled", True))
    time.sleep(1)
    Worker(queues, connection=connection).work(burst=True, with_scheduler=True)
    expect(late.return_value(), 2)
    failed.delete()


if __name__ == "__main__":
    faulthandler.dump_traceback_later(50, exit=True)
    main(sys.argv[1])
