"""The source of a move keeps its files as a replica where one is due."""
from harness import Member, main, needs_covey, test
from moving import create_pool, sent_bytes
from replicated import create, replicas, settle, shell, start_cluster, wait_for_updates

MIB = 1 << 20


def check_source_is_kept(kind: str) -> None:
    needs_covey("LXD has no replicas")
    cluster = start_cluster({})
    first, second, third = cluster
    create_pool(cluster, "fast", kind, "500MiB")
    create(first, "db", "--storage", "fast", "-c", "volumes.follow=true", count=0)
    first.covey("storage", "volume", "create", "fast", "data", "--target", first.name)
    first.covey("storage", "volume", "attach", "fast", "data", "db", "/data")
    first.covey("start", "db")
    shell(first, "db", "for f in /table /data/table; do head -c 9000000 /dev/urandom >$f; done")
    first.covey("snapshot", "db", "early")
    first.covey("storage", "volume", "snapshot", "fast", "data", "own")

    def move(member: Member) -> None:
        first.covey("move", "db", "--target", member.name, "--stateless")

    for member in second, first:  # without protection, the source keeps nothing
        move(member)
        assert not replicas(first, "db")

    for member in second, third:  # only a request by name puts anything there
        first.covey("cluster", "set", member.name, "scheduler.instance=manual")
    first.covey("config", "set", "db", "replica.members=1")
    wait_for_updates(first)
    assert not replicas(first, "db")
    digests = shell(first, "db", "echo last >/data/note; md5sum /table /data/table /data/note")
    move(second)
    before = sent_bytes(cluster)
    kept = replicas(first, "db")
    assert list(kept) == [first.name] and kept[first.name]["usable"], kept
    first.covey("replica", "update", "db")
    assert sent_bytes(cluster) - before < 2 * MIB
    assert "differ" not in first.covey("replica", "verify", "db").stdout

    move(third)  # the instance has enough replicas
    assert list(replicas(first, "db")) == [first.name]
    move(first)
    settle(first)
    assert shell(first, "db", "md5sum /table /data/table /data/note") == digests
    first.covey("stop", "--force", "db")
    first.covey("storage", "volume", "restore", "fast", "data", "own")
    assert first.covey("storage", "volume", "file", "pull", "fast", "data/note", "-", check=False).returncode != 0


@test(400, cost="long")
def source_of_move_becomes_replica_on_btrfs() -> None:
    check_source_is_kept("btrfs")


@test(400, cost="long")
def source_of_move_becomes_replica_on_xfs() -> None:
    check_source_is_kept("xfs")


main()
