"""A container that is paused for a copy continues without the daemon."""
import pathlib

from crashes import allow_crashes, crash_during, waiting_at
from harness import Cluster, Member, main, needs_covey, test, wait_until
from moving import create_pool

SECONDS = 30
COUNTER = "setsid sh -c 'while :; do echo >>/data/$0; usleep 20000; done' $0 >/dev/null 2>&1 </dev/null &"
SNAPSHOTS = "/1.0/instances/a/snapshots"


def start_writers() -> Member:
    """The containers `a` and `b` each append to a file of their name, in a volume that they share."""
    needs_covey("LXD does not pause the writers of a volume")
    cluster = Cluster(1)
    member = allow_crashes(cluster[1])
    member.restart()
    cluster.import_image()
    create_pool(cluster, "fast", "xfs", "400MiB")
    member.covey("storage", "volume", "create", "fast", "data")
    for name in "ab":
        member.covey("launch", "busybox", name, "--storage", "fast", "-c", "boot.host_shutdown_timeout=1")
        member.covey("storage", "volume", "attach", "fast", "data", name, "/data")
        member.covey("exec", name, "--", "sh", "-c", COUNTER, name)
        await_writes(member, name)
    return member


def written(member: Member, name: str) -> int:
    return sum(path.stat().st_size
               for path in pathlib.Path(member.dir, "storage-pools/fast/custom").glob(f"[!.]*/rootfs/{name}"))


def await_writes(member: Member, name: str) -> None:
    before = written(member, name)
    wait_until(lambda: written(member, name) > before, SECONDS, f"a write of {name}")


def status(member: Member, name: str) -> str:
    return member.rest.get(f"/1.0/instances/{name}/state")["status"]


@test(240, cost="slow")
def paused_containers_continue_without_daemon() -> None:
    member = start_writers()
    volume = "/1.0/storage-pools/fast/volumes/custom/data/snapshots"
    for point, url in ("quiesce:paused", SNAPSHOTS), ("writers:paused", volume):
        crash_during(member, point, member.rest.post, url, {"name": "cut"})
        for name in "ab":
            await_writes(member, name)
        assert not list(pathlib.Path(member.dir, "storage-pools/fast/snapshots").glob("[!.]*/rootfs/a"))
        member.start()
        member.covey("cluster", "wait")
        assert [status(member, name) for name in "ab"] == ["Running"] * 2


@test(240, cost="slow")
def users_pause_outlasts_daemon_in_copy() -> None:
    """The user's last word during the copy decides."""
    member = start_writers()
    for command in "pause", "start":
        copy = {"name": f"at-{command}", "source": {"type": "copy", "source": "a"}}
        with waiting_at(member, "quiesce:paused", lambda: member.rest.post("/1.0/instances", copy, wait=False)):
            member.covey(command, "a")
            member.kill()
        if command == "start":
            await_writes(member, "a")
        before = written(member, "a")
        member.start()
        member.covey("cluster", "wait")
        assert status(member, "a") == ("Frozen" if command == "pause" else "Running")
        assert command == "start" or written(member, "a") == before


main()
