"""The destination of a move dies before it has asked for its first lease."""
from crashes import allow_crashes, waiting_at
from harness import main, needs_covey, test, wait_until
from leftovers import power_off
from replicated import HEALING, SECONDS, create, forecast, locations, settle, shell, start_cluster


@test(400, cost="long")
def instance_fails_over_right_after_its_move():
    needs_covey("LXD has no replicas")
    cluster = start_cluster(HEALING)
    for member in cluster:
        allow_crashes(member).restart()
    leader, (source, destination) = cluster.leader(), cluster.followers()
    settle(leader)
    create(source, "db")
    leader.covey("start", "db")
    shell(leader, "db", "echo paid >/order")
    leader.covey("replica", "update", "db")
    settle(leader)

    def move():
        leader.rest.post(f"/1.0/instances/db?target={destination.name}", {"migration": True, "live": False}, wait=False)
    with waiting_at(leader, "move:over", move):
        fate = forecast(leader, destination)["db"]
        power_off(destination)
    wait_until(lambda: locations(leader, "Running").get("db") in (leader.name, source.name), SECONDS, "the failover")
    assert shell(leader, "db", "cat /order") == "paid"
    assert fate["fails_over"], fate


main()
