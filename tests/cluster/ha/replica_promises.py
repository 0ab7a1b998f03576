"""Replicas never cost data that still exists: after a stop, after a volume was emptied, or by a forgotten failure."""
import leftovers
from harness import Member, main, test, wait_until
from moving import create_pool
from replicated import (HEALING, SECONDS, create, fails, forecast, locations, problems, replicas, settle, shell,
                        start_cluster)


def read(member: Member, name: str) -> str:
    return member.covey("file", "pull", f"{name}/order", "-").stdout


@test(300, cost="slow")
def stopped_instance_waits_unless_its_replicas_are_current() -> None:
    first, _, home = cluster = start_cluster(HEALING)
    create(home, "current")
    for name in ("behind", "promoted"):
        create(home, name, "-c", "replica.schedule=@never")
    create(first, "moved", "-c", "replica.schedule=@never")
    first.covey("start", "moved")
    first.covey("replica", "update", "moved")
    first.covey("stop", "--force", "moved")
    first.covey("move", "moved", "--target", home.name)  # its former root becomes a current replica
    first.covey("stop", "--force", "moved", check=False)  # a repeated stop changes nothing
    names = ("current", "behind", "promoted")
    first.covey("start", *names)
    first.covey("replica", "update", *names)
    for name in names:
        shell(first, name, "echo paid >/order")
    first.covey("stop", "--force", *names)
    settle(first)
    wait_until(lambda: forecast(first, home)["current"]["fails_over"], SECONDS, "a limited lease")
    assert forecast(first, home)["moved"]["target"] == first.name
    fate = forecast(first, home)["behind"]
    assert not fate["fails_over"] and "replica promote" in fate["reason"], fate
    assert "replica promote" in first.covey("info", "behind").stdout
    assert not problems(first, "failover-suspended")

    leftovers.power_off(home)
    wait_until(lambda: locations(first)["current"] != home.name, SECONDS, "the failover")
    assert read(first, "current") == "paid\n"
    waiting = [one for one in first.rest.get("/1.0/cluster/problems") if one["check"] == "failover-suspended"]
    assert len(waiting) == 2 and all("covey replica promote" in str(one) for one in waiting), waiting
    first.covey("replica", "promote", "promoted", "--force", seconds=2 * SECONDS)
    assert locations(first)["promoted"] != home.name and locations(first)["behind"] == home.name
    wait_until(lambda: first.members()[home.name]["status"] == "Evacuated", SECONDS, "the healing")
    home.start()
    wait_until(lambda: first.rest.get("/1.0/instances/behind")["status"] == "Stopped", SECONDS, "the member's return")
    first.covey("cluster", "restore", home.name, "--force", seconds=2 * SECONDS)
    cluster.wait_online()
    assert read(first, "behind") == "paid\n"
    assert not problems(first, "failover-suspended")


def kept(member: Member, pool: str, volume: str) -> list[str]:
    return [url.rpartition("/")[2].partition("?")[0]
            for url in member.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom/{volume}/snapshots")]


@test(300)
def emptied_volume_keeps_its_last_contents() -> None:
    """btrfs has those contents on the instance's member, and dir only in the replicas."""
    first, _, home = cluster = start_cluster(HEALING)
    create_pool(cluster, "fast", "btrfs", "300MiB")
    create(home, "db", "-c", "volumes.follow=true", count=0)
    for pool, volume, *config in (("fast", "a"), ("default", "b"),
                                  ("default", "spool", "protection.keep_last_contents=false")):
        first.covey("storage", "volume", "create", pool, volume, *config, "--target", home.name)
        first.covey("storage", "volume", "attach", pool, volume, "db", f"/{volume}")
    first.covey("start", "db")
    shell(first, "db", "mkdir /a/d; echo paid | tee /a/order /b/order /spool/order")
    first.covey("config", "set", "db", "replica.members=2")
    settle(first)
    shell(first, "db", "rm /a/order /b/order /spool/order; echo later >/order")
    for _ in range(2):
        first.covey("replica", "update", "db")
        shell(first, "db", "date >>/log")
    assert [len(kept(first, *one)) for one in (("fast", "a"), ("default", "b"), ("default", "spool"))] == [1, 1, 0]
    assert [one["missing_snapshots"] for one in replicas(first, "db").values()] == [0, 0]
    assert len(problems(first, "replica-emptied")) == 2

    leftovers.power_off(home)
    wait_until(lambda: locations(first, "Running").get("db") not in (None, home.name), SECONDS, "the failover")
    assert shell(first, "db", "cat /order; find /a /b -type f") == "later"
    first.covey("stop", "db", "--force")
    for pool, volume in (("fast", "a"), ("default", "b")):
        first.covey("storage", "volume", "restore", pool, volume, *kept(first, pool, volume))
    first.covey("start", "db")
    assert shell(first, "db", "cat /a/order /b/order") == "paid\npaid"
    first.covey("replica", "update", "db", check=False)  # one of the two members is gone
    assert not problems(first, "replica-emptied")


def empty_root(home: Member, name: str) -> None:
    home.run(["find", f"{home.dir}/containers/{name}/rootfs/", "!", "-type", "d", "-delete"])


@test(300, cost="long")
def emptied_root_keeps_its_first_and_last_contents() -> None:
    first, _, home = start_cluster({})
    create(home, "db", count=1)
    settle(first)
    for turn in range(3):
        empty_root(home, "db")
        first.covey("replica", "update", "db")
        assert "root disk has become empty" in problems(first, "replica-emptied")[0]
        first.covey("file", "push", "-", "db/order", stdin=f"turn {turn}")
        first.covey("replica", "update", "db")

    def snapshots() -> list[str]:
        return [url.rpartition("/")[2] for url in first.rest.get("/1.0/instances/db/snapshots")]
    wait_until(lambda: len(snapshots()) == 2, SECONDS, "the expiry of the snapshot in between")
    oldest, newest = snapshots()
    first.covey("restore", "db", newest)
    assert read(first, "db") == "turn 1"
    first.covey("restore", "db", oldest)
    first.covey("start", "db")


@test(300, cost="long")
def last_contents_survive_moves_and_stale_replicas() -> None:
    first, second, home = cluster = start_cluster({"cluster.offline_threshold": "6"})
    for name, count in (("single", 1), ("db", 2)):
        create(home, name, "-c", "replica.schedule=@never", count=count)
        first.covey("file", "push", "-", f"{name}/order", stdin="early")
        first.covey("replica", "update", name)

    holder, = replicas(first, "single")
    empty_root(home, "single")
    fails(first, "The root disk has become empty", "move", "single", "--target", holder)
    first.covey("replica", "update", "single")
    first.covey("move", "single", "--target", holder)
    assert len(problems(first, "replica-emptied")) == 1
    first.covey("file", "push", "-", "single/order", stdin="refilled")
    first.covey("move", "single", "--target", home.name)  # leaves a replica with contents that no update has seen
    empty_root(home, "single")
    first.covey("replica", "update", "single")

    second.kill()
    wait_until(lambda: first.members()[second.name]["status"] == "Offline", SECONDS, "an offline member")
    first.covey("file", "push", "-", "db/order", stdin="late")
    first.covey("replica", "update", "db", check=False)
    empty_root(home, "db")
    first.covey("replica", "update", "db", check=False)
    second.start()
    cluster.wait_online()
    first.covey("replica", "update", "db")
    for name, texts in (("single", ["early", "refilled"]), ("db", ["late"])):
        for snapshot, text in zip(first.rest.get(f"/1.0/instances/{name}/snapshots"), texts, strict=True):
            first.covey("restore", name, snapshot.rpartition("/")[2])
            assert read(first, name) == text


@test(300, cost="long")
def replica_failures_last_until_a_success() -> None:
    cluster = start_cluster({"cluster.offline_threshold": "6"})
    home = cluster[3]
    create(home, "db", count=1)
    settle(home)
    holder = next(member for member in cluster if member.name in replicas(home, "db"))
    holder.kill()
    fails(home, "it was not compared", "replica", "verify", "db")
    holder.start()
    cluster.wait_online()
    assert all(one["usable"] for one in replicas(home, "db").values())

    blocked = f"{home.dir}/storage-pools/default/snapshots"
    home.covey("file", "push", "-", "db/order", stdin="paid")
    home.run(["chattr", "+i", blocked])
    try:
        assert home.covey("replica", "update", "db", check=False).returncode != 0
        for member in cluster:
            member.restart()
            cluster.wait_online()
        home.covey("rename", "db", "shop")
        assert problems(home, "replica-missing") and problems(home, "replica-unverified")
    finally:
        home.run(["chattr", "-i", blocked])
    home.covey("replica", "update", "shop")
    assert not problems(home, "replica-missing") and problems(home, "replica-unverified")
    home.covey("replica", "verify", "shop")
    assert not problems(home, "replica-unverified")


main()
