"""The Ceph that covey sets up. One cluster goes through all steps, because forming it is the dearest of them."""
import contextlib
import functools
import json
import re

import crashes
from browser import run_script
from ceph_hosts import (SECONDS, CephHosts, change, current_doctor, debian13_packages, doctor, follow_doctor,
                        follow_manual, obstacles, osds, run_as_root, status, wait_for_state)
from forming import state, unattended
from harness import Cluster, main, needs_covey, refused, test, wait_until
from host_cluster import run_inside
from namespaces import CLIENTS

NETWORK = f"{CLIENTS}.0/24"


def is_refused(member, text, *command):
    result = member.covey(*command, check=False, stdin="", seconds=SECONDS)
    assert result.returncode == 1 and text in result.stderr, (command, result.stdout, result.stderr)


def wait_for_doctor(member):
    """Ceph's health checks follow its state after some seconds."""
    wait_until(lambda: not doctor(member), 60, "the doctor to have no complaint about Ceph", every=5)


def write_and_check(lab):
    """Every value that was synced before is still there, and a new one can be synced."""
    lab.values.append(f"value{len(lab.values)}")
    lines = run_inside(lab[1], "c1", f"echo {lab.values[-1]} >>/values; sync /values; cat /values; md5sum -c /sum")
    assert lines.split() == [*lab.values, "/data:", "OK"], lines


def start_forming(hosts, flags, first=(), **options):
    leader = unattended(hosts[0], "--expect", "3", *flags[0], *first, **options)
    join = ("--join", "--address", hosts[0].host)
    return leader, [unattended(host, *join, *own) for host, own in zip(hosts[1:], flags[1:])]


def forming_is_refused(lab):
    hosts = lab.members[:3]
    for host in hosts:
        host.plug(with_id=host is not lab[3])
    lab[2].disks[0].format()
    before = [(state(host), host.disks[0].head()) for host in hosts]
    lab[1].run(["mount", "--bind", "/dev/null", "/usr/bin/ceph-osd"])
    disk = ("--ceph-disk", "/dev/sdb")
    first, others = start_forming(hosts, [disk, disk, ()], ("--yes", "--ceph-network", "10.99.0.0/24"))
    first.ends(1, "nothing was changed", "node2: /dev/sdb contains data (swap)", "apt install ceph-osd",
               "node3: it has no address in Ceph's network", "at least three hosts, but has one on 2")
    lab[1].run(["umount", "/usr/bin/ceph-osd"])
    for other in others:
        other.ends(1)
    first, others = start_forming(hosts, [disk, (*disk, "--ceph-wipe"), (*disk, "--disk", "/dev/sdb")], ("--yes",))
    first.ends(1, f"a reboot can give its name to another disk; name it {lab[2].disks[0].id}",
               "cannot serve both Ceph and the local pool")
    for other in others:
        other.ends(1)
    assert [(state(host), host.disks[0].head()) for host in hosts] == before


def spare_disks_are_offered(lab):
    hosts = lab.members[:3]
    spare = lab[2].plug()
    with lab[1].physical_disks(), lab[2].physical_disks(), lab[3].physical_disks():
        first, others = start_forming(hosts, [(), (), ()], ("--print-preseed",))
        first.expect("Set up Ceph?").type("yes").ends(0, "WILL BE ERASED (empty)", f"- {spare.id}", "- /dev/sdb")
    assert lab[2].disks[0].id not in first.text, "a disk with data was offered"
    for other in others:
        other.ends(1)


def forming_resumes(lab):
    """The command is killed after the joins, the leader in the bootstrap, and a member after formatting its disk."""
    hosts = lab.members[:3]
    disk = ("--ceph-disk", "/dev/sdb")
    flags = [disk, ("--ceph-disk", lab[2].disks[0].id, "--ceph-wipe"), disk]
    own = ("--yes", "--ceph-network", NETWORK)
    first, others = start_forming(hosts, flags, own, env={"COVEY_TEST_CRASH_AT": "form:collected"})
    for other in others:
        other.ends(0)
    assert first.process.wait(60) != 0 and "WILL BE ERASED (swap)" in first.text, first.text
    assert status(lab[1])["state"] == "Absent"
    lab[1].crash_at("ceph:bootstrapping")
    lab[3].crash_at("ceph:formatted")
    first = unattended(lab[1], "--expect", "3", *flags[0], *own).expect("Setting up Ceph")
    for member in (lab[1], lab[3]):
        wait_until(lambda: not member.alive(), SECONDS, f"the crash of {member.name}", every=0.5)
        member.start()
    first.process.wait(SECONDS)
    first.ends(0, "The cluster is ready")


def cluster_works(lab):
    wait_for_state(lab[1], "Healthy")
    shown = status(lab[2])
    assert sorted((one["member"], one["state"]) for one in shown["osds"]) == [(f"node{n}", "Online") for n in (1, 2, 3)]
    assert sorted(one["address"] for one in shown["monitors"]) == [f"{CLIENTS}.{n}" for n in (1, 2, 3)], shown
    dump = lab[1].ceph("osd", "dump")
    assert all(one[key].startswith(CLIENTS) for one in dump["osds"] for key in ("public_addr", "cluster_addr")), dump
    assert [(one["size"], one["min_size"]) for one in dump["pools"] if one["pool_name"] == "ceph"] == [(3, 2)], dump
    assert lab[1].rest.get("/1.0/profiles/default")["devices"]["root"]["pool"] == "ceph"
    wait_for_doctor(lab[1])
    assert "Healthy" in change(lab[1], "status")
    wait_until(lambda: obstacles(lab[1]) == [], 90, "the cluster to be ready for maintenance", every=2)
    assert "stays osd." in change(lab[1], "add", "node3=/dev/sdb", "--dry-run")
    is_refused(lab[1], "Only 2 hosts would keep a working disk", "ceph", "remove-host", "node3", "--yes")
    is_refused(lab[1], "runs daemons of Ceph", "cluster", "remove", "node3")
    assert "Ceph" not in lab[1].covey("cluster", "what-if", "node2").stdout
    assert "only 1 of its 3 monitors" in lab[1].covey("cluster", "what-if", "node2", "node3").stdout
    launch_instance(lab)


def launch_instance(lab):
    lab[1].covey("storage", "set", "ceph", "volume.size=200MiB")
    lab.import_image()
    lab[1].covey("launch", "busybox", "c1", "--target", "node1", "-c", "boot.host_shutdown_timeout=1", seconds=SECONDS)
    run_inside(lab[1], "c1", "head -c 20000000 /dev/urandom >/data; md5sum /data >/sum; sync -f /data")
    lab.values = []
    write_and_check(lab)


def memory_is_reserved(lab):
    for host in lab:  # the leader learns its own figure in another way
        host.covey("config", "set", "vm.emulation=true")
    total = lab[1].rest.get("/1.0/resources")["memory"]["total"]
    launch = ("launch", "--empty", "--vm", "machine", "--dry-run", "-c")
    wait_until(lambda: lab[1].covey(*launch, f"limits.memory={total - (8 << 30)}B", check=False).returncode == 0, 60,
               "a member for the smaller machine", every=2)
    result = lab[1].covey(*launch, f"limits.memory={total - (5 << 30)}B", check=False)
    assert "too little memory" in result.stdout + result.stderr, result


def only_the_planned_disk_is_erased(lab):
    """Two disks without an ID swap their names between the plan and the erasure."""
    host = lab[3]
    planned, other = host.plug(with_id=False).format(), host.plug(with_id=False).format()
    before = planned.head(), other.head()
    request = {"add": [{"member": host.name, "path": "/dev/sdc", "wipe": True}], "reviewed": True}
    request["add"][0]["identity"] = host.rest.post("/1.0/cluster/ceph/plan", request)["disks"][0]["identity"]
    begin = functools.partial(host.rest.post, "/1.0/cluster/ceph", request, wait=False)
    with crashes.waiting_at(host, "ceph:erasing", begin) as op:
        refused(400, "Another change of Ceph is in progress", host.rest.post, "/1.0/cluster/ceph", request)
        host.disks[1:] = [other, planned]
        host.name_disks()
    result = host.rest.request("GET", f"/1.0/operations/{op['id']}/wait?timeout=60").body.decode()
    assert "Nothing was erased: /dev/sdc may no longer be the disk of the plan" in result, result
    refused(400, "may no longer be the disk of the plan", host.rest.post, "/1.0/cluster/ceph", request)
    assert (planned.head(), other.head()) == before


def disk_is_added_and_removed(lab):
    old = osds(lab[1], lab[3])
    assert "WILL BE ERASED (swap)" in change(lab[1], "add", "node3=/dev/sdc", "--wipe", stdin="yes\n")
    assert len(osds(lab[1], lab[3])) == 2
    lab[1].run(["sh", "-ec", "ceph osd set norecover; ceph osd set nobackfill"])
    operation = lab[1].rest.post("/1.0/cluster/ceph", {"remove": old}, wait=False)["id"]
    wait_until(lambda: "Draining" in json.dumps(status(lab[1])), 60, "the OSD to drain", every=2)
    lab[1].rest.delete(f"/1.0/operations/{operation}")
    wait_until(lambda: not status(lab[1])["operation"], 60, "the end of the cancelled change", every=2)
    assert [one["state"] for one in status(lab[1])["osds"]] == ["Online"] * 4
    lab[1].run(["sh", "-ec", "ceph osd unset norecover; ceph osd unset nobackfill"])
    wait_for_state(lab[1], "Healthy")
    assert "Copy the data" in change(lab[1], "remove", old[0], "--yes")
    assert len(osds(lab[1], lab[3])) == 1 and not lab[3].path(f"/var/lib/ceph/osd/ceph-{old[0][4:]}").exists()
    wait_for_state(lab[1], "Healthy")
    write_and_check(lab)


def host_starts_without_a_disk(lab):
    """The other disk gets the name of the missing one, whose OSD is then removed with Ceph's own command."""
    host = lab[3]
    (kept,) = osds(lab[1], host)
    is_refused(lab[1], "contains data (ceph_bluestore)", "ceph", "add", "node3=/dev/sdb")
    change(lab[1], "add", "node3=/dev/sdb", "--wipe", stdin="yes\n")
    (missing,) = set(osds(lab[1], host)) - {kept}
    host.stop_covey()
    host.halt()
    unplugged = host.disks.pop(0)
    host.power_on()
    wanted = {kept: "Online", missing: "Offline"}
    wait_until(lambda: {one["name"]: one["state"] for one in status(lab[1])["osds"]}.items() >= wanted.items(), SECONDS,
               "the other OSD to start", every=5)
    wait_until(lambda: f"covey ceph replace {missing}" in doctor(lab[1]), 60, "the doctor to name the disk", every=5)
    lab[1].run(["ceph", "osd", "purge", missing, "--yes-i-really-mean-it"])
    assert osds(lab[1], host) == [kept]
    host.restart()
    directory = host.path(f"/var/lib/ceph/osd/ceph-{missing[4:]}")
    wait_until(lambda: not directory.exists(), 120, "the removal of the OSD's directory", every=2)
    host.disks.append(unplugged)
    wait_for_state(lab[1], "Healthy")
    wait_for_doctor(lab[1])
    write_and_check(lab)


def failed_disk_is_replaced(lab):
    (osd,) = osds(lab[1], lab[2])
    lab[2].disks[0].fail()
    write_and_check(lab)
    wait_until(lambda: f"covey ceph replace {osd}" in doctor(lab[1]), 60, "the doctor to name the disk", every=3)
    wait_for_state(lab[1], "Degraded")
    wait_until(lambda: obstacles(lab[1]) == [f"Ceph's {osd} on node2 is down"], 30, "cluster wait to wait", every=2)
    is_refused(lab[1], "Ceph would stop serving without this host", "cluster", "evacuate", "node3", "--force")
    lab[1].covey("cluster", "evacuate", "node3", "--ignore-ceph", "--dry-run")
    lab[1].covey("cluster", "evacuate", "node2", "--dry-run")
    forecast = lab[1].rest.get("/1.0/cluster/what-if?members=node3")
    assert "too few copies" in forecast["ceph_outage"] and "Ceph" in forecast["instances"][0]["reason"], forecast
    is_refused(lab[1], "would keep a working disk", "ceph", "remove", osds(lab[1], lab[3])[0], "--yes")
    run_script(lab, "ceph.js", launcher=lab[1].new_namespace[:3])
    assert "which is down" in follow_doctor(lab[1], "--yes", does="ceph replace", about=f"{osd} on node2 is down",
                                            **{"NEW-DISK": "/dev/sdc"})
    wait_for_state(lab[1], "Healthy")
    wait_for_doctor(lab[1])
    write_and_check(lab)


def wait_for_instance(lab):
    wait_until(lambda: lab[1].rest.get("/1.0/instances/c1/state")["status"] == "Running", SECONDS, "c1 to run", every=2)


def host_reboots(lab):
    host = lab[1]
    host.stop_covey()
    assert "/storage-pools/ceph/" not in host.run(["cat", "/proc/self/mountinfo"]).stdout
    assert not host.mapped_images(), "a volume is still mapped"
    dump = host.ceph("osd", "dump")
    assert all(one["up"] for one in dump["osds"]), "Ceph has stopped with covey"
    assert list(dump["crush_node_flags"].values()) == [["noout"]], dump["crush_node_flags"]
    host.halt()
    host.power_on()
    lab[2].covey("cluster", "wait", "--timeout", str(SECONDS), seconds=SECONDS)
    assert status(lab[2])["state"] == "Healthy"
    wait_until(lambda: not host.ceph("osd", "dump")["crush_node_flags"], 60, "the end of noout", every=5)
    write_and_check(lab)


def all_hosts_lose_power(lab):
    """The disks return under other names, and Ceph starts after covey."""
    hosts = lab.members[:3]
    for host in hosts:
        host.power_off()
    lab[3].disks.reverse()
    lab[2].disks.reverse()
    for host in hosts:
        host.boot(systemd=False)
        host.start(wait=False)
    with open(lab[1].logfile, encoding="utf-8") as log:
        log.read()
        wait_until(lambda: "waiting for Ceph" in log.read(), 120, "c1 to wait", every=1)
    for host in hosts:
        host.start_systemd()
    wait_for_instance(lab)
    write_and_check(lab)
    wait_for_state(lab[1], "Healthy")


def monitors(member):
    """The members with a monitor, which must be those in the member's configuration."""
    shown = status(member)["monitors"]
    configured = re.findall(r"v1:([\d.]+)", member.path("/etc/ceph/ceph.conf").read_text())
    assert configured == [one["address"] for one in shown]
    return sorted(one["member"] for one in shown)


@contextlib.contextmanager
def failing_monitor_removal(lab, takes_effect):
    """`ceph mon rm` fails on every host, before or after Ceph has executed the command."""
    wrappers = [host.root / "usr/local/sbin/ceph" for host in lab]
    effect = '/usr/bin/ceph "$@"' if takes_effect else ""
    for wrapper in wrappers:
        draft = wrapper.with_suffix(".new")
        draft.write_text(f'#!/bin/sh\n[ "$1 $2" = "mon rm" ] || exec /usr/bin/ceph "$@"\n{effect}\nexit 1\n')
        draft.chmod(0o755)
        draft.rename(wrapper)
    yield
    for wrapper in wrappers:
        wrapper.unlink()


def host_is_added_and_a_live_one_removed(lab):
    new = lab.add()
    lab.form_with_ceph([new], storage={})
    assert len(osds(new, new)) == 1 and monitors(new) == ["node1", "node2", "node3"]
    lab[1].covey("cluster", "rename", "node3", "renamed")
    lab[3].name = "renamed"
    with failing_monitor_removal(lab, takes_effect=True):
        assert "Start a monitor and a manager on node4" in change(lab[1], "remove-host", "renamed", "--yes")
    assert osds(new, lab[3]) == [] and monitors(lab[2]) == ["node1", "node2", "node4"]
    assert not list(lab[3].path("/var/lib/ceph").glob("*/ceph-*"))
    assert "ceph-" not in lab[3].systemctl("list-units", "--type=service", "--state=running").stdout
    wait_for_state(lab[1], "Healthy")
    write_and_check(lab)


def dead_host_is_replaced(lab):
    lab[1].covey("launch", "busybox", "c2", "--target", "node2", seconds=SECONDS)
    run_inside(lab[1], "c2", "echo synced >/last; sync /last /")
    lab[2].power_off()
    write_and_check(lab)  # while Ceph does not serve
    wait_until(lambda: "covey ceph remove-host node2" in doctor(lab[1]), 120, "the doctor to name the host", every=5)
    wait_until(lambda: [one["state"] for one in status(lab[1])["osds"]].count("Offline"), 120, "its OSD", every=4)
    wait_for_state(lab[1], "Degraded")
    lab[1].covey("cluster", "remove", "node2", "--force", "--host-is-off", "--yes", seconds=SECONDS)
    lab[1].covey("start", "c2", check=False, seconds=SECONDS)  # it may run already
    assert run_inside(lab[1], "c2", "cat /last") == "synced\n"
    lab[1].covey("delete", "c2", "--force")
    name = re.search(r"covey ceph remove-host ([\w-]+)", current_doctor(lab)).group(1)
    with failing_monitor_removal(lab, takes_effect=False):
        is_refused(lab[1], "has not confirmed the removal of the monitor", "ceph", "remove-host", name, "--yes")
    follow_doctor(lab[1], "--yes", does="ceph remove-host", about=f"daemons on {name} are down")
    assert "cannot survive the loss of a host" in current_doctor(lab)
    write_and_check(lab)
    is_refused(lab[1], "contains data (ceph_bluestore)", "ceph", "add", "renamed=/dev/sdb")
    follow_doctor(lab[1], "--wipe", does="ceph add", about="cannot survive the loss of a host", stdin="yes\n",
                  **{"MEMBER=DISK": "renamed=/dev/sdb"})
    assert monitors(lab[4]) == ["node1", "node4", "renamed"]
    wait_for_state(lab[1], "Healthy")
    wait_for_doctor(lab[1])
    assert "node2" not in json.dumps(lab[1].ceph("osd", "tree"))
    write_and_check(lab)


def two_monitors_are_lost(lab):
    """The manual's commands bring Ceph back."""
    lost = [one["name"] for one in lab[1].ceph("mon", "dump")["mons"] if not one["name"].startswith("node1")]
    lab[1].covey("stop", "c1", "--force")
    for host in (lab[3], lab[4]):
        run_as_root(host, "systemctl stop 'ceph-mon@*'; rm -r /var/lib/ceph/mon/*")
    wait_for_state(lab[1], "Unavailable")
    follow_manual(lab[1], "--extract-monmap", {"node2-m2": lost[0], "node3-m3": lost[1]})
    wait_for_state(lab[1], "Degraded")
    change(lab[1], "add", "node4=/dev/sdb", "--yes")
    assert monitors(lab[4]) == ["node1", "node4", "renamed"]
    wait_for_state(lab[1], "Healthy")
    lab[1].covey("start", "c1")
    write_and_check(lab)


STEPS = [forming_is_refused, spare_disks_are_offered, forming_resumes, cluster_works, memory_is_reserved,
         only_the_planned_disk_is_erased, disk_is_added_and_removed, host_starts_without_a_disk,
         failed_disk_is_replaced, host_reboots, all_hosts_lose_power, host_is_added_and_a_live_one_removed,
         dead_host_is_replaced, two_monitors_are_lost]


@test(3600, cost="long", needs="ceph")
def ceph_from_set_up_to_day_two():
    with CephHosts(3) as lab:
        lab.run_steps(STEPS)


def daemons_are_of_ceph_18(lab):
    versions = lab[1].ceph("versions")["overall"]
    assert versions and all(one.startswith("ceph version 18.") for one in versions), versions
    assert lab[1].run(["rbd", "--version"]).stdout.startswith("ceph version 18.")
    print(f"  {list(versions)} {status(lab[1])['health_checks']}")


@test(3600, real_network=True, cost="long", needs="ceph")
def ceph_18_from_set_up_to_day_two():
    """Debian 13's packages, whose managers fail to load their modules."""
    with CephHosts(3, modules=True, packages=debian13_packages()) as lab:
        lab.run_steps([*STEPS, daemons_are_of_ceph_18])


def hosts_are_upgraded(lab):
    """The steps of the manual. Each host gets its new monitor and its new OSD at once."""
    packages = debian13_packages()
    lab[1].run(["ceph", "osd", "set", "noout"])
    for host in lab:
        host.stop_covey()
        host.halt()
        host.install(packages)
        host.power_on()
        lab[host.index % 3 + 1].covey("cluster", "wait", "--timeout", str(SECONDS), seconds=SECONDS)
        write_and_check(lab)
    lab[1].run(["sh", "-ec", "ceph osd require-osd-release reef; ceph osd unset noout"])
    (osd,) = osds(lab[1], lab[3])
    change(lab[1], "replace", osd, lab[3].plug().id, "--yes")
    wait_for_state(lab[1], "Healthy")
    wait_for_doctor(lab[1])
    write_and_check(lab)


@test(1800, real_network=True, cost="long", needs="ceph")
def ceph_16_is_upgraded_to_18():
    with CephHosts(3, modules=True) as lab:
        lab.form_with_ceph()
        lab.run_steps([launch_instance, hosts_are_upgraded, daemons_are_of_ceph_18])


@test(900, cost="long", needs="ceph", every_ci_run=True)
def ceph_is_awaited_after_a_quick_reboot():
    """The member returns before Ceph has missed its OSD, which does not respond."""
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        wait_until(lambda: obstacles(lab[1]) == [], SECONDS, "the cluster to be ready for maintenance", every=2)
        (osd,) = osds(lab[1], lab[3])
        lab[3].kill()
        lab[3].run(["sh", "-c", "pkill -STOP --ns $$ --nslist net --exact ceph-osd"])
        lab[3].start()

        def names_the_osd():
            found = obstacles(lab[1])
            assert found, "the next host may reboot, although an OSD is missing"
            return found == [f"Ceph's {osd} on node3 is down"]
        wait_until(names_the_osd, SECONDS, "Ceph to miss the OSD", every=1)


@test(60, cost="long")
def ceph_commands_without_ceph():
    needs_covey("LXD does not set up Ceph")
    member = Cluster(1)[1]
    assert "no Ceph" in change(member, "status") and status(member)["state"] == "Absent"
    is_refused(member, "is not a member and a disk", "ceph", "add", "/dev/null")
    is_refused(member, "is not the absolute path of a block device", "ceph", "add", f"{member.name}=/dev/null")
    is_refused(member, "must be a remote", "ceph", "add-cephfs", "other", "--yes")
    is_refused(member, "must be a remote", "ceph", "status", "other")
    is_refused(member, "/dev/missing does not exist", "ceph", "add", f"{member.name}=/dev/missing")
    is_refused(member, "must be a subnet", "ceph", "add", f"{member.name}=/dev/null", "--network", "10.0.0.1")
    is_refused(member, "has set up no Ceph", "ceph", "remove", "osd.0", "--yes")
    refused(400, "at least three hosts", member.rest.post, "/1.0/cluster/ceph",
            {"add": [{"member": member.name, "path": "/dev/null"}]})
    refused(400, "must be set", member.rest.post, "/1.0/cluster/ceph", {})


main()
