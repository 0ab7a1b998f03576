"""An instance's own volumes follow it, and no move or failover gives it another volume of the same name instead."""
import pathlib
import sqlite3

import leftovers
from harness import Cluster, Member, main, needs_covey, test, wait_until
from replicated import SECONDS, fails, locations, replicas, settle, start_cluster

WARNING = "another volume"
SCHEMA = pathlib.Path(__file__).resolve().parents[3] / "storage/schema"


def create_volume(member: Member, name: str, target: str, project: str = "default") -> None:
    """Its description says where it was created."""
    member.rest.post(f"/1.0/storage-pools/default/volumes/custom?target={target}&project={project}",
                     {"name": name, "description": f"{project} on {target}"})


def create_user(member: Member, name: str, volume: str, *flags: str, target: str = "node1") -> None:
    member.covey("init", "--empty", name, "--target", target, *flags, stdin="")
    member.covey("storage", "volume", "attach", "default", volume, name, "/data")


def volumes_of(member: Member, instance: str, project: str = "default") -> list[tuple[str, str, str]]:
    """The name, member and origin of each volume that the instance attaches."""
    listed = member.rest.get(f"/1.0/storage-pools/default/volumes/custom?recursion=1&project={project}")
    return [(one["name"], one["location"], one["description"]) for one in listed
            if any(url.split("?")[0] == f"/1.0/instances/{instance}" for url in one["used_by"])]


@test(180)
def own_volume_follows_a_move() -> None:
    needs_covey("LXD leaves volumes behind")
    member = Cluster(2)[1]
    for target in ("node1", "node2"):
        create_volume(member, "data", target)
    create_user(member, "db", "data")
    fails(member, '"node2" already has a volume of that name', "move", "db", "--target", "node2")
    assert volumes_of(member, "db") == [("data", "node1", "default on node1")]

    member.covey("storage", "volume", "rename", "default", "data", "other", "--target", "node2")
    create_volume(member, "maps", "node1")
    member.covey("config", "device", "add", "db", "maps", "disk", "pool=default", "source=maps", "path=/maps",
                 "readonly=true")
    assert WARNING not in member.covey("move", "db", "--target", "node2").stderr
    assert volumes_of(member, "db") == [("data", "node2", "default on node1"), ("maps", "node2", "default on node1")]


@test(180)
def move_names_the_volumes_that_stay() -> None:
    needs_covey("LXD has no such warning")
    member = Cluster(2)[1]
    for name in ("cache", "common"):
        for target in ("node1", "node2"):
            create_volume(member, name, target)
    create_user(member, "web", "cache", "-c", "volumes.follow=false")
    shown = member.covey("move", "web", "--target", "node2").stderr
    assert WARNING in shown and '"default/cache" (volumes.follow is false)' in shown and "node1" in shown, shown
    assert volumes_of(member, "web") == [("cache", "node2", "default on node2")]
    assert WARNING not in member.covey("rename", "web", "www").stderr

    member.covey("project", "create", "shop", "-c", "features.profiles=false", stdin="")
    create_volume(member, "cache", "node2", "shop")
    shown = member.covey("move", "www", "--target-project", "shop").stderr
    assert WARNING in shown and 'project "default"' in shown, shown
    assert volumes_of(member, "www", "shop") == [("cache", "node2", "shop on node2")]

    for name in ("first", "second"):
        create_user(member, name, "common")
    create_user(member, "owner", "common", target="node2")
    fails(member, "another instance's own volume", "move", "first", "--target", "node2")
    member.covey("move", "owner", "--target-project", "shop")
    fails(member, "to another instance (owner)", "move", "first", "--target-project", "shop", "--target", "node2")
    create_volume(member, "common", "node2")
    shown = member.covey("move", "first", "--target", "node2").stderr
    assert '"default/common" (another instance attaches it too)' in shown, shown
    assert volumes_of(member, "first") == [("common", "node2", "default on node2")]


@test(180)
def own_volumes_follow_to_another_project() -> None:
    needs_covey("LXD leaves volumes behind")
    member = Cluster(2)[1]
    member.rest.post("/1.0/projects", {"name": "shop"})
    member.covey("profile", "device", "add", "default", "root", "disk", "pool=default", "path=/", "--project", "shop")
    for name in ("data", "logs"):
        create_volume(member, name, "node1")
    create_user(member, "db", "data")
    member.covey("profile", "device", "add", "default", "logs", "disk", "pool=default", "source=logs", "path=/logs")
    member.covey("storage", "volume", "snapshot", "default", "data", "early")

    create_volume(member, "data", "node1", "shop")
    fails(member, 'project "shop" already has a volume of that name', "move", "db", "--target-project", "shop")
    member.covey("storage", "volume", "delete", "default", "data", "--project", "shop")
    member.covey("project", "set", "shop", "restricted=true")
    fails(member, "doesn't allow for snapshot creation", "move", "db", "--target-project", "shop")
    member.covey("project", "set", "shop", "restricted=false")
    assert len(volumes_of(member, "db")) == 2

    member.covey("move", "db", "--target-project", "shop")
    assert volumes_of(member, "db", "shop") == [(name, "node1", "default on node1") for name in ("data", "logs")]
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom") == []

    # Member and project change at once, so the namesakes in between are no obstacle.
    member.covey("profile", "device", "remove", "default", "logs")
    create_volume(member, "data", "node1")
    create_volume(member, "data", "node2", "shop")
    member.covey("move", "db", "--project", "shop", "--target-project", "default", "--target", "node2")
    assert volumes_of(member, "db") == [(name, "node2", "default on node1") for name in ("data", "logs")]
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/data/snapshots/early?target=node2")


@test(300, cost="costly")
def failover_takes_no_namesake_volume() -> None:
    needs_covey("replicas")
    first, second, home = start_cluster({"cluster.offline_threshold": "6"})
    create_volume(first, "data", first.name)
    create_user(first, "stranger", "data", target=first.name)
    create_volume(first, "data", home.name)
    create_user(first, "db", "data", "-c", "replica.members=1", "-c", "replica.schedule=@never", target=home.name)
    first.covey("replica", "update", "db")
    settle(first)
    assert {name: one["volumes"] for name, one in replicas(first, "db").items()} == {second.name: ["default/data"]}

    leftovers.power_off(home)
    wait_until(lambda: first.members()[home.name]["status"] == "Offline", SECONDS, "the loss of the member")
    create_volume(first, "data", second.name)
    promotion = ("replica", "promote", "db", "--host-is-off", "--force")
    fails(first, "has a storage volume with the name", *promotion)
    first.covey("storage", "volume", "delete", "default", "data", "--target", second.name)
    first.covey(*promotion, seconds=2 * SECONDS)
    assert locations(first)["db"] == second.name
    assert volumes_of(first, "db") == [("data", second.name, f"default on {home.name}")]
    assert [one[:2] for one in volumes_of(first, "db-lost")] == [("data-lost", home.name)]


@test(300, cost="costly")
def sharers_fail_over_to_a_volume_that_has_no_owner() -> None:
    needs_covey("replicas")
    first, second, home = start_cluster({"cluster.offline_threshold": "6"})
    for member in (second, home):
        create_volume(first, "common", member.name)
    for name in ("a", "b"):
        create_user(first, name, "common", "-c", "replica.schedule=@never", target=home.name)
    first.covey("config", "set", "a", "volumes.follow=false")
    create_user(first, "owner", "common", "-c", "volumes.follow=false", target=second.name)
    for name in ("a", "b"):
        first.covey("config", "set", name, "replica.members=1")
    fails(first, "Only 0 of 1 replicas", "replica", "update", "a")
    first.covey("delete", "owner")
    first.covey("replica", "update", "a", "b")
    settle(first)

    leftovers.power_off(home)
    wait_until(lambda: first.members()[home.name]["status"] == "Offline", SECONDS, "the loss of the member")
    for name in ("a", "b"):
        first.covey("replica", "promote", name, "--host-is-off", "--force", seconds=2 * SECONDS)
        assert volumes_of(first, name) == [("common", second.name, f"default on {second.name}")]


# For each instance on the first member: its own keys, and its disks as (volume, is a block volume, has a namesake).
BEFORE_UPGRADE = {
    "alone": ({}, [("a", False, False)]),
    "per-member": ({}, [("b", False, True), ("c", False, False)]),
    "follows": ({"volumes.follow": "true"}, [("d", False, True)]),
    "machine": ({}, [("e", True, True)]),
    "mixed": ({}, [("f", False, True), ("g", True, False), ("inherited", True, False)]),
    "unrelated": ({}, [("data", False, True), ("h", False, True)]),
}


def add_disk(database: sqlite3.Connection, kind: str, owner: int, volume: str, is_block: bool) -> None:
    device = database.execute(f"INSERT INTO {kind}s_devices ({kind}_id, name) VALUES (?, ?)", [owner, volume]).lastrowid
    options = {"type": "disk", "pool": "local", "source": volume} | ({} if is_block else {"path": f"/{volume}"})
    database.executemany(f"INSERT INTO {kind}s_devices_config ({kind}_device_id, key, value) VALUES ({device}, ?, ?)",
                         options.items())


def add_instance(database: sqlite3.Connection, name: str, config: dict[str, str], disks: list) -> None:
    instance = database.execute("INSERT INTO instances (node_id, project_id, name, architecture, type, creation_date)"
                                " VALUES (1, 1, ?, 2, 0, 0)", [name]).lastrowid
    database.executemany(f"INSERT INTO instances_config (instance_id, key, value) VALUES ({instance}, ?, ?)",
                         config.items())
    for volume, is_block, has_namesake in disks:
        for member in (1, 2) if has_namesake else (1,):
            database.execute("INSERT INTO storage_volumes (storage_pool_id, node_id, project_id, type, name, volume,"
                             " content_type) VALUES (1, ?1, 1, 2, ?2, ?2 || ?1, ?3)", [member, volume, is_block])
        if volume == "inherited":
            profile = database.execute("INSERT INTO profiles (project_id, name) VALUES (1, 'disks')").lastrowid
            database.execute("INSERT INTO instances_profiles (instance_id, profile_id, apply_order) VALUES (?, ?, 1)",
                             [instance, profile])
            add_disk(database, "profile", profile, volume, is_block)
        else:
            add_disk(database, "instance", instance, volume, is_block)


@test(30)
def upgrade_keeps_volumes_per_member() -> None:
    steps = sorted(SCHEMA.glob("[0-9]*.sql"))
    released = [step for step in steps if step.name < "065"]
    database = sqlite3.connect(":memory:")
    database.executescript("\n".join(step.read_text() for step in released))
    database.execute("INSERT INTO storage_pools (id, name, driver) VALUES (1, 'local', 'dir')")
    for name, (config, disks) in BEFORE_UPGRADE.items():
        add_instance(database, name, config, disks)
    stranger = database.execute("INSERT INTO instances (node_id, project_id, name, architecture, type, creation_date)"
                                " VALUES (2, 1, 'stranger', 2, 0, 0)").lastrowid
    add_disk(database, "instance", stranger, "data", False)
    database.executescript("\n".join(step.read_text() for step in steps if "065" < step.name < "073"))

    keys = database.execute("SELECT name, value FROM instances i JOIN instances_config ON instance_id = i.id")
    assert dict(keys) == {"per-member": "false", "follows": "true", "mixed": "false"}
    assert database.execute(
        "SELECT d.name, s.value FROM instances_devices d"
        " JOIN instances_devices_config c ON c.instance_device_id = d.id AND c.key = 'dependent' AND c.value = 'true'"
        " JOIN instances_devices_config s ON s.instance_device_id = d.id AND s.key = 'source' ORDER BY 1"
    ).fetchall() == [("g", "g"), ("inherited", "inherited")]


main()
