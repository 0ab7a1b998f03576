"""A restored or rescued database is older than the disks. The newer data is kept, reported and recovered."""
import glob
import os
import pathlib
import re
import shlex

import harness
import leftovers
from faults import advised_commands, follow_fix
from harness import main, needs_covey, test, wait_until
from lost_hosts import NO_HEALING, add_target
from moving import create_pool
from older_databases import (CHECK, assert_snapshots, back_up, check_later_replicas, checksums, checksums_of_copy,
                             launch, recover, reported, restore, snapshot, write)
from replicated import HEALING, SECONDS, fails, locations, problems, replicas, settle, start_cluster


def start_three(config):
    """Replicas of the instances on the third member go to the second."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster(config)
    cluster[1].covey("cluster", "set", cluster[1].name, "scheduler.instance=manual")
    return cluster


def fail_over(member, home, *names):
    leftovers.power_off(home)
    wait_until(lambda: all(locations(member, "Running").get(name) not in (None, home.name) for name in names), SECONDS,
               "the failover")


def await_description(member, name, text, pool="default"):
    def has_text():
        with open(f"{member.dir}/storage-pools/{pool}/containers/{name}/backup.yaml", encoding="utf-8") as file:
            return text in file.read()
    wait_until(has_text, SECONDS, f"{text} in the description of {name}")


@test(600, cost="slow")
def older_database_keeps_the_data_of_a_failover():
    cluster = start_three(HEALING)
    first, holder, home = cluster
    create_pool(cluster, "fast", "btrfs")
    pools = {"web": "default", "db": "fast", "unwanted": "default"}
    old = {name: launch(home, name, holder, pool) for name, pool in pools.items()}
    file = back_up(first)
    fail_over(first, home, *pools)
    between, new = {}, {}
    for name, pool in pools.items():
        between[name] = write(first, name)
        snapshot(first, name, "since", pool)
        new[name] = write(first, name)
        await_description(holder, name, '"since"', pool)
    first.covey("launch", "busybox", "later", "--target", holder.name)
    await_description(holder, "later", '"volatile.last_state.power": "RUNNING"')
    leftovers.power_off(holder)
    restore(cluster, file, first, home, holder)

    found = {name: reported(first, f'"{name}" has newer data on {holder.name}') for name in pools}
    reported(first, 'instance "later"')
    assert "covey admin recover" in first.covey("doctor", check=False).stdout
    for name in pools:  # an update used to replace the newer data
        fails(first, "outdated copy", "start", name)
        first.covey("replica", "update", name)
    assert home.name not in locations(first, "Running").values()

    first.covey(*advised_commands(found["unwanted"], ends="unlisted-data", does="warning delete")[-1])
    assert checksums_of_copy(first, "unwanted") == old["unwanted"]
    said = recover(first, found["web"])
    assert f'replaces "web" on {home.name}' in said and 'Container "later"' in said, said
    wait_until(lambda: "later" in locations(first, "Running"), SECONDS, "the start of the imported instance")
    for name in "web", "db":
        assert (checksums(first, name), locations(first)[name]) == (new[name], holder.name)
        assert checksums_of_copy(first, f"{name}-lost") == old[name]
        first.covey("replica", "update", name)
        first.covey("replica", "verify", name)
        first.covey("delete", "--force", f"{name}-lost")
        assert_snapshots(first, name, {"since": between[name], "before": old[name]}, pools[name])
    assert checksums(first, "unwanted") == old["unwanted"]
    assert checksums_of_copy(first, "unwanted-lost") == new["unwanted"]
    assert "Nothing to do" in first.admin("recover", stdin="yes\n").stdout


@test(600, cost="long")
def older_database_keeps_the_data_of_moves():
    cluster = start_three(NO_HEALING)
    first, holder, home = cluster
    old = {name: launch(home, name, holder) for name in ("moved", "returned", "earlier")}
    first.covey("move", "earlier", "--stateless", "--target", holder.name)  # its replica then has a description
    file = back_up(first)
    new = {}
    for name, stops in ("moved", [holder]), ("returned", [holder, home]):
        for member in stops:
            first.covey("move", name, "--stateless", "--target", member.name)
            new[name] = write(first, name)
    restore(cluster, file, first, home, holder)

    problem = reported(first, f'"moved" has newer data on {holder.name}')
    reported(first, '"returned" has newer data')  # both other copies are newer than the database
    assert checksums(first, "earlier") == old["earlier"]
    assert not any("earlier" in one for one in problems(first, CHECK))
    assert list(replicas(first, "earlier")) == [home.name]
    first.covey("config", "set", "moved", "replica.members=0")  # its snapshots were those of the replica
    wait_until(lambda: not replicas(first, "moved"), SECONDS, "the deletion of the replica")
    recover(first, problem)
    for name, member in ("moved", holder), ("returned", home):
        assert (checksums(first, name), locations(first)[name]) == (new[name], member.name)
        assert_snapshots(first, name, {"before": old[name]})
    assert checksums_of_copy(first, "moved-lost") == old["moved"]


@test(600, cost="long")
def older_database_waits_for_the_member_with_the_newer_data():
    cluster = start_three(HEALING)
    first, holder, home = cluster
    old = {name: launch(home, name, holder) for name in ("web", "unprotected")}
    file = back_up(first)
    fail_over(first, home, *old)
    new = {name: write(first, name) for name in old}
    leftovers.power_off(holder)
    restore(cluster, file, home, first)

    text = wait_until(lambda: [one for one in problems(first, "autostart") + problems(first, "instance")
                               if "has not been searched" in one and "start web" in one], SECONDS, "the held start")[0]
    assert locations(first, "Running") == {}
    first.covey(*shlex.split(re.search(r'"covey (start web)"', text)[1]))
    assert checksums(first, "web") == old["web"]
    diverged = write(first, "web")
    first.covey("config", "set", "unprotected", "replica.members=0")
    wait_until(lambda: not replicas(first, "unprotected"), SECONDS, "the deletion of the replica")
    wait_until(lambda: first.members()[holder.name]["status"] == "Evacuated", SECONDS, "the healing")

    holder.start()
    problem = reported(first, f'"web" has newer data on {holder.name}')
    reported(first, f'"unprotected" has newer data on {holder.name}')
    recover(first, problem)
    follow_fix(first, "--force", ends="restore")
    for name in old:
        assert (checksums(first, name), locations(first)[name]) == (new[name], holder.name)
    assert "web-lost" in locations(first, "Stopped") and checksums_of_copy(first, "web-lost") == diverged


@test(600, cost="long")
def older_database_recovers_while_the_failed_host_stays_down():
    cluster = start_three(HEALING)
    first, holder, home = cluster
    launch(home, "web", holder)
    file = back_up(first)
    fail_over(first, home, "web")
    new = write(first, "web")
    restore(cluster, file, first, holder)
    problem = reported(first, f'"web" has newer data on {holder.name}')
    wait_until(lambda: first.members()[home.name]["status"] == "Evacuated", SECONDS, "the healing")
    recover(first, problem)
    assert (checksums(first, "web"), locations(first)) == (new, {"web": holder.name, "web-lost": home.name})


@test(600, cost="long")
def older_database_keeps_a_former_source_that_has_run_again():
    """The source of a move stays as a replica, and has had a description all along."""
    cluster = start_three(HEALING)
    first, other, home = cluster
    old = launch(home, "web", other)
    first.covey("move", "web", "--stateless", "--target", other.name)
    file = back_up(first)
    fail_over(first, other, "web")
    new = write(first, "web")
    restore(cluster, file, first, other, home)
    problem = reported(first, f'"web" has newer data on {home.name}')
    first.covey("replica", "update", "web")
    recover(first, problem)
    assert (checksums(first, "web"), locations(first)["web"]) == (new, home.name)
    assert checksums_of_copy(first, "web-lost") == old


@test(600, cost="long")
def older_database_of_a_rescue_keeps_the_newer_data():
    cluster = start_three(HEALING)
    first, holder, home = cluster
    old = launch(home, "web", holder)
    settle(first)
    fail_over(first, home, "web")
    new = write(first, "web")
    for member in first, holder:
        leftovers.power_off(member)
    home.start(wait=False)
    said = wait_until(lambda: (done := home.admin("cluster", "rescue", "--accept-loss", stdin="yes\n", check=False))
                      .returncode == 0 and done.stdout, SECONDS, "the rescue", every=1)
    assert '"covey admin recover"' in said, said
    for member in first, holder:
        member.start(wait=False)
    cluster.wait_online(SECONDS)
    recover(home, reported(home, f'"web" has newer data on {holder.name}'))
    assert (checksums(home, "web"), locations(home)["web"]) == (new, holder.name)
    assert checksums_of_copy(home, "web-lost") == old


@test(600, cost="long")
def older_database_does_not_start_what_was_restored_elsewhere():
    cluster = start_three(NO_HEALING)
    first, second, home = cluster
    add_target(first)
    old = launch(home, "web", None)
    first.covey("backup", "create", "off", "web")
    file = back_up(first)
    leftovers.power_off(home)
    wait_until(lambda: first.members()[home.name]["status"] == "Offline", SECONDS, "the loss of the host")
    first.covey("backup", "restore", "off", "web", "--in-place", "--host-is-off", "--target", second.name)
    first.covey("start", "web", check=False)
    new = write(first, "web")
    home.start()
    await_description(home, "web-lost", '"name": "web-lost"')
    leftovers.power_off(home)
    restore(cluster, file, first, home)

    reported(first, f"its copy on {home.name} was replaced")  # although the member with the newer data is down
    second.start()
    problem = reported(first, f'"web" has newer data on {second.name}')
    assert locations(first, "Running") == {}
    recover(first, problem)
    assert (checksums(first, "web"), locations(first)["web"]) == (new, second.name)
    assert checksums_of_copy(first, "web-lost") == old


def labels(member, url):
    return sorted(one.split("?")[0].rsplit("/", 1)[1] for one in member.rest.get(f"/1.0/{url}/snapshots"))


@test(600, cost="long")
def older_database_lists_the_snapshots_that_exist():
    cluster = start_three(NO_HEALING)
    first, holder, home = cluster
    launch(home, "web", holder)
    sums = {"reused": write(first, "web")}
    snapshot(first, "web", "reused")
    file = back_up(first)
    first.covey("delete", "web/before")
    first.covey("storage", "volume", "delete", "default", "web-data/before")
    first.covey("rename", "web/reused", "web/renamed")
    first.covey("snapshot", "web", "reused", "--disk-volumes=root")
    sums["since"] = write(first, "web")
    first.covey("storage", "volume", "snapshot", "default", "web-data", "since")
    first.covey("snapshot", "web", "since", "--disk-volumes=root")
    await_description(home, "web", '"since"')
    restore(cluster, file, first, home, holder)

    wait_until(lambda: "since" in labels(first, "instances/web"), SECONDS, "the later snapshot")
    assert [one[:7] for one in labels(first, "instances/web")] == ["reused", "reused-", "since"]
    assert labels(first, "storage-pools/default/volumes/custom/web-data") == ["reused", "since"]
    first.covey("replica", "update", "web")
    first.covey("replica", "verify", "web")
    first.covey("move", "web", "--stateless", "--target", holder.name)
    assert_snapshots(first, "web", sums)


@test(600, cost="long")
def older_database_offers_no_replica_that_was_replaced():
    cluster = start_three(NO_HEALING)
    first, holder, home = cluster
    launch(home, "web", holder)
    file = back_up(first)
    new = write(first, "web")
    former = set(os.listdir(f"{holder.dir}/storage-pools/default/containers"))
    first.covey("replica", "update", "web")
    wait_until(lambda: not former & set(os.listdir(f"{holder.dir}/storage-pools/default/containers")), SECONDS,
               "the deletion of the former replica")
    leftovers.power_off(home)
    for path in glob.glob(f"{holder.dir}/storage-pools/default/*/*/backup.yaml"):
        pathlib.Path(path).unlink(missing_ok=True)  # as for a replica that is incomplete, or from version 0.4
    present = os.path.join(harness.CURRENT.dir, "present.backup")
    first.admin("cluster", "backup", "--local", present)
    restore(cluster, file, first, holder)

    wait_until(lambda: "No replica of web can start" in first.covey("doctor", "--details", check=False).stdout, SECONDS,
               "the advice", every=1)
    said = first.covey("doctor", "--details", check=False).stdout
    assert "go back to their replicas" not in said and "refused because of web" in said, said
    assert "Nothing to do" in first.admin("recover", stdin="yes\n").stdout
    fails(first, "no longer exists", "replica", "promote", "web", "--as-is", "--host-is-off", "--force")
    restore(cluster, present, first, holder)
    wait_until(lambda: first.covey("replica", "promote", "web", "--host-is-off", "--force", check=False).returncode == 0
               or locations(first)["web"] == holder.name, SECONDS, "the promotion", every=1)
    assert checksums(first, "web") == new


def stored(member, pool):
    return {one for one in glob.glob(f"{member.dir}/storage-pools/{pool}/*/*-*-*-*-*") if not os.path.islink(one)}


@test(600, cost="long")
def older_database_finds_the_later_replicas_of_a_lost_host():
    cluster = start_three(NO_HEALING)
    create_pool(cluster, "fast", "btrfs")
    check_later_replicas(cluster, {"web": "default", "db": "fast"})


@test(600, cost="long")
def older_database_prefers_live_data_to_later_replicas():
    cluster = start_three(NO_HEALING)
    first, holder, home = cluster
    create_pool(cluster, "fast", "btrfs")
    pools = {"web": "default", "db": "fast"}
    for name, pool in pools.items():
        launch(home, name, holder, pool)
    file = back_up(first)
    new = {}
    for name in pools:
        write(first, name)
        first.covey("replica", "update", name)
        new[name] = write(first, name)
    restore(cluster, file, first, home, holder)

    for name, pool in pools.items():
        assert (checksums(first, name), locations(first)[name]) == (new[name], home.name)
        first.covey("replica", "update", name)
        first.covey("replica", "verify", name)
        wait_until(lambda pool=pool: sum("/snapshots/" not in one for one in stored(holder, pool)) == 2, SECONDS,
                   "the deletion of the former replicas")
    assert problems(first, CHECK) == []


@test(600, cost="long")
def older_database_runs_no_instance_with_an_outdated_volume():
    cluster = start_three(NO_HEALING)
    first, holder, home = cluster
    launch(home, "web", holder)
    launch(home, "db", None)
    file = back_up(first)
    new = {}
    for name in "web", "db":
        first.covey("stop", "--force", name)
        first.covey("storage", "volume", "detach", "default", f"{name}-data", name)
        first.covey("storage", "volume", "rename", "default", f"{name}-data", f"{name}-former")
        first.covey("storage", "volume", "create", "default", f"{name}-data", "--target", home.name)
        first.covey("storage", "volume", "attach", "default", f"{name}-data", name, "/data")
        first.covey("start", name)
        new[name] = write(first, name)
    first.covey("stop", "--force", "web")
    restore(cluster, file, first, home, holder)

    problem = reported(first, '"web-data" has newer data')
    reported(first, '"db-data" has newer data')
    fails(first, 'outdated copy of the volume "web-data"', "start", "web")
    refused = first.covey("admin", "recover", stdin="yes\nyes\n", check=False)
    assert refused.returncode != 0 and '"covey stop db"' in refused.stderr, refused
    first.covey("stop", "--force", "db")
    recover(first, problem)
    assert checksums_of_copy(first, "db") == new["db"]
    first.covey("start", "web", check=False)  # the recovery may have started it
    assert checksums(first, "web") == new["web"]
    first.covey("replica", "update", "web")
    first.covey("replica", "verify", "web")


if __name__ == "__main__":
    main()
