"""A cancellation ends the helper that unpacks or reads a volume. A stopped helper stands for hours of work."""
import concurrent.futures
import contextlib
import os
import pathlib
import signal

import harness
import replicated
from harness import main, test, wait_until
from held_jobs import INSTANCES, SECONDS, Lab


def create_large():
    lab = Lab("dir")
    lab.launch("c1")
    lab.shell("c1", "yes $(printf %01000d 1) | dd of=/large bs=1M count=300 iflag=fullblock")
    lab.set_running("c1", False)
    return lab


def stop_helper(member, command):
    for pid in member.children("covey-archive"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if command in pathlib.Path(f"/proc/{pid}/cmdline").read_text(encoding="utf-8").split("\0"):
                os.kill(pid, signal.SIGSTOP)
                return pid
    return None


def cancel_in_helper(lab, command, *line):
    """The helper runs on node3. Afterwards the same command line must succeed."""
    before = lab.stored()["node3"]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        client = pool.submit(lab.leader.covey, *line, check=False, stdin="")
        helper = wait_until(lambda: stop_helper(lab.target, command), SECONDS, f"the helper {command}", every=0.01)
        operation, = lab.rest.get("/1.0/operations?recursion=1")["running"]
        lab.leader.covey("operation", "delete", operation["id"])
        assert (found := lab.outcome(operation["id"], 30))["err"] == "Operation cancelled", found
        assert client.result().returncode != 0
    wait_until(lambda: helper not in lab.target.children("covey-archive"), 30, "the end of the helper")
    wait_until(lambda: set(lab.stored()["node3"]) <= set(before), SECONDS, "the removal of the new volumes")
    assert list(replicated.locations(lab.leader)) == ["c1"]
    lab.leader.covey(*line, stdin="")


@test(400, cost="long")
def unpacking_of_an_image_can_be_cancelled():
    lab = create_large()
    lab.leader.covey("publish", "c1", "--alias", "large")
    cancel_in_helper(lab, "unpack", "init", "large", "c2", "--target", "node3")


@test(400, cost="long")
def import_can_be_cancelled():
    lab, archive = create_large(), os.path.join(harness.CURRENT.dir, "c1.tar.gz")
    lab.leader.covey("export", "c1", archive)
    cancel_in_helper(lab, "restore", "import", archive, "c2", "--target", "node3")


@test(400, cost="long")
def verification_can_be_cancelled():
    lab = create_large()
    lab.rest.patch(f"{INSTANCES}/c1", {"config": {"replica.members": "1", "replica.schedule": "0 0 1 1 *"}})
    lab.leader.covey("replica", "update", "c1")
    replicated.wait_for_updates(lab.leader)
    cancel_in_helper(lab, "digest", "replica", "verify", "c1")
    assert lab.rest.get(f"{INSTANCES}/c1/replicas")[0]["usable"]


main()
