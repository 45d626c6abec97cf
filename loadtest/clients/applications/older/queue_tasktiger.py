"""TaskTiger: several queues, unique, locked, delayed and cancelled tasks, a retry and a failure."""

import faulthandler
import logging
import sys
import tempfile
import uuid
from datetime import timedelta

from redis import Redis
from tasktiger import Task, TaskTiger, Worker, fixed

ADDRESS, DATABASE = sys.argv[1:]
QUEUES = [f"{name}-{uuid.uuid4().hex}" for name in ("mail", "reports", "images")]
# Each task runs in a process of its own.
journal = tempfile.TemporaryFile("a+")


def noted():
    journal.seek(0)
    return sorted(journal.read().split())


def note(text):
    print(text, file=journal, flush=True)


def flaky():
    note("try")
    if noted().count("try") < 3:
        raise ValueError("not yet")


def broken():
    raise ValueError("no good")


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def main():
    redis = Redis.from_url(f"redis://{ADDRESS}/{DATABASE}", decode_responses=True)
    tiger = TaskTiger(redis, setup_structlog=True)
    tiger.log.setLevel(logging.WARNING)
    mail, reports, images = QUEUES

    def counts():
        stats = tiger.get_queue_stats()
        return [stats.get(queue, {}) for queue in QUEUES]

    for n in range(12):
        tiger.delay(note, args=[f"job-{n}"], queue=QUEUES[n % 3])
    for _ in range(3):
        tiger.delay(note, args=["unique"], queue=mail, unique=True)
    tiger.delay(note, args=["locked"], queue=mail, lock=True)
    tiger.delay(note, args=["late"], queue=reports, when=timedelta(seconds=1))
    tiger.delay(note, args=["cancelled"], queue=reports, when=timedelta(seconds=1)).cancel()
    tiger.delay(flaky, queue=images, retry=True, retry_method=fixed(0.1, 3))
    failed = tiger.delay(broken, queue=images)
    expect(counts(), [{"queued": 6}, {"queued": 4, "scheduled": 1}, {"queued": 6}])

    while any(set(states) - {"error"} for states in counts()):
        Worker(tiger, queues=QUEUES).run(exit_after=timedelta(seconds=2))
    jobs = [f"job-{n}" for n in range(12)]
    expect(noted(), sorted([*jobs, "unique", "locked", "late", "try", "try", "try"]))
    expect(counts(), [{}, {}, {"error": 1}])
    failed = Task.from_id(tiger, images, "error", failed.id, load_executions=1)
    expect(failed.executions[0]["exception_name"], "builtins:ValueError")
    expect((tiger.purge_errored_tasks(queues=QUEUES), counts()), (1, [{}, {}, {}]))


# TaskTiger refuses tasks of `__main__`, so this file imports itself.
if __name__ == "__main__":
    import queue_tasktiger

    faulthandler.dump_traceback_later(50, exit=True)
    queue_tasktiger.main()
