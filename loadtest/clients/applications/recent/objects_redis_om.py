"""redis-om: hash models, with a field that expires.

It reads the server's version from INFO. Below 7.4 it sets no expiry, and reports no error.
"""

import faulthandler
import sys
import time
import uuid

from redis_om import Field, HashModel, NotFoundError, get_redis_connection

connection = get_redis_connection(url=f"redis://{sys.argv[1]}/0")


class Login(HashModel, index=True):
    user: str
    token: str | None = Field(default=None, expire=3)

    class Meta:
        database = connection
        global_key_prefix = uuid.uuid4().hex


def expect(got, wanted):
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def main():
    logins = []
    for n in range(20):
        logins.append(Login(user=f"user {n}", token="secret").save())
        expect(Login.get(logins[-1].pk).token, "secret")
        user, token = connection.httl(logins[-1].key(), "user", "token")
        assert user == -1 and 0 < token <= 3, f"the fields have the TTLs {user} and {token}"
    expect(set(Login.all_pks()), {login.pk for login in logins})
    time.sleep(3.5)
    for login in logins:
        stored = Login.get(login.pk)
        expect((stored.user, stored.token), (login.user, None))
    expect(Login.delete_many(logins), 20)
    try:
        expect(Login.get(logins[0].pk), "an error")
    except NotFoundError:
        pass


faulthandler.dump_traceback_later(50, exit=True)
main()
