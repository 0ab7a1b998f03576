"""What snapshots and recovery descriptions record by name follows a rename."""
import re

from background import speed_up
from exact_copies import sql
from harness import HostPath, main, test, wait_until
from host_cluster import HostCluster
from ovn_lab import OvnCluster


def run(member, *lines):
    for line in lines:
        member.covey(*line.split(), stdin="")


@test(240)
def snapshots_follow_renames():
    member = HostCluster(1, formed=False)[1]  # a cluster cannot rename a bridge
    run(member, "storage create default dir", "storage create second dir", "project create apart",
        "network create net1 ipv4.address=10.98.0.1/24 ipv6.address=none")
    for project in ("default", "apart"):
        run(member, *(f"{line} --project {project}" for line in (
            "profile create first", "storage volume create default data", "storage volume create default data2",
            "init --empty c1 -s default -p first", "storage volume attach default data2 c1 similar /similar",
            "config device add c1 data disk pool=default source=data/part path=/data", "snapshot c1 disks")))
    untouched = member.rest.get("/1.0/instances/c1/snapshots/disks?project=apart")
    run(member, "config device add c1 eth0 nic network=net1", "snapshot c1 all",
        "config device remove c1 eth0 data", "profile remove c1 first", "config set c1 user.mark=described")
    description = HostPath(member.dir) / "storage-pools/default/containers/c1/backup.yaml"
    wait_until(lambda: "described" in description.read_text(), 60, "the description before the renames")

    run(member, "storage volume rename default data orders", "storage volume move default/orders second/sales",
        "network rename net1 net2", "profile rename first renamed",
        "storage volume create default data", "profile create first")
    wait_until(lambda: re.search("sales.*/part", description.read_text()), 60, "the new name in the description")
    run(member, "restore c1 all")
    restored = member.rest.get("/1.0/instances/c1")
    devices = restored["devices"]
    assert restored["profiles"] == ["renamed"], restored
    assert [(devices[name]["pool"], devices[name]["source"]) for name in ("data", "similar")] \
        == [("second", "sales/part"), ("default", "data2")], devices
    assert devices["eth0"]["network"] == "net2", devices
    assert member.rest.get("/1.0/instances/c1/snapshots/disks?project=apart") == untouched


@test(240)
def renames_reach_records_beyond_one_write():
    """The records have 8 MB. Two renames and a copy follow each other before the sweep has stored the first."""
    speed_up(4)
    member = HostCluster(1, formed=False)[1]
    run(member, "storage create default dir", "storage volume create default data", "init --empty c1 -s default",
        "storage volume attach default data c1 data /data")
    member.rest.patch("/1.0/instances/c1", {"config": {f"user.k{number}": "x" * 50_000 for number in range(8)}})
    for number in range(10):
        member.rest.post("/1.0/instances/c1/snapshots", {"name": f"s{number}"})

    def sources(name):
        return {one["devices"]["data"]["source"]
                for one in member.rest.get(f"/1.0/instances/{name}/snapshots?recursion=1")}
    run(member, "storage volume rename default data orders", "storage volume rename default orders sales",
        "storage volume create default data")
    assert sources("c1") == {"sales"}
    for number in range(4, 10):
        member.rest.delete(f"/1.0/instances/c1/snapshots/s{number}")
    run(member, "copy c1 c2", "restore c1 s0")
    assert member.rest.get("/1.0/instances/c1")["devices"]["data"]["source"] == "sales"
    wait_until(lambda: not sql(member, "SELECT id FROM snapshot_renames"), 120, "the sweep", every=0.5)
    assert sources("c1") == sources("c2") == {"sales"}


@test(240)
def snapshots_keep_the_volume_of_their_member():
    cluster = HostCluster(2)
    member = cluster[1]
    for number in (1, 2):
        run(member, f"storage volume create default data --target node{number}",
            f"init --empty c{number} --target node{number} -d data,type=disk,pool=default,source=data,path=/data",
            f"snapshot c{number} before")
    run(member, "storage volume rename default data orders --target node2")
    assert [member.rest.get(f"/1.0/instances/{name}/snapshots/before")["devices"]["data"]["source"]
            for name in ("c1", "c2")] == ["data", "orders"]


@test(240, cost="long")
def snapshots_follow_acl_renames():
    cluster = OvnCluster(1)
    cluster.create_uplink()
    cluster.create_network("tenant")
    run(cluster[1], "network acl create acl1", "network acl create acl10", "init --empty c1",
        "config device add c1 eth0 nic network=tenant security.acls=acl10,acl1", "snapshot c1 before",
        "config device remove c1 eth0", "network acl rename acl1 acl2", "restore c1 before")
    assert cluster[1].rest.get("/1.0/instances/c1")["devices"]["eth0"]["security.acls"] == "acl10,acl2"


main()
