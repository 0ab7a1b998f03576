"""The usage history of members and instances, and the replay of recent events."""
from background import SHORT_OFFLINE, speed_up
from harness import Cluster, certificate_body, client_certificate, main, needs_covey, refused, test, wait_until

SECONDS = 120


def samples(member, name, query=""):
    return member.rest.get(f"/1.0/instances/{name}/history?{query}")["samples"]


@test(400, cost="costly")
def usage_history():
    needs_covey("LXD has no history")
    speed_up(10)
    cluster = Cluster(3, config=SHORT_OFFLINE)
    cluster.import_image()
    leader = cluster.leader()
    first, second = cluster.followers()
    for name in "busy", "idle":
        leader.covey("launch", "busybox", name, "--target", first.name)
    leader.covey("exec", "busy", "--", "sh", "-c",
                 "setsid sh -c 'x=$(yes | head -c 30000000); while :; do :; done' >/dev/null 2>&1 </dev/null &")
    wait_until(lambda: any(one["memory"] > 30e6 and 0.01 < one["cpu"] < 1.1 for one in samples(second, "busy")) and
               samples(second, "idle"), SECONDS, "the samples", every=0.5)
    assert all(one["memory"] < 30e6 and one["received"] == 0 for one in samples(second, "idle"))
    for name, step in ("1h", 60), ("24h", 300), ("7d", 1800), ("30d", 7200):
        host = second.rest.get(f"/1.0/history?target={first.name}&range={name}")
        assert host["step_seconds"] == step and host["start"] <= host["samples"][0]["time"] < host["end"], host
        assert host["samples"][-1]["memory"] > 30e6 and host["samples"][-1]["disk_space"] > 0
    refused(400, "range: must be", second.rest.get, "/1.0/instances/busy/history?range=2h")
    refused(404, "Instance not found", second.rest.get, "/1.0/instances/none/history")

    # The history follows the instance, and neither its name nor its copies.
    leader.covey("stop", "--force", "busy")
    leader.covey("move", "busy", "moved", "--target", second.name)
    leader.covey("copy", "moved", "busy")
    assert samples(leader, "moved", "range=30d") and not samples(leader, "busy")
    leader.covey("project", "create", "shop", "-c", "features.images=false", "-c", "features.profiles=false")
    uuid = leader.rest.get("/1.0/instances/idle")["config"]["volatile.uuid"]
    leader.covey("delete", "--force", "idle")
    leader.covey("init", "--empty", "spy", "--project", "shop")
    leader.covey("config", "set", "spy", f"volatile.uuid={uuid}", "--project", "shop", check=False)
    base = client_certificate("tenant")
    leader.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(base),
                                           "restricted": True, "projects": ["shop"]})
    tenant = second.tls(cert=base)
    assert tenant.get("/1.0/instances/spy/history?project=shop")["samples"] == []
    for path in "/1.0/history", "/1.0/instances/moved/history":
        refused(403, "", tenant.get, path)

    first.kill()
    if not cluster.single:
        assert leader.rest.get("/1.0/instances/moved/history")["unread"] == [first.name]
    first.start()
    wait_until(lambda: samples(leader, "moved"), SECONDS, "the history after a crash")

    for name in "one", "two", "three":
        leader.covey("profile", "create", name)
    stream = leader.events("lifecycle", "&numbered=true&recent=2")
    leader.covey("profile", "create", "four")
    stream.wait_for(lambda one: one["type"] and one["metadata"]["source"].endswith("four"), SECONDS, "the new event")
    start, *events = stream.events
    assert [(one["metadata"]["source"].split("/")[-1], int(one["number"]) <= int(start["number"]))
            for one in events] == [("two", True), ("three", True), ("four", False)], events


main()
