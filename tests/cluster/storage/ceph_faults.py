"""Changes of the Ceph that covey sets up, which meet firewalls, cancellations, crashes and an OSD that never starts.
The first host has two disks."""
import functools

import crashes
from ceph_hosts import SECONDS, CephHosts, change, follow_doctor, follow_manual, osds, status, wait_for_state
from harness import main, test, wait_until
from namespaces import CLIENTS

FIREWALL = ("add table inet firewall; add chain inet firewall input { type filter hook input priority 0; }; "
            "add rule inet firewall input iif != lo tcp dport %s drop")


def refusal(member, *arguments):
    result = member.covey("ceph", *arguments, check=False, stdin="", seconds=SECONDS)
    assert result.returncode == 1, result
    return result.stderr


def new_disks(*pairs, wipe=False):
    return [{"member": host.name, "path": disk.id, "wipe": wipe} for host, disk in pairs]


def all_disks(lab, **options):
    return new_disks(*((host, disk) for host in lab for disk in host.disks), **options)


def begin(member, request):
    return member.rest.post("/1.0/cluster/ceph", request, wait=False, timeout=SECONDS)["id"]


def wait_for_end(member):
    wait_until(lambda: not status(member)["operation"], SECONDS, "the end of the change", every=4)


def states(member):
    return {one["name"]: one["state"] for one in status(member)["osds"]}


def configured_monitors(lab):
    return [host.path("/etc/ceph/ceph.conf").read_text().count("v1:") for host in lab]


def unusable_networks_are_refused(lab):
    disks = [f"{host.name}=/dev/sdb" for host in lab]
    leader, follower = lab.leader(), lab.followers()[0]
    leader.shell("nft", FIREWALL % "6789")
    follower.shell("nft", FIREWALL % "6800-7568")
    for network in ((), ("--network", f"{CLIENTS}.0/24")):
        said = refusal(lab[1], "add", *disks, *network, "--yes")
        assert f"{leader.name}: its TCP port 6789" in said and f"{follower.name}: its TCP port 6800" in said, said
        assert said.count("TCP port") == 2, said
    for host in (leader, follower):
        host.shell("nft", "delete table inet firewall")
    assert "no address in Ceph's network" in refusal(lab[1], "add", *disks, "--network", "127.0.0.0/8", "--yes")


def cancelled_set_up_is_abandoned(lab):
    """It ends with OSDs and two monitors, and the manual's commands remove them."""
    leader = lab.leader()
    with crashes.waiting_at(leader, "ceph:monitor", functools.partial(begin, leader, {"add": all_disks(lab)})) as op:
        leader.rest.delete(f"/1.0/operations/{op}")
    wait_for_end(leader)
    said = change(leader, "status")
    assert "Ceph has no storage pool" in said and "Ceph has 2 monitors" in said, said
    assert configured_monitors(lab) == [2, 2, 2]
    for host in lab:
        follow_manual(host, "rm -rf /etc/systemd")
        assert not list(host.path("/etc/systemd/system").glob("*.wants/*@*"))
    assert status(leader)["state"] == "Absent"


def next_leader_adds_the_monitors(lab):
    leader, other = lab.leader(), lab.followers()[0]
    leader.crash_at("ceph:booting")
    operation = begin(other, {"add": all_disks(lab, wipe=True)})
    wait_until(lambda: not leader.alive(), SECONDS, "the crash of the leader", every=1)
    assert lab.leader() is not leader
    leader.start()
    result = other.rest.get(f"/1.0/operations/{operation}/wait?timeout={SECONDS}", timeout=SECONDS)
    assert result["status"] == "Success", result
    wait_for_state(other, "Healthy")
    assert [len(osds(other, host)) for host in lab] == [2, 1, 1]
    assert configured_monitors(lab) == [3, 3, 3]


def configuration_is_edited(lab):
    files = [host.path("/etc/ceph/ceph.conf") for host in lab]
    for file in files:
        file.write_text("# A local note\n" + file.read_text())
    assert status(lab[1])["state"] != "Absent"
    change(lab[1], "add", "node3=/dev/sdb", "--yes")
    assert all(file.read_text().startswith("# A local note\n") for file in files)


def osd_never_starts(lab):
    host = lab[3]
    (old,) = osds(lab[1], host)
    drop_in = host.path("/etc/systemd/system/ceph-osd@4.service.d")
    drop_in.mkdir()
    (drop_in / "hang.conf").write_text("[Service]\nExecStart=\nExecStart=/bin/sleep infinity\n")
    host.systemctl("daemon-reload")
    operation = begin(lab[1], {"add": new_disks((host, host.plug())), "remove": [old]})
    wait_until(lambda: "node3: waiting until osd.4" in str(lab[1].rest.get(f"/1.0/operations/{operation}")), SECONDS,
               "the change to name the OSD", every=1)
    lab[1].rest.delete(f"/1.0/operations/{operation}")
    wait_for_end(lab[1])
    assert states(lab[1])[old] == "Online"
    assert "stays osd.4" in change(lab[1], "replace", old, "/dev/sdc", "--dry-run")
    assert "osd.4 has never started" in refusal(lab[1], "replace", "osd.4", "/dev/sdd")
    said = follow_doctor(lab[1], "--yes", does="ceph remove", about="osd.4 has never started")
    assert "Remove osd.4, which has never started." in said, said
    assert not host.path("/var/lib/ceph/osd/ceph-4").exists()
    assert host.systemctl("is-active", "ceph-osd@4", check=False).stdout.strip() == "inactive"


def early_cancellation_ends_a_drain(lab):
    """A new leader repeats the steps before the drain, which the former leader has begun."""
    leader = lab.leader()
    (old,) = [one["name"] for one in status(leader)["osds"] if (one["member"], one["disk"]) == ("node1", "/dev/sdb")]
    request = {"add": new_disks((lab[1], lab[1].disks[1])), "remove": [old]}
    with crashes.waiting_at(leader, "ceph:booting", functools.partial(begin, leader, request)) as operation:
        leader.run(["ceph", "osd", "crush", "reweight", old, "0"])
        leader.rest.delete(f"/1.0/operations/{operation}")
    wait_for_end(leader)
    assert states(leader)[old] == "Online"


def drained_disk_is_used_again(lab):
    first, second = osds(lab[1], lab[1])
    lab[1].run(["sh", "-ec", f"ceph osd crush reweight {first} 0; ceph osd out {second}"])
    assert list(states(lab[1]).values()).count("Draining") == 2
    assert change(lab[1], "add", "node1=/dev/sdb", "node1=/dev/sdc", "--yes").count("Store data on osd.") == 2
    assert set(states(lab[1]).values()) == {"Online"}
    wait_for_state(lab[1], "Healthy")


def rebuilt_host_joins_before_its_removal(lab):
    """Its new monitor has the address of the former one, and so replaces that in Ceph's map."""
    host = lab[2]
    host.power_off()
    wait_until(lambda: "Offline" in states(lab[1]).values(), SECONDS, "its OSD to be down", every=4)
    lab[1].covey("cluster", "remove", "node2", "--force", "--host-is-off", "--yes", seconds=SECONDS)
    host.reinstall()
    host.join(lab[1])
    change(lab[1], "add", f"node2={host.plug().id}", "--yes")
    change(lab[1], "remove-host", "node2-m2", "--yes")
    wait_for_state(lab[1], "Healthy")
    users = [one["entity"] for one in lab[1].ceph("auth", "ls")["auth_dump"]]
    assert "mgr.node2-m2" not in users, users


@test(1800, cost="long", needs="ceph")
def ceph_changes_meet_faults():
    with CephHosts(3) as lab:
        for host in (lab[1], *lab):
            host.plug()
        lab.form()
        lab.run_steps([unusable_networks_are_refused, cancelled_set_up_is_abandoned, next_leader_adds_the_monitors,
                       configuration_is_edited, osd_never_starts, early_cancellation_ends_a_drain,
                       drained_disk_is_used_again, rebuilt_host_joins_before_its_removal])


main()
