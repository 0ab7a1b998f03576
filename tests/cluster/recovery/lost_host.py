"""Every guard has a way out that does not need the lost host."""
import glob
import json
import pathlib
import re

import harness
import leftovers
from background import speed_up, wait_for_background
from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, test, wait_until
from host_cluster import HostCluster
from lost_hosts import (NO_HEALING, add_target, advice, bring_back, follow, incidents, launch, lose, marks, start,
                        volumes, write_late)
from moving import create_pool
from replicated import HEALING, SECONDS, create, fails, locations, problems, replicas, settle, shell


@test(400)
def lost_host_returns_after_its_instances_were_replaced():
    first, _, home = start(NO_HEALING)
    launch(home, "db", "--volume", "rows:/data", count=1)
    launch(home, "web", "--volume", "pages:/data")
    launch(home, "tmp", "--volume", "scratch:/data")
    first.covey("backup", "create", "off", "web")
    first.covey("snapshot", "tmp", "kept")
    create(home, "reader", count=0)
    first.covey("storage", "volume", "attach", "default", "rows", "reader", "/data")
    for name in "db", "web", "tmp":
        write_late(home, name)
    give_up = ("cluster", "give-up", home.name, "tmp")
    restore = ("backup", "restore", "off", "web", "--in-place")
    for command in give_up, restore:
        fails(first, "is online", *command, "--host-is-off", "--yes")
    holder, = replicas(first, "db")
    lose(first, home)

    before = locations(first), volumes(first)
    for command in give_up, restore, ("replica", "promote", "db"):
        fails(first, "--host-is-off", *command, stdin="yes\n")
        first.covey(*command, "--host-is-off", "--dry-run")
    assert "as the volume scratch-lost" in fails(first, "Cancelled", *give_up, "--host-is-off", stdin="no\n")
    fails(first, "A replica of instance db has", "cluster", "give-up", home.name, "default/rows", "--host-is-off")
    assert (locations(first), volumes(first)) == before

    first.covey("cluster", "give-up", home.name, "reader", "--host-is-off", "--yes")
    assert re.search(r"lost: about \d+ s", follow(first, advice(first, f"db back from its replica on {holder}")))
    assert re.search(r"about \d+ s of changes", follow(first, advice(first, "web back from its backup")))
    first.covey(*give_up, "--host-is-off", stdin="yes\n")
    fails(first, "already a lost copy", "cluster", "give-up", home.name, "tmp-lost", "--host-is-off")
    assert marks(first, "db") == marks(first, "web") == ["early", "early"]
    launch(first, "tmp", "--volume", "scratch:/data")

    bring_back(first, home)
    settle(first)
    assert locations(first, "Stopped") == {f"{name}-lost": home.name for name in ("db", "web", "tmp", "reader")}
    assert home.name not in locations(first, "Running").values()
    assert first.rest.get("/1.0/instances/reader-lost")["devices"]["rows"]["source"] == "rows-lost"
    for name in "db-lost", "web-lost", "tmp-lost":
        first.covey("start", name)
        assert marks(first, name) == ["late", "late"], name
    first.covey("stop", "--all", "--force")
    first.covey("restore", "tmp-lost", "kept")
    assert first.covey("file", "pull", "tmp-lost/mark", "-").stdout == "early\n"


@test(500, cost="long")
def lost_host_is_removed():
    first, second, home = start(NO_HEALING)
    for name in "db", "partial", "saved", "unwanted":
        launch(home, name, "--volume", f"{name}-data:/data", count=2)
    launch(home, "plain")
    create(home, "idle", count=1)
    settle(first)
    first.covey("storage", "volume", "attach", "default", "db-data", "plain", "/shared")
    for name in "partial", "saved", "unwanted":  # a shared volume is never replicated
        first.covey("storage", "volume", "create", "default", f"{name} extra", "--target", home.name)
        for user in "plain", name:
            first.covey("storage", "volume", "attach", "default", f"{name} extra", user, name, f"/{name}")
    shell(first, "saved", "echo extra >/saved/mark")
    first.covey("backup", "create", "off", "default/saved extra")
    lose(first, home)

    remove = ("cluster", "remove", "--force", "--host-is-off", home.name)
    plan = fails(first, "aborted", *remove, stdin="no\n").split("by force?")[0]
    for line in ("instance db prevents the removal", "volume default/db-data continues from a replica",
                 "instance partial prevents the removal", "instance plain is deleted",
                 "volume default/partial extra is deleted", "The replica has its last changes"):
        assert line in plan, plan
    cost = advice(first, "is lost for good")
    assert "refused because of db, partial, saved and unwanted" in cost and "later changes: idle." in cost, cost
    fails(first, "--as-is", "replica", "promote", "partial", "--force", "--host-is-off")
    assert "Instance plain uses volume" in follow(first, fails(first, "4 instances", *remove, "--yes"))
    assert "loses its device partial" in follow(first, fails(first, "3 instances", *remove, "--yes"))
    follow(first, fails(first, "first needs a volume", *remove, "--yes"))
    said = first.covey("cluster", "give-up", home.name, "unwanted", "--host-is-off", "--yes").stdout
    assert f"The replica of unwanted on {second.name} is deleted" in said, said
    said = first.covey(*remove, stdin="yes\n", seconds=2 * SECONDS).stderr
    assert '"saved" moved' in said + str(incidents(first)), said

    assert set(locations(first)) == {"db", "partial", "saved", "idle"}
    for name in "db", "partial", "saved":
        assert marks(first, name) == ["early", "early"], name
    assert shell(first, "saved", "cat /saved/mark") == "extra"
    assert "idle" not in str([one["lost"] for one in incidents(first)])

    home.start(wait=False)
    wait_until(lambda: "member.removed" in pathlib.Path(home.logfile).read_text(), SECONDS, "the news of its removal")
    for path in "containers/plain/rootfs/mark", "custom/default_unwanted-data/mark":
        assert pathlib.Path(home.dir, "storage-pools/default", path).read_text() == "early\n"
    first.covey("stop", "--all", "--force")


@test(300, cost="long")
def the_plan_and_the_incident_name_the_same_costs():
    first, _, home = start(NO_HEALING | {"cluster.healing_threshold": "3600"})
    for name in "plain", "old", "saved":
        create(home, name, count=0)
    first.covey("backup", "create", "off", "saved")
    lose(first, home)
    first.covey("cluster", "give-up", home.name, "old", "--host-is-off", "--yes")

    plan = first.covey("cluster", "remove", "--force", "--dry-run", home.name).stdout
    for line in ("instance plain is deleted from the cluster", "instance old-lost is a -lost copy",
                 "Automatic failover ends"):
        assert line in plan, plan
    cost = advice(first, "is lost for good")
    assert "only there: plain and saved." in cost and "-lost copies are deleted too: old-lost." in cost, cost

    for command in (("doctor", "--details"), ("status",),
                    ("backup", "restore", "off", "saved", "--in-place", "--host-is-off", "--dry-run")):
        said = first.covey(*command, check=False, env={"TZ": "JST-9"}).stdout
        assert set(re.findall(r"\d \d\d:\d\d (\w+)", said)) == {"UTC"}, said
    assert first.members()[home.name]["last_heard_at"] and "last_heard_at" not in first.members()[first.name]


@test(500, cost="long")
def lost_host_with_an_expired_lease():
    """Only instances that the lease does not stop need --host-is-off. A stopped instance loses nothing."""
    first, _, home = start(HEALING)
    for name in "busy", "idle", "db", "web":
        launch(home, name, "--volume", f"{name}-data:/data", count=1)
    first.covey("stop", "idle", "--force")
    first.covey("backup", "create", "off", "web")
    launch(home, "reader")
    create(home, "copy", count=0)
    settle(first)
    first.covey("storage", "volume", "attach", "default", "db-data", "reader", "/shared")
    first.covey("storage", "volume", "attach", "default", "web-data", "copy", "/shared")
    lose(first, home)

    said = first.covey("backup", "restore", "off", "web", "--in-place", seconds=2 * SECONDS).stderr
    assert "The replica of web" in said and "Instance copy uses volume default/web-data" in said, said
    assert marks(first, "web") == ["early", "early"]
    wait_until(lambda: len(problems(first, "failover")) == 2, SECONDS, "two failovers")
    lost, = [fact["text"] for one in incidents(first) for fact in one["lost"]]
    assert re.search(rf'"busy" moved .* \d+ s before {home.name} was last heard', lost), lost
    fails(first, "reader may still be running", "replica", "promote", "db", "--force")
    fails(first, "--host-is-off", "cluster", "give-up", home.name, "reader", "--yes")
    said = follow(first, advice(first, "db back from its replica"))
    assert "Instance reader uses volume" in said and f"by any instance stay behind on {home.name}" in said, said

    write_late(first, "db")
    bring_back(first, home)
    first.covey("cluster", "restore", home.name, "--force", seconds=3 * SECONDS)
    assert shell(first, "reader", "cat /shared/mark") == "late"
    follow(first, fails(first, "to join the volume", "start", "copy"))
    first.covey("start", "copy")
    assert shell(first, "copy", "cat /shared/mark") == "early"
    first.covey("stop", "--all", "--force")


@test(300, cost="long")
def lost_host_with_a_shared_volume():
    first, _, home = start(NO_HEALING)
    launch(home, "one", "--volume", "shared:/data")
    launch(home, "two", "--volume", "own:/data")
    first.covey("storage", "volume", "attach", "default", "shared", "two", "/shared")
    first.covey("backup", "create", "off", "one", "two")
    lose(first, home)
    for name in "one", "two":
        first.covey("backup", "restore", "off", name, "--in-place", "--host-is-off", seconds=2 * SECONDS)
    assert marks(first, "two") == ["early", "early"] and shell(first, "two", "cat /shared/mark") == "early"
    first.covey("stop", "--all", "--force")


@test(500, cost="long")
def lost_host_with_a_full_project():
    """A restore needs no quota, a failed one changes nothing, and the doctor says how to see more than it shows."""
    first, _, home = start(NO_HEALING)
    names, project = [f"c{i:02}" for i in range(12)], ("--project", "shop")
    first.covey("project", "create", "shop", "-c", "features.images=false", "-c", "restricted=true",
                "-c", "restricted.backups=allow", "-c", f"limits.instances={len(names)}")
    for name in names:
        first.covey("init", "--empty", name, "--storage", "default", "--target", home.name, *project,
                    "-c", "security.protection.delete=true")
        first.covey("backup", "create", "off", name, *project)
    first.covey("storage", "volume", "create", "default", "spare", "--target", home.name, *project)
    lose(first, home)

    assert follow(first, advice(first, "--dry-run")).count("covey backup restore off") == len(names)
    follow(first, advice(first, "c00 back from its backup"))
    backup, = (pathlib.Path(one) for one in glob.glob(f"{harness.CURRENT.dir}/off/*/instance/shop/c01/*.enc"))
    backup.write_bytes(backup.read_bytes()[:-1])
    fails(first, "Error", "backup", "restore", "off", "c01", "--in-place", "--host-is-off", *project)
    listed = {one["name"]: one["location"] for one in json.loads(first.covey("list", "-f", "json", *project).stdout)}
    assert listed.pop("c00") != home.name and listed == dict.fromkeys(["c00-lost", *names[1:]], home.name), listed

    for text, name in (("must be the name", "/spare"), ("not found", "default/none"), ("not found", "none"),
                       (f"not on {home.name}", "c00")):
        fails(first, text, "cluster", "give-up", home.name, name, "--host-is-off", "--yes", *project)
    first.covey("cluster", "give-up", home.name, "default/spare", "--host-is-off", "--yes", *project)
    left = first.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1&project=shop")
    assert [one["name"] for one in left] == ["spare-lost"], left


@test(300, cost="long")
def lost_host_leaves_flawed_replicas():
    """One replica is in the instance's former pool, and the other is damaged. Neither can be repaired in time."""
    first, second, home = cluster = start(NO_HEALING)
    create_pool(cluster, "other", "dir")
    for name in "moved", "damaged":
        launch(home, name, count=1)
    for member in first, second:
        first.covey("cluster", "set", member.name, "scheduler.instance=manual")
    first.covey("move", "moved", "--storage", "other", "--stateless")
    lose(first, home)
    first.admin("sql", "global", "UPDATE instances_replicas SET state = 2 WHERE instance_id ="
                " (SELECT id FROM instances WHERE name = 'damaged')")
    assert "covey cluster give-up" in advice(first, "No replica of moved can start")
    for member in first, second:
        first.covey("cluster", "unset", member.name, "scheduler.instance")
    for name, flaw in ("moved", "former storage pool default"), ("damaged", "files are damaged"):
        refusal = fails(first, "cannot start from a replica", "replica", "promote", name, "--host-is-off")
        assert flaw in follow(first, refusal)
        assert marks(first, name) == ["early", "early"]
    first.covey("stop", "moved", "damaged", "--force")


@test(500, cost="long")
def lost_host_returns_during_a_restore():
    """That restore changes nothing. A second one works after a rescue, which begins a new epoch of backups."""
    cluster = start(NO_HEALING)
    for member in cluster:
        allow_crashes(member.stop()).start()
    cluster.wait_online(SECONDS)
    wait_until(lambda: cluster.role_counts() == (3, 0, 0), SECONDS, "three voters")
    leader, (other, home) = cluster.leader(), cluster.followers()
    launch(home, "web", "--volume", "pages:/data")
    leader.covey("backup", "create", "off", "web")
    write_late(home, "web")
    lose(leader, home)

    def restore():
        return leader.rest.call("POST", "/1.0/backup-targets/off/recover",
                                {"source": "web", "in_place": True, "host_is_off": True}, wait=False)["id"]
    with waiting_at(cluster.leader(), "recover:filled", restore) as operation:
        home.start()
        wait_until(lambda: locations(leader, "Running"), SECONDS, "the instance's start")
    error = wait_until(lambda: leader.rest.get(f"/1.0/operations/{operation}")["err"], SECONDS, "the failure")
    assert "is online" in error, error
    assert (locations(leader), volumes(leader)) == ({"web": home.name}, {"pages": home.name})
    assert marks(leader, "web") == ["late", "late"]

    for member in home, other:
        leftovers.power_off(member)
    wait_until(lambda: not leader.status(digest=False).get("leader_id"), SECONDS, "no leader")
    leader.covey("admin", "cluster", "rescue", stdin="yes\n", seconds=2 * SECONDS)
    follow(leader, advice(leader, "web back from its backup"))
    assert marks(leader, "web") == ["early", "early"]
    leader.covey("stop", "web", "--force")


@test(300, cost="long")
def lost_host_leaves_replicas_that_cannot_start():
    """Changes of settings, which a stock client can make too, lift the last guards."""
    first, second, home = start(NO_HEALING)
    for name in "guarded", "unwanted":
        launch(home, name, "-c", "security.protection.delete=true", count=1)
    for member in first, second:
        first.covey("cluster", "set", member.name, "scheduler.instance=manual")
    lose(first, home)
    remove = ("cluster", "remove", "--force", "--host-is-off", "--yes", home.name)
    refusal = fails(first, "2 instances", *remove)
    fails(first, 'delete=false on instance "guarded"', "cluster", "give-up", home.name, "guarded", "--host-is-off")
    first.covey("config", "set", "guarded", "security.protection.delete=false")
    follow(first, refusal)
    fails(first, "No replica of unwanted can start", *remove)
    first.covey("config", "set", "unwanted", "replica.members=0")
    fails(first, 'delete=false on instance "unwanted"', *remove)
    first.covey("config", "set", "unwanted", "security.protection.delete=false")
    first.covey(*remove, seconds=SECONDS)
    assert not locations(first)


@test(400, cost="long")
def lost_host_was_not_off():
    """Only its daemon was dead. The replaced instances are killed at its return, and the others keep running."""
    first, _, home = start(NO_HEALING)
    for name in "db", "web", "tmp", "bystander":
        launch(home, name, count=int(name == "db"))
    first.covey("backup", "create", "off", "web")
    write_late(home, "web")
    pids = {name: first.rest.get(f"/1.0/instances/{name}/state")["pid"] for name in locations(first)}

    def old_runs():
        return {name for name, pid in pids.items() if pathlib.Path(f"/proc/{pid}").exists()}
    home.kill()
    follow(first, advice(first, "db back from its replica"))
    follow(first, advice(first, "web back from its backup"))
    first.covey("cluster", "give-up", home.name, "tmp", "--host-is-off", "--yes")
    assert old_runs() == set(pids)
    wait_for_background(first)

    bring_back(first, home)
    wait_until(lambda: old_runs() == {"bystander"}, SECONDS, "the end of the old runs")
    first.covey("start", "web-lost")
    assert (marks(first, "web"), marks(first, "web-lost")) == (["early", "early"], ["late", "late"])
    first.covey("move", "web", "--target", home.name, "--stateless")
    settle(first)
    assert marks(first, "web") == ["early", "early"] and old_runs() == {"bystander"}
    first.covey("stop", "--all", "--force")


@test(300, cost="long")
def lost_host_returns_without_a_volume():
    first, _, home = start(NO_HEALING)
    launch(home, "web", "--volume", "pages:/data")
    lose(first, home)
    first.covey("cluster", "give-up", home.name, "default/pages", "--host-is-off", "--yes")
    bring_back(first, home)
    wait_until(lambda: "covey config device remove web" in str(incidents(first)), SECONDS, "the advice", every=1)
    follow(first, fails(first, "to do without it", "start", "web"))
    first.covey("start", "web", check=False)  # the automatic start may come first
    wait_until(lambda: "web" in locations(first, "Running"), SECONDS, "the start")
    assert first.covey("storage", "volume", "file", "pull", "default", "pages-lost/mark", "-").stdout == "early\n"
    follow(first, advice(first, "covey storage volume delete default pages-lost"))
    assert not volumes(first)
    first.covey("stop", "web", "--force")


@test(400, cost="long")
def lost_host_keeps_addresses_and_backups():
    """A restored instance is the same one for forwards, exposures and the advice about its next lost host."""
    needs_covey("LXD has no backup targets")
    speed_up(4)
    first, second, home = HostCluster(3, config=NO_HEALING)
    add_target(first)
    first.shell("ip", "addr", "add", "192.0.2.11/24", "dev", "eth0")
    first.covey("network", "create", "net0", "bridge.mode=overlay", "ipv4.address=10.99.0.1/16", stdin="")
    first.covey("init", "--empty", "web", "--network", "net0", "--target", home.name)
    first.covey("storage", "volume", "create", "default", "data", "user.note=kept", "--target", home.name)
    first.rest.post("/1.0/exposures", {"instances": ["web"], "listen_address": "192.0.2.50",
                                       "ports": [{"listen_port": 80, "target_port": 80}]})
    for name in "web", "default/data":
        first.covey("backup", "create", "off", name)

    def identity():
        return ({(one["address"], one["hwaddr"]) for one in first.rest.get("/1.0/networks/net0/leases")
                 if one["hostname"] == "web"},
                [(one["instance"], one.get("instance_missing")) for one in first.rest.get("/1.0/exposures")])
    before = identity()
    assert all(before), before
    home.kill()
    text = advice(first, "web back from its backup")
    assert "has not run" in text and "s of changes" not in text, text
    for name in "web", "default/data":
        first.covey("backup", "restore", "off", name, "--in-place", "--host-is-off", "--target", second.name)
    assert identity() == before, (before, identity())
    assert first.covey("storage", "volume", "get", "default", "data", "user.note").stdout == "kept\n"
    assert "Its backup in off" in first.covey("info", "web").stdout

    bring_back(first, home)
    wait_until(lambda: all("database" in one["roles"] for one in first.members().values()), SECONDS, "three voters")
    second.kill()
    for name in "web", "default/data":
        advice(first, f"{name} back from its backup")


@test(300, cost="long")
def lost_host_causes_warnings():
    first, _, home = start(NO_HEALING)
    launch(home, "db", "-c", "volumes.follow=true", count=1)
    for name in "late", "spare":
        first.covey("storage", "volume", "create", "default", name, "--target", home.name)
    lose(first, home)
    for filters, code in ("status=running", 1), ("ipv4=10.0.0.1", 1), ("other status=running", 0), ("db", 0):
        listed = first.covey("list", *filters.split(), check=False)
        assert listed.returncode == listed.stderr.count(f"on {home.name} is unknown") == code, (filters, listed)
    wait_until(lambda: home.name in first.admin("sql", "global", "SELECT name FROM nodes WHERE NOT online").stdout,
               SECONDS, "the record of its absence")
    said = first.covey("storage", "volume", "attach", "default", "late", "db", "/late").stderr
    assert "cannot fail over until you detach" in said, said
    first.covey("storage", "volume", "detach", "default", "late", "db")
    first.covey("storage", "volume", "delete", "default", "spare")  # as in all releases
    first.covey("cluster", "remove", "--force", "--host-is-off", "--yes", home.name, seconds=2 * SECONDS)
    first.covey("stop", "db", "--force")


@test(300, cost="long")
def lost_host_copy_starts_after_its_old_run():
    """The record of the old run is hidden during the member's return, so that the start comes before the reconciler."""
    first, _, home = start(NO_HEALING)
    launch(home, "web")
    process = pathlib.Path("/proc", str(first.rest.get("/1.0/instances/web/state")["pid"]))
    home.kill()
    wait_until(lambda: first.members()[home.name]["status"] != "Online", SECONDS, "an offline member")
    first.covey("cluster", "give-up", home.name, "web", "--host-is-off", "--yes")
    first.admin("sql", "global", "DELETE FROM nodes_stale_runs")
    bring_back(first, home)
    wait_for_background(first)
    assert process.exists()
    first.admin("sql", "global", "INSERT INTO nodes_stale_runs (node_id, project, name)"
                " SELECT node_id, 'default', 'web' FROM instances")
    first.covey("start", "web-lost")
    assert not process.exists()
    first.covey("stop", "web-lost", "--force")


@test(120, cost="long")
def lost_host_commands_on_a_single_server():
    needs_covey("LXD gives nothing up")
    server = Cluster(1, formed=False)[1]
    fails(server, "not clustered", "cluster", "give-up", "none", "web", "--host-is-off", "--yes")
    fails(server, "not clustered", "cluster", "remove", "none", "--force", "--dry-run")
    fails(server, "need --force", "cluster", "remove", "none", "--dry-run")
    fails(server, "needs in_place", "backup", "restore", "off", "web", "--host-is-off")


main()
