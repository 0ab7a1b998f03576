"""CephFS on the Ceph that covey sets up."""
from ceph_hosts import (SECONDS, CephHosts, change, current_doctor, debian13_packages, follow_doctor, obstacles,
                        status, wait_for_state)
from guide_blocks import blocks, follows_guide, take
from harness import main, program, test, wait_until
from host_cluster import run_inside


def servers(member):
    return {one["member"]: one["state"] for one in status(member)["metadata_servers"]}


def append_and_read(lab, writer, reader):
    lab.lines.append(f"line{len(lab.lines)}")
    run_inside(lab.asked, writer, f"echo {lab.lines[-1]} >>/srv/uploads/log; sync /srv/uploads/log")
    assert run_inside(lab.asked, reader, "cat /srv/uploads/log").split() == lab.lines


def missing_package_is_named(lab):
    lab[2].run(["mount", "--bind", "/dev/null", "/usr/bin/ceph-mds"])
    result = lab[1].covey("ceph", "add-cephfs", "--yes", check=False, seconds=SECONDS)
    lab[2].run(["umount", "/usr/bin/ceph-mds"])
    assert result.returncode == 1 and 'node2: it lacks a package of Ceph; run "apt install ceph-mds"' in result.stderr
    assert servers(lab[1]) == {} and lab[1].ceph("fs", "ls") == []


def manual_is_followed(lab):
    lab.import_image("debian")
    for block in lab.blocks:
        lab[1].run(["sh", "-ec", block.text.replace("covey ", f"{program('covey')} ")], seconds=SECONDS)
    lab.asked, lab.lines = lab[1], []
    append_and_read(lab, "web1", "web2")
    wait_for_state(lab[1], "Healthy")
    wait_until(lambda: sorted(servers(lab[1]).values()) == ["Active", "Standby", "Standby"], 90,
               "the metadata servers", every=3)
    assert current_doctor(lab) == ""
    assert "Standby" in change(lab[1], "status")
    wait_until(lambda: obstacles(lab[1]) == [], 90, "the cluster to be ready for maintenance", every=2)
    pools = {one["pool_name"]: (one["size"], one["min_size"]) for one in lab[1].ceph("osd", "dump")["pools"]}
    assert pools["cephfs-data"] == pools["cephfs-metadata"] == (3, 2), pools


def stopped_server_is_started_again(lab):
    standby = next(host for host in lab if servers(lab[1])[host.name] == "Standby")
    standby.systemctl("stop", "ceph-mds@*")
    said = follow_doctor(lab[1], "--yes", does="ceph add-cephfs", about=f"metadata server on {standby.name} is down")
    assert f"Start a metadata server on {standby.name}." in said, said
    assert servers(lab[1])[standby.name] == "Standby"


def active_server_loses_power(lab):
    host = next(host for host in lab if servers(lab[1])[host.name] == "Active")
    survivor = "web2" if host is lab[1] else "web1"
    lab.asked = next(one for one in lab if one is not host)
    host.power_off()
    wait_until(lambda: "Active" in [state for name, state in servers(lab.asked).items() if name != host.name], 240,
               "a standby to take over", every=5)
    append_and_read(lab, survivor, survivor)
    host.power_on()
    wait_for_state(lab.asked, "Healthy")
    wait_for_instances(lab)


def wait_for_instances(lab):
    for name in ("web1", "web2"):
        wait_until(lambda: lab.asked.rest.get(f"/1.0/instances/{name}/state")["status"] == "Running", SECONDS, name,
                   every=2)
    append_and_read(lab, "web2", "web1")
    append_and_read(lab, "web1", "web2")


def all_hosts_lose_power(lab):
    """The file system returns later than the rest of Ceph."""
    lab[1].covey("init", "debian", "web3", "--target", "node3", seconds=SECONDS)
    lab[1].covey("storage", "volume", "attach", "cephfs", "uploads", "web3", "/srv/uploads", seconds=SECONDS)
    lab[1].run(["ceph", "fs", "fail", "cephfs"])
    for host in lab:
        host.power_off()
    with open(lab[1].logfile, encoding="utf-8") as log:
        log.read()
        for host in lab:
            host.power_on()
        wait_until(lambda: "waiting for Ceph" in log.read(), 120, "web1 to wait", every=1)
    wait_until(lambda: [one["state"] for one in status(lab[1])["osds"]] == ["Online"] * 3, SECONDS, "the OSDs", every=5)
    lab[1].run(["rados", "--pool", "cephfs-data", "ls"], seconds=SECONDS)


def mount_waits_for_a_server(lab):
    """Both clients refuse to mount while no metadata server is active."""
    operation = lab[3].rest.put("/1.0/instances/web3/state", {"action": "start"}, wait=False)["id"]
    lab[3].rest.request("GET", f"/1.0/operations/{operation}/wait?timeout=8")
    lab[1].run(["ceph", "fs", "set", "cephfs", "joinable", "true"])
    result = lab[3].rest.get(f"/1.0/operations/{operation}/wait?timeout=200", timeout=SECONDS)
    assert result["status"] == "Success", result
    wait_for_instances(lab)
    append_and_read(lab, "web3", "web1")
    lab[1].covey("delete", "web3", "--force", seconds=SECONDS)
    wait_for_state(lab[1], "Healthy")


def node3_becomes_active(lab):
    for host in lab[1], lab[2]:
        host.systemctl("stop", "ceph-mds@*")
    wait_until(lambda: servers(lab[1])["node3"] == "Active", SECONDS, "node3 to take over", every=2)
    change(lab[1], "add-cephfs", "--yes")


def active_server_has_a_warning(lab):
    """Ceph 18 then hands CephFS over only with a confirmation."""
    (server,) = lab[1].ceph("fs", "dump")["filesystems"][0]["mdsmap"]["info"].values()
    lab[1].run(["ceph", "config", "set", f"mds.{server['name']}", "mds_cache_memory_limit", "1K"])
    wait_until(lambda: "MDS_CACHE_OVERSIZED" in lab[1].ceph("health")["checks"], SECONDS, "Ceph's warning", every=2)


def new_host_takes_over_a_server(lab):
    new = lab.add()
    lab.form_with_ceph([new], storage={})
    assert "Start a metadata server on node4." in change(lab[1], "remove-host", "node3", "--yes")
    assert "fs-node3" not in str(lab[1].ceph("fs", "dump")), "CephFS still waits for the removed server"
    assert sorted(servers(lab[1])) == ["node1", "node2", "node4"]
    assert not list(lab[3].path("/var/lib/ceph").glob("mds/*"))
    wait_for_state(lab[1], "Healthy")
    lab[1].covey("launch", "debian", "web4", "--target", "node4", seconds=SECONDS)
    lab[1].covey("storage", "volume", "attach", "cephfs", "uploads", "web4", "/srv/uploads", seconds=SECONDS)
    append_and_read(lab, "web4", "web1")


def shutdown_unmounts(lab):
    lab[1].stop_covey()
    assert "ceph-fuse" not in lab[1].run(["cat", "/proc/self/mounts"]).stdout


def add_cephfs(lab, commands, *steps):
    lab.blocks = commands
    lab.form_with_ceph(storage={})
    lab[1].covey("profile", "set", "default", "boot.host_shutdown_timeout=1")
    lab[1].covey("storage", "set", "ceph", "volume.size=200MiB")
    lab.run_steps([missing_package_is_named, manual_is_followed, *steps, shutdown_unmounts])


@test(2400, cost="long", needs="ceph")
@follows_guide
def ceph_gets_cephfs():
    with CephHosts(3) as lab:
        add_cephfs(lab, take("cephfs.md"), stopped_server_is_started_again, active_server_loses_power,
                   all_hosts_lose_power, mount_waits_for_a_server, new_host_takes_over_a_server)


@test(1200, cost="long", needs="ceph")
def ceph_removes_the_active_metadata_server():
    with CephHosts(3) as lab:
        add_cephfs(lab, blocks("cephfs.md"), node3_becomes_active, new_host_takes_over_a_server)


@test(1200, real_network=True, cost="long", needs="ceph")
def ceph_18_gets_cephfs():
    with CephHosts(3, packages=debian13_packages()) as lab:
        add_cephfs(lab, blocks("cephfs.md"), node3_becomes_active, active_server_has_a_warning,
                   new_host_takes_over_a_server)


if __name__ == "__main__":
    main()
