"""The database backups of a server that is in no cluster can be restored."""
import os

from harness import Cluster, Member, main, needs_covey, test
from restic_targets import TARGET, back_up, directory_config

ROOT_DISK = {"root": {"path": "/", "pool": "default", "type": "disk"}}


def instances(member: Member) -> list[str]:
    return [one["name"] for one in member.rest.get("/1.0/instances?recursion=1")]


def back_up_new_instance(member: Member, name: str) -> tuple[str, int, int]:
    """Returns what identifies the instance in the target."""
    member.covey("init", "--empty", name)
    key = back_up(member, f"/1.0/instances/{name}")
    one, = (one for one in member.rest.get(f"{TARGET}/backups") if one["key"] == key)
    return one["cluster"], one["epoch"], one["source_id"]


def restore(member: Member, file: str) -> None:
    member.stop()
    assert "standalone server" in member.admin("cluster", "restore", file, stdin="yes\n").stdout
    member.start()
    assert not member.rest.get("/1.0/cluster")["enabled"]
    assert instances(member) == ["early"]


@test(120)
def standalone_database_is_restored() -> None:
    """On the same server and on a replacement. Both keep the server's ID in the target, but their new instances are not
    mistaken for one that the backup does not know, although they get its row ID."""
    needs_covey("database backups")
    servers = Cluster(0, formed=False)
    first, second = servers.add(), servers.add()
    first.preseed({"config": directory_config(format="archive"),
                   "storage_pools": [{"name": "default", "driver": "dir"}],
                   "profiles": [{"name": "default", "devices": ROOT_DISK}]})
    first.covey("init", "--empty", "early")
    file = os.path.join(first.test.dir, "database.backup")
    first.admin("cluster", "backup", file)
    forgotten = back_up_new_instance(first, "forgotten")

    restore(first, file)
    later = back_up_new_instance(first, "later")
    assert later[0] == forgotten[0] and later[1] > forgotten[1] and later[2] == forgotten[2], (later, forgotten)
    first.covey("delete", "later")
    first.admin("cluster", "backup", file)
    first.stop()

    second.stop()
    result = second.admin("cluster", "restore", file, "-q", "--member", "node1", check=False)
    assert result.returncode == 1 and "do not apply" in result.stderr, result
    second.start()
    restore(second, file)
    replaced = back_up_new_instance(second, "replaced")
    assert replaced[0] == later[0] and replaced[1] > later[1], (replaced, later)

    second.preseed({"config": {"core.https_address": second.address},
                    "cluster": {"server_name": "node1", "enabled": True}})
    assert back_up_new_instance(second, "clustered")[:2] == replaced[:2]
    second.stop()
    result = second.admin("cluster", "restore", file, "-q", check=False)
    assert result.returncode == 1 and "member of a cluster" in result.stderr, result


main()
