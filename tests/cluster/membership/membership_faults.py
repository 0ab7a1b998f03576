"""Joins, removals, stops, edits and rebalances that another event interrupts."""
import os
import signal

import harness
from crashes import allow_crashes, crash_at
from harness import PASSWORD, Cluster, main, needs_covey, refused, test, wait_until

WAIT_SECONDS = 60


def logged(member, text):
    with open(member.logfile, encoding="utf-8") as file:
        return text in file.read()


@test(150, cost="long")
def join_is_not_disturbed():
    """No container starts on a server that is joining, and a join that the cluster has completed stands, even if the
    joiner dies before it knows and the cluster is upgraded meanwhile."""
    needs_covey("crash points")
    cluster = Cluster(2)
    leader, target = cluster
    joiner = allow_crashes(cluster.add(start=False)).start()
    root = {"root": {"path": "/", "pool": "default", "type": "disk"}}
    joiner.preseed({"storage_pools": [{"name": "default", "driver": "dir"}],
                    "profiles": [{"name": "default", "devices": root}]})
    source = {"type": "image", "fingerprint": cluster.import_image(member=joiner)}
    joiner.rest.post("/1.0/instances", {"name": "own", "source": source})
    request = {"enabled": True, "server_name": joiner.name, "server_address": joiner.address,
               "cluster_address": target.address, "cluster_password": PASSWORD,
               "cluster_certificate": target.certificate(), "discard_data": True}
    crash_at(joiner, "join:completed")
    leader.pause()  # the join waits at its first step
    joiner.rest.put("/1.0/cluster", request, wait=False)
    wait_until(lambda: "asked" in joiner.admin("sql", "local", ".dump").stdout, WAIT_SECONDS, "the join begins")
    refused(400, "while this server joins a cluster", joiner.rest.put, "/1.0/instances/own/state", {"action": "start"})
    leader.resume()
    wait_until(lambda: not joiner.alive(), WAIT_SECONDS, "the joiner dies")

    upgraded = next(one for one in (leader, target) if one is not cluster.leader())
    upgraded.extra_environment["COVEY_TEST_SCHEMA_LEVEL_BUMP"] = "1"
    upgraded.stop().start(wait=False)
    upgraded.admin("waitready", "--or-blocked", f"--timeout={WAIT_SECONDS}")
    levels = "SELECT count(DISTINCT schema) FROM nodes"
    wait_until(lambda: "| 2 " in upgraded.admin("sql", "global", levels).stdout, WAIT_SECONDS, "the upgrade is known")
    joiner.start()
    wait_until(lambda: logged(joiner, "join.done") or logged(joiner, "join.abandon"), WAIT_SECONDS, "the join ends")
    assert not logged(joiner, "join.abandon"), joiner.log_tail()
    upgraded.extra_environment.clear()
    upgraded.restart()
    cluster.wait_online(WAIT_SECONDS)


@test(120, cost="long")
def failed_removal_and_early_edit():
    """A member gets its vote back after a removal that failed. `cluster edit` is refused while another member runs."""
    needs_covey("its tables")
    cluster = Cluster(4)

    def voters():
        return {name for name, role in cluster.roles().items() if name and role == "voter"}

    def sql(statement):
        cluster[1].admin("sql", "global", statement)

    cluster[1].rest.patch("/1.0", {"config": {"cluster.max_voters": "5"}})
    wait_until(lambda: len(voters()) == 4, WAIT_SECONDS, "four voters")
    victim = next(one for one in cluster if one is not cluster.leader())
    # More pools than a removal can list: it fails in its transaction, after the vote was taken.
    sql("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1100)"
        " INSERT INTO storage_pools (name, driver, state) SELECT 'many' || i, 'dir', 0 FROM n")
    sql("INSERT INTO storage_pools_nodes (storage_pool_id, node_id, state) SELECT p.id, n.id, 1"
        f" FROM storage_pools p, nodes n WHERE p.name LIKE 'many%' AND n.name = '{victim.name}'")
    refused((429, 503), "storage pools", cluster[1].rest.delete, f"/1.0/cluster/members/{victim.name}")
    sql("DELETE FROM storage_pools WHERE name LIKE 'many%'")
    wait_until(lambda: victim.name in voters(), WAIT_SECONDS, "the vote is given back")

    victim.kill()
    shown = victim.admin("cluster", "show").stdout
    result = victim.admin("cluster", "edit", stdin=shown.replace(":8443", ":9443"), check=False)
    assert result.returncode == 1 and "stop all members before editing" in result.stderr, result
    assert victim.admin("cluster", "show").stdout == shown
    assert not os.path.exists(os.path.join(victim.dir, "database", "patch.global.sql"))


@test(120, cost="long")
def stop_beside_a_vanishing_member():
    """The leader of two gives the other member a vote before it stops. When that member goes away at the same moment,
    the promotion is aborted instead of being waited for until its time limit."""
    needs_covey("its log")
    leader, other = Cluster(2)
    other.pause()
    leader.rest.post("/1.0/profiles", {"name": "missed"})
    leader.expected_down = True
    leader.process.send_signal(signal.SIGTERM)
    assert leader.process.wait(harness.STOP_SECONDS) == 0
    other.kill()
    assert not logged(leader, "was not done within"), leader.log_tail()


ONLY_WHILE_ALL_RUN = """\
def instance_placement(request, candidate_members):
    if [one for one in get_instances() if one.status != "Running"]:
        fail("not now")
"""


@test(150, cost="long")
def rebalance_resumes_against_its_scriptlet():
    """The leader dies after it has stopped an instance, and the scriptlet refuses the move when it is asked again."""
    needs_covey("rebalances")
    os.environ["COVEY_TEST_CRASH_AT"] = f"@{harness.CURRENT.dir}/1.crash"
    cluster = Cluster(2)
    leader, other = cluster
    source = {"type": "image", "fingerprint": cluster.import_image()}
    for name in ("a", "b"):
        request = {"name": name, "source": source, "config": {"boot.host_shutdown_timeout": "1"}}
        leader.rest.post(f"/1.0/instances?target={other.name}", request)
        leader.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    leader.rest.patch("/1.0", {"config": {"instances.placement.scriptlet": ONLY_WHILE_ALL_RUN}})
    crash_at(leader, "transfer:stopped")
    other.rest.post("/1.0/cluster/rebalance", {}, wait=False)
    wait_until(lambda: not leader.alive(), WAIT_SECONDS, "the leader dies")
    leader.start()
    wait_until(lambda: "running" not in leader.rest.get("/1.0/operations"), WAIT_SECONDS, "the rebalance ends")
    assert logged(leader, "not now"), leader.log_tail()
    wait_until(lambda: [one["status"] for one in leader.rest.get("/1.0/instances?recursion=1")] == ["Running"] * 2,
               WAIT_SECONDS, "both run")


main()
