"""walrus: containers, models with indexes and queries, a cache, locks, rate limits, search by prefix, and streams."""

import faulthandler
import sys
import uuid

import walrus

HOST, PORT = sys.argv[1].rsplit(":", 1)
db = walrus.Database(host=HOST, port=int(PORT), db=int(sys.argv[2]))
ID = uuid.uuid4().hex


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


class User(walrus.Model):
    __database__ = db
    __namespace__ = ID
    name = walrus.TextField(primary_key=True)
    age = walrus.IntegerField(index=True)
    city = walrus.TextField(index=True)


faulthandler.dump_traceback_later(50, exit=True)
for i in range(10):
    User.create(name=f"user {i}", age=20 + i, city="Rome" if i % 2 else "Oslo")
expect(User.load("user 3").age, 23)
expect([user.name for user in User.query(User.age >= 28, order_by=User.age)], ["user 8", "user 9"])
expect({user.age for user in User.query((User.city == "Rome") & (User.age < 25))}, {21, 23})
expect(
    {user.age for user in User.query((User.city == "Rome") | (User.age == 20))},
    {20, 21, 23, 25, 27, 29},
)
for user in list(User.all()):
    user.delete()
expect(User.count(), 0)

cache, calls = db.cache(name=f"cache {ID}"), []


@cache.cached(timeout=60)
def double(number):
    calls.append(number)
    return 2 * number


expect(([double(i) for i in (1, 2, 1, 2)], calls), ([2, 4, 2, 4], [1, 2]))
with db.lock(f"lock {ID}", ttl=5000):
    expect(db.lock(f"lock {ID}", ttl=5000).acquire(block=False), False)
limit = db.rate_limit(f"limit {ID}", limit=3, per=60)
expect([limit.limit("me") for _ in range(5)], [False] * 3 + [True] * 2)
words = db.autocomplete(namespace=f"words {ID}")
for word in ("red apple", "red pear", "green apple"):
    words.store(word)
expect(
    (sorted(words.search("re")), list(words.search("red app"))),
    (["red apple", "red pear"], ["red apple"]),
)
words.flush()
group = db.consumer_group(f"group {ID}", [f"stream {i} {ID}" for i in range(4)])
group.create()
for key in group.keys:
    db.Stream(key).add({"from": key})
expect(sorted(key.decode() for key, _ in group.read(count=5)), sorted(group.keys))
expect(db.delete(*group.keys), 4)
