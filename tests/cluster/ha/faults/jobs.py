"""Jobs that keep automatic work waiting, and what a planned reboot leaves behind."""
from faults import Finding, fault, run_fix
from hanging_guests import await_end, hang_in
from harness import wait_until
from replicated import SECONDS, create, locations, settle


@fault("job")
def hanging_restart_blocks_an_evacuation(cluster):
    first, host = cluster[1], cluster[2]
    first.covey("launch", "busybox", "stuck", "--target", host.name, "-c", "boot.host_shutdown_timeout=1")
    restart = hang_in(first, "stuck", "restart")
    evacuation = first.rest.post(f"/1.0/cluster/members/{host.name}/state", {"action": "evacuate"}, wait=False)["id"]
    problem = yield Finding("job", restart, "Restarting instance", url="/1.0/instances/stuck")
    run_fix(first, problem, ends="job", does="operation delete")
    assert await_end(first, evacuation)["status"] == "Success"
    first.covey("delete", "--force", "stuck")
    first.covey("cluster", "restore", host.name, "--force")


@fault("lost-copy")
def failover_without_a_loss_leaves_a_copy(cluster):
    first, home = cluster[1], cluster[3]
    create(home, "db", count=1)
    first.covey("start", "db")
    settle(first)
    home.expected_down = True
    home.admin("shutdown")
    first.covey("replica", "promote", "db", "--force")
    home.stop().start()
    wait_until(lambda: "db-lost" in locations(first, "Stopped"), SECONDS, "the old copy")
    first.covey("cluster", "restore", home.name, "--force")
    first.covey("delete", "--force", "db")
    problem = yield Finding("lost-copy", "db-lost", member=home, url="/1.0/instances/db-lost")
    run_fix(first, problem, ends="lost-copy", does="delete")
