"""The scenarios for backups, users and a standby."""

import json
import os
import socket
import subprocess
from pathlib import Path

from load import DISCONNECTED, call, checked_load
from node import eventually
from release import SERVER_CONFIG, Release, succeed


def add_secret(name: str, **keys: str) -> None:
    literals = (f"--from-literal={key}={text}" for key, text in keys.items())
    succeed("kubectl", "create", "secret", "generic", name, *literals)


def start_store(host: str) -> dict[str, str]:
    """Starts SeaweedFS with the bucket `shop`. Returns the values for it."""
    key = {"accessKey": "id", "secretKey": "made-up"}
    user = {"name": "codis", "actions": ["Admin", "Read", "Write", "List"], "credentials": [key]}
    Path("store").mkdir()
    Path("users.json").write_text(json.dumps({"identities": [user]}))
    options = f"server -ip={host} -dir=store -master.volumeSizeLimitMB=1000 -volume.max=20"
    options += " -master.telemetry=false -s3 -s3.port.iceberg=0 -s3.config=users.json"
    with Path("store.log").open("w") as log:
        subprocess.Popen([os.environ["WEED"], *options.split()], stdout=log, stderr=log)

    def listens() -> bool:
        with socket.socket() as link:
            return not link.connect_ex((host, 8333))

    eventually("the store listens", listens)
    create = "s3.bucket.create -name shop\n"
    succeed(os.environ["WEED"], "shell", f"-master={host}:9333", text=create)
    add_secret("store", AWS_ACCESS_KEY_ID="id", AWS_SECRET_ACCESS_KEY="made-up")
    return {"endpoint": f"http://{host}:8333", "existingSecret": "store"}


def user(key: str) -> list[dict[str, object]]:
    passwords = [{"secret": "shop", "key": key}]
    return [{"name": "shop", "rules": "on ~* +@all", "passwords": passwords, "connections": 9}]


def accepts(release: Release, password: str) -> bool:
    with release.connect() as link:
        return call(link, "AUTH", "shop", password) == b"+OK"


def keys_of(release: Release) -> bytes:
    with release.connect() as link:
        return call(link, "DBSIZE")


def backs_up_and_restores() -> None:
    release = Release().install()
    store, url = start_store(release.nodes.network.address(1)), "s3://shop/codis"
    add_secret("shop", old='a "hard" $(one)', new="next")
    succeed("kubectl", "create", "serviceaccount", "backups")
    meta = {
        "serviceAccountName": "backups",
        "extraEnv": [{"name": "AWS_REGION", "value": "eu-west-1"}],
        "extraVolumes": [{"name": "more", "secret": {"secretName": "shop"}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/backups"}],
    }
    release.assert_refused("give a unit", backup={"to": url, "keep": "7"})
    with checked_load(release.connect) as errors:
        backup = store | {"to": url, "continuous": True}
        release.upgrade(backup=backup, users=user("old"), meta=meta)
        assert accepts(release, 'a "hard" $(one)')
        eventually("there is a backup", lambda: release.admin("backup status").get("age_ms"))
        succeed("kubectl", "patch", "secret", "shop", '--patch={"stringData": {"old": "next"}}')
        release.upgrade()
        assert accepts(release, "next") and not accepts(release, 'a "hard" $(one)')
        assert not errors, errors
    member = release.members()[0]
    assert member.spec["serviceAccountName"] == "backups"
    seen = member.container.run("sh", "-c", "echo $AWS_REGION; cat /backups/new").stdout
    assert seen.split() == ["eu-west-1", "next"]
    with release.connect() as link:
        assert call(link, "INCRBY", "last", "41") == b":41"

    new = release.another("fresh").install(groups=1, backup=store | {"restorePod": True})
    (pod,) = new.nodes.running("-restore-")
    options = (f"--from={url}", "--confirm", "--to-auth-file=/etc/codis-auth/session-auth")
    done = pod.container.run("codis-admin", "backup", "restore", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    assert keys_of(new) == keys_of(release)
    with new.connect() as link:
        assert call(link, "INCR", "last") == b":42"
    release.admin(f"backup schedule --to={url} --every=1s --confirm")
    listing = f"backup list --from={url}"
    eventually("there are backups", lambda: len(release.admin(listing)["backups"]) > 2)
    release.assert_refused("backup.allowExpiry", backup={"every": "1s", "keep": "1s"})
    release.upgrade(backup={"to": ""})
    assert not release.admin("backup status")["stored"].get("schedule")


def switches_over_and_rolls_both() -> None:
    add = {"auth": {"standby": "of the link"}, "groups": 1, "proxy": {"count": 1}}
    west = Release()
    add_secret("shop", old="first")
    west.install(users=user("old"), **add)
    east = west.another("east")
    primary = {"primary": ["codis-meta-0.codis-meta:18080"]}
    with checked_load(west.connect) as errors:
        east.install(standby=primary, meta={"ids": [1]}, **add)
        east.settle()
        assert not errors, errors
    count = keys_of(west)
    east.admin("standby switchover --confirm")
    assert keys_of(east) == count and accepts(east, "first")
    west.settle()

    with checked_load(east.connect) as errors:
        for site in (west, east):
            old = site.servers()
            server = {"config": f"{SERVER_CONFIG}\nhz 20"}
            site.upgrade(image="codis:next", server=server, settings={"write_acks_timeout": "3s"})
            assert not set(old) & set(site.servers())
        assert set(errors) <= {DISCONNECTED}, errors
    # The values have not made it a standby again.
    count = keys_of(east)
    west.settle()
    west.admin("standby switchover --confirm")
    assert keys_of(west) == count
