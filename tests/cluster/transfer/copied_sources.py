"""A copy that fails keeps nothing, so its source outlasts it."""
import concurrent.futures

from crashes import allow_crashes, waiting_at
from harness import PASSWORD, Cluster, main, needs_covey, refused, test, wait_until
from held_jobs import INSTANCES, SECONDS, SELF, VOLUMES, Hold, Lab
from replicated import fails

COPY = "POST", INSTANCES + "?target=node3", {"name": "twin", "source": SELF}
RELEASED = 1, "copy:released"


def refuse_deletions(rest, operation, *urls):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda url: refused(400, operation, rest.delete, url, timeout=SECONDS), urls))


def resume(lab, operation):
    lab.leader.start()
    assert (found := lab.outcome(operation))["status"] == "Success", found


def check_renamed_source(lab, request, twin):
    """Another instance takes the source's name before the leader dies."""
    data = lab.digest("c1")
    with lab.holding(Hold("copy", "transfer", *request, RELEASED), "c1") as operation:
        lab.write("c1")
        for line in "stop --force c1", "rename c1 renamed", "init busybox c1 --target node2":
            lab.leader.covey(*line.split(), stdin="")
        refuse_deletions(lab.rest, operation, f"{INSTANCES}/renamed", f"{INSTANCES}/renamed/snapshots/first")
        lab.leader.kill()
    resume(lab, operation)
    if twin is None:
        twin = "published"
        lab.leader.covey("init", "published", twin, stdin="")
    lab.power(twin, "start")
    assert lab.digest(twin) == data
    lab.leader.covey("delete", "renamed")


def create_source():
    lab = Lab("dir")
    lab.launch("c1")
    lab.leader.covey("snapshot", "c1", "first")
    return lab


@test(300, cost="costly")
def source_outlasts_its_copy_and_the_leader():
    check_renamed_source(create_source(), COPY, "twin")


@test(300, cost="long")
def source_outlasts_its_refresh_and_the_leader():
    lab = create_source()
    lab.leader.covey("init", "busybox", "twin", "--target", "node3", stdin="")
    source = SELF | {"refresh": True, "replace": True}
    check_renamed_source(lab, ("POST", INSTANCES, {"name": "twin", "source": source}), "twin")


@test(300, cost="long")
def source_outlasts_its_publication_and_the_leader():
    body = {"source": {"type": "snapshot", "name": "{}/first"}, "aliases": [{"name": "published"}]}
    check_renamed_source(create_source(), ("POST", "/1.0/images", body), None)


@test(300, cost="long")
def resumed_copy_follows_its_renamed_snapshot():
    lab = create_source()
    data = lab.digest("c1")
    body = {"name": "twin", "source": {"type": "copy", "source": "{}/first"}}
    with lab.holding(Hold("copy", "transfer", *COPY[:2], body, RELEASED), "c1") as operation:
        lab.leader.covey("rename", "c1/first", "c1/former")
        lab.write("c1")
        lab.leader.covey("snapshot", "c1", "first")
        lab.leader.kill()
    resume(lab, operation)
    lab.power("twin", "start")
    assert lab.digest("twin") == data


@test(300, cost="long")
def ephemeral_source_outlasts_its_copy_and_the_leader():
    lab = Lab("dir")
    lab.launch("c1", ephemeral=True)
    lab.leader.covey("snapshot", "c1", "first")
    data = lab.digest("c1")
    with lab.holding(Hold("copy", "transfer", *COPY, RELEASED), "c1") as operation:
        assert "when its copy has ended" in lab.leader.covey("stop", "--force", "c1").stderr
        fails(lab.leader, "when its copy has ended", "init", "--empty", "c1", stdin="")
        lab.leader.kill()
    resume(lab, operation)
    lab.power("twin", "start")
    assert lab.digest("twin") == data and len(lab.rest.get(f"{INSTANCES}/twin/snapshots")) == 1
    wait_until(lambda: all(".covey-" in one for one in lab.stored()["node2"]), SECONDS, "the removal of the source")
    wait_until(lambda: lab.rest.get(INSTANCES) == [f"{INSTANCES}/twin"], SECONDS, "the removal of its record")


@test(300, cost="long")
def volume_outlasts_its_copy_and_the_leader():
    lab = create_source()
    lab.rest.post(f"{VOLUMES}?target=node2", {"name": "data"})
    lab.leader.covey("storage", "volume", "attach", "pool", "data", "c1", "/volume")
    lab.rest.post(f"{VOLUMES}/data/snapshots", {"name": "first"})
    lab.write("c1", "/volume/data")
    data = lab.digest("c1", "/volume/data")
    body = {"name": "twin", "source": {"type": "copy", "pool": "pool", "name": "{}", "location": "node2"}}
    with lab.holding(Hold("copy", "transfer", "POST", f"{VOLUMES}?target=node3", body, RELEASED), "data") as operation:
        lab.write("c1", "/volume/data")
        lab.leader.covey("storage", "volume", "detach", "pool", "data", "c1")
        refuse_deletions(lab.rest, operation, f"{VOLUMES}/data", f"{VOLUMES}/data/snapshots/first")
        lab.leader.kill()
    resume(lab, operation)
    lab.rest.delete(f"{VOLUMES}/data")
    lab.leader.covey("launch", "busybox", "reader", "--target", "node3", stdin="")
    lab.leader.covey("storage", "volume", "attach", "pool", "twin", "reader", "/volume")
    assert lab.digest("reader", "/volume/data") == data


@test(300, cost="long")
def source_outlasts_a_copy_that_fails():
    """First the stop of a forced deletion ends the copy, and then a move does, together with a change of the leader."""
    lab = create_source()
    data = lab.digest("c1")
    with lab.holding(Hold("copy", "snapshot", *COPY, (2, "quiesce:paused")), "c1") as operation:
        for command in ("delete", "twin"), ("rename", "twin", "other"), ("snapshot", "twin"):
            fails(lab.leader, f'"covey operation delete {operation}"', *command)
        fails(lab.leader, 'busy running a "copy"', "delete", "--force", "c1")
    assert lab.outcome(operation)["status"] == "Failure"
    lab.set_running("c1", True)
    with lab.holding(Hold("copy", "transfer", *COPY, RELEASED), "c1") as operation:
        lab.leader.covey("move", "c1", "--target", "node3", "--stateless")
        lab.leader.kill()
    lab.leader.start()
    assert "source had moved" in lab.outcome(operation)["err"]
    assert lab.digest("c1") == data


@test(300, cost="long")
def container_runs_during_its_copy_to_another_server():
    needs_covey("crash points")
    cluster = Cluster(1, formed=False)
    member = allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster.import_image()
    member.covey("remote", "add", "far", member.core_address, "--accept-certificate", "--password", PASSWORD)
    member.covey("launch", "busybox", "c1")
    member.covey("snapshot", "c1", "first")
    member.covey("exec", "c1", "--", "sh", "-c", "echo before >/data; chown 7:8 /data")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(member, "copy:released", lambda: pool.submit(member.covey, "copy", "c1", "far:twin")) as copy:
            member.covey("exec", "c1", "--", "sh", "-c", "echo after >/data")
            fails(member, 'busy running a "migrate"', "delete", "--force", "c1")
        copy.result()
    member.covey("delete", "c1")
    member.covey("start", "twin")
    assert member.covey("exec", "twin", "--", "sh", "-c", "cat /data; stat -c %u:%g /data").stdout == "before\n7:8\n"
    assert len(member.rest.get(f"{INSTANCES}/twin/snapshots")) == 1


main()
