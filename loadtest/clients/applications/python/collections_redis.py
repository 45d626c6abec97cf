"""redis-collections: dictionaries, counters, lists, deques and sets, alone and with each other."""

import faulthandler
import sys

from redis import StrictRedis
from redis_collections import (
    Counter,
    DefaultDict,
    Deque,
    Dict,
    List,
    LRUDict,
    Set,
    SortedSetCounter,
    SyncableDict,
)

redis = StrictRedis.from_url(f"redis://{sys.argv[1]}/{sys.argv[2]}")


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def check():
    names = Dict({"a": 1, "b": [2]}, redis=redis)
    names.update(c=3)
    expect(
        (names.pop("a"), names.setdefault("d", 4), dict(names)), (1, 4, {"b": [2], "c": 3, "d": 4})
    )
    groups = DefaultDict(int, redis=redis)
    groups["x"] += 5
    expect(groups["x"], 5)
    letters = Counter("abca", redis=redis)
    letters.update("aab")
    expect((letters.most_common(1), (letters + Counter("z", redis=redis))["a"]), ([("a", 4)], 4))
    numbers = List([3, 1, 2], redis=redis)
    numbers.extend(List([9, 8], redis=redis))
    numbers.insert(1, 7)
    numbers.sort()
    expect((numbers[1:3], numbers.pop(0), len(numbers), numbers.index(9)), ([2, 3], 1, 5, 4))
    ring = Deque([1, 2, 3], maxlen=3, redis=redis)
    ring.appendleft(0)
    ring.rotate(1)
    expect(list(ring), [2, 0, 1])
    some, other = Set({1, 2, 3}, redis=redis), Set({3, 4}, redis=redis)
    expect((set(some | other), set(some & other), set(some - other)), ({1, 2, 3, 4}, {3}, {1, 2}))
    expect((some.isdisjoint(other), set(some ^ other)), (False, {1, 2, 4}))
    some.update(other)
    some.difference_update(other)
    expect(set(some), {1, 2})
    scores = SortedSetCounter([("a", 1), ("b", 5)], redis=redis)
    scores.increment_score("a", 9)
    expect(scores.items(), [("b", 5.0), ("a", 10.0)])
    made = [names, groups, letters, numbers, ring, some, other, scores]
    with SyncableDict(redis=redis) as synced:
        synced["a"] = 1
    expect(dict(Dict(redis=redis, key=synced.key)), {"a": 1})
    recent = LRUDict(maxsize=2, redis=redis)
    for key in "abc":
        recent[key] = key
    recent.sync()
    expect(len(Dict(redis=redis, key=recent.persistence.key)), 3)
    redis.delete(synced.key, recent.persistence.key)
    for each in made:
        each.clear()


faulthandler.dump_traceback_later(50, exit=True)
for _ in range(5):
    check()
