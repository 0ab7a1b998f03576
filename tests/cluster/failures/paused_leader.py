"""A leader that stands still (SIGSTOP) is replaced; woken up, it does not believe to lead any more and has the others' writes."""
import time

from harness import Cluster, main, test, wait_until

ANSWER_SECONDS = 10  # a connection to a member that stands still is given up after 13


@test(150, cost="quick")
def paused_leader():
    cluster = Cluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 30, "three voters")
    for number in range(3):
        old = cluster.leader()
        others = [member for member in cluster if member is not old]
        old.rest.post("/1.0/profiles", {"name": f"before{number}"})
        old.pause()
        try:  # calls that reach it when it stands still already are answered by the next one
            begin = time.monotonic()
            others[0].rest.put("/1.0/profiles/default", {"description": f"round {number}", "config": {}, "devices": {}})
            assert others[1].rest.get("/1.0/profiles/default")["description"] == f"round {number}"
            assert time.monotonic() - begin < ANSWER_SECONDS, time.monotonic() - begin
        finally:
            old.resume()
        # What it answers now is the others' state, never its own old one.
        assert wait_until(lambda: old.rest.get("/1.0/profiles/default"), 30, f"{old.name} answers again")["description"] == f"round {number}"
        assert old.rest.get(f"/1.0/profiles/before{number}")["name"] == f"before{number}"
        wait_until(lambda: len({cluster.roles(member)[""] for member in cluster}) == 1, 30, "one leader, told alike by all")
    cluster.wait_online(40)
    cluster.assert_equal_state()


@test(150, cost="long")
def paused_leader_in_a_restart():
    """A leader sleeps while it restarts an instance: the next one does it, and the instance is stopped then. Woken up, the former one does not start it."""
    cluster = Cluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 30, "three voters")
    cluster.import_image()
    old = cluster.leader()
    home, asked = [member for member in cluster if member is not old]
    asked.rest.post(f"/1.0/instances?target={home.name}", {"name": "c1", "source": {"type": "image", "alias": "busybox"}})
    asked.rest.put("/1.0/instances/c1/state", {"action": "start"})
    home.pause()  # so that the former leader falls asleep between stop and start
    operation = old.rest.put("/1.0/instances/c1/state", {"action": "restart", "force": True}, wait=False)["id"]
    wait_until(lambda: old.rest.get(f"/1.0/operations/{operation}")["status"] == "Running", 10, "the restart begun")
    old.pause()
    home.resume()

    def restarted():
        return not asked.rest.get("/1.0/operations", timeout=3).get("running") and asked.rest.get("/1.0/instances/c1", timeout=3)["status"] == "Running"
    wait_until(restarted, 60, "restarted by the next leader")
    asked.rest.put("/1.0/instances/c1/state", {"action": "stop", "force": True})
    old.resume()
    cluster.wait_online(40)
    asked.rest.put("/1.0/instances/c1/state", {"action": "start"})  # refused if it runs


main()
