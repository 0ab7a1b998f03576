"""A disk keeps the volume that its name meant when it was attached."""
import pathlib
import re

from exact_copies import sql
from harness import ROOT, Cluster, main, test, wait_until
from host_cluster import HostCluster

DISK = "disk pool=default path=/data source=data"


def run(member, *lines):
    for line in lines:
        member.covey(*line.split(), stdin="")


def refusal(member, line):
    result = member.covey(*line.split(), check=False)
    assert result.returncode != 0, line
    return result.stderr


def bindings(member):
    """Maps INSTANCE/DEVICE to PROJECT/VOLUME@MEMBER, or to None."""
    return dict(sql(member, "SELECT i.name || '/' || device, p.name || '/' || v.name || '@' || n.name"
                            " FROM instances_disks JOIN instances i ON i.id = instance_id"
                            " LEFT JOIN storage_volumes v ON v.id = storage_volume_id"
                            " LEFT JOIN nodes n ON n.id = v.node_id LEFT JOIN projects p ON p.id = v.project_id"))


def source(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["expanded_devices"]["data"]["source"]


def users(member, volume, target):
    return sorted(member.rest.get(f"/1.0/storage-pools/default/volumes/custom/{volume}?target={target}")["used_by"])


@test(120)
def rename_changes_only_the_users_of_the_volume():
    member = HostCluster(2)[1]
    run(member, *(f"storage volume create default data --target node{number}" for number in (1, 2)),
        "storage volume create default archive --target node2", "profile create disks",
        "init --empty one --target node1 -p default -p disks", "init --empty two --target node2 -p default -p disks",
        f"profile device add disks data {DISK}/part")
    assert bindings(member) == {"one/data": "default/data@node1", "two/data": "default/data@node2"}

    run(member, "storage volume rename default data archive --target node1")
    assert [source(member, name) for name in ("one", "two")] == ["archive/part", "data/part"]
    assert users(member, "data", "node2") == ["/1.0/instances/two", "/1.0/profiles/disks"]
    assert not users(member, "archive", "node2")

    run(member, "storage volume rename default data last")
    assert member.rest.get("/1.0/profiles/disks")["devices"]["data"]["source"] == "last/part"
    assert not member.rest.get("/1.0/instances/two")["devices"]
    assert bindings(member) == {"one/data": "default/archive@node1", "two/data": "default/last@node2"}
    assert "not found" in refusal(member, "config device remove one data")  # the profile's volume is on node2
    run(member, "profile remove two disks")
    assert bindings(member) == {"one/data": "default/archive@node1"}


@test(120)
def disk_takes_no_namesake():
    """The statements stand for a failover that takes the volume away, and for a member that is given up."""
    member = HostCluster(2)[1]
    run(member, "storage volume create default data --target node1", "profile create disks",
        f"profile device add disks data {DISK}", "init --empty own --target node1",
        f"config device add own data {DISK}", "init --empty heir --target node1 -p default -p disks")
    sql(member, "UPDATE storage_volumes SET node_id = (SELECT id FROM nodes WHERE name = 'node2') WHERE name = 'data'")
    run(member, "storage volume create default data --target node1", "profile set disks user.note=1",
        "profile device add disks other none")
    for name in "own", "heir":
        member.rest.put(f"/1.0/instances/{name}", member.rest.get(f"/1.0/instances/{name}") | {"description": "new"})
        assert f"covey move {name} --target node2" in refusal(member, f"start {name}")
    assert set(bindings(member).values()) == {"default/data@node2"}
    assert users(member, "data", "node1") == ["/1.0/profiles/disks"]
    assert 'is on member "node2"' in refusal(member, "config device set own data readonly=true")

    sql(member, "DELETE FROM storage_volumes WHERE name = 'data'"
                " AND node_id = (SELECT id FROM nodes WHERE name = 'node2')")
    assert "was deleted" in refusal(member, "config device set own data readonly=true")
    assert "covey config device remove own data" in refusal(member, "start own")
    assert "covey config device override heir data" in refusal(member, "start heir")
    assert bindings(member) == {"own/data": None, "heir/data": None}
    run(member, "config device remove own data", f"config device add own data {DISK}",
        "config device override heir data")
    assert set(bindings(member).values()) == {"default/data@node1"}


@test(120)
def start_falls_back_on_the_former_volume():
    """The profile's new disk cannot be mounted, because its path is a file of the container."""
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    run(member, "storage volume create default data", "storage volume create default next",
        f"profile device add default data {DISK}", "launch busybox c1", "exec c1 -- touch /data/mine /file")
    said = refusal(member, "profile device set default data source=next path=/file/below")
    assert "still saved" in said and "is below a file in the instance" in said, said
    run(member, "stop -f c1", "storage volume rename default data kept", "storage volume create default data")
    assert "without the change of device data" in member.covey("start", "c1").stderr
    assert member.covey("exec", "c1", "--", "ls", "/data").stdout == "mine\n"


@test(120)
def copy_does_not_fall_back_on_the_volume_of_a_profile():
    member = HostCluster(1)[1]
    run(member, "storage volume create default data", "profile create db", "init --empty a -p default -p db",
        "snapshot a early", f"profile device add db data {DISK}", "copy a b", "restore b early")
    assert source(member, "b") == "b-data"
    for line in ("storage volume detach default b-data b", "config device remove b data"):
        assert "belongs to another instance" in refusal(member, line)
    run(member, "config device set b data source=data", "config device remove b data")
    assert source(member, "b") == "data"


@test(120)
def launch_names_a_volume_that_exists():
    member = HostCluster(2)[1]

    def notes(name):
        return member.covey("init", "--empty", name, "--target", "node1", "--volume", "data:/data",
                            "--volume", "data:/again").stderr.count("default/data already exists")
    assert [notes("first"), notes("second")] == [0, 1]
    elsewhere = refusal(member, "init --empty other --target node2 --volume data:/data")
    assert "already exists" not in elsewhere and "choose the member that has it" in elsewhere, elsewhere
    run(member, "storage volume create default data --target node2")
    assert notes("third") == 1


@test(180)
def upgrade_binds_what_each_name_means():
    """Runs the statement of the schema step on a cluster with shared volumes, namesakes and a dangling name."""
    member = HostCluster(2)[1]
    run(member, "project create apart -c features.profiles=false",
        "project create joint -c features.profiles=false -c features.storage.volumes=false",
        *(f"storage volume create default {rest}" for rest in (
            "data --target node1", "data --target node2", "data --target node1 --project apart",
            "late --target node1", "gone --target node2")),
        "profile create early", f"profile device add early data {DISK}", "profile create late",
        "profile device add late data disk pool=default path=/data source=late/part",
        "profile create without", "profile device add without data none")
    for name, rest in {"a": "node1 -p early", "b": "node1 -p late -p early", "c": "node2 -p early",
                       "d": "node1 -p early -p late", "e": "node1 -p early -p without",
                       "f": "node1 -p early --project apart", "g": "node1 -p early --project joint",
                       "h": "node2 -p early -d data,source=gone"}.items():
        run(member, f"init --empty {name} -p default --target {rest}")
    expected = {"a/data": "default/data@node1", "b/data": "default/data@node1", "c/data": "default/data@node2",
                "d/data": "default/late@node1", "f/data": "apart/data@node1", "g/data": "default/data@node1",
                "h/data": "default/gone@node2"}
    assert bindings(member) == expected

    step, = pathlib.Path(ROOT, "storage", "schema").glob("*_disk_bindings.sql")
    sql(member, "DELETE FROM instances_disks")
    sql(member, "UPDATE storage_volumes SET node_id = (SELECT id FROM nodes WHERE name = 'node1') WHERE name = 'gone'")
    sql(member, re.search("^INSERT .*?;$", step.read_text(), re.M | re.S)[0])
    assert bindings(member) == expected | {"h/data": None}

    def report():
        return member.covey("doctor", check=False).stdout
    advice = "covey config device set h data type=none"
    member.restart()  # each new leader examines the instances
    wait_until(lambda: advice in report(), 60, "the dangling name")
    assert "belongs to another instance" in refusal(member, "config device remove h data")  # the profile's is c's
    run(member, advice.removeprefix("covey "))
    assert "h/data" not in bindings(member)
    wait_until(lambda: "h data" not in report(), 60, "the end of the problem")


main()
