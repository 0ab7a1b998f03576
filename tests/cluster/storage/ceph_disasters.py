"""The disasters of docs/guide/ceph.md. Each step follows the manual, or the advice that covey prints, until the cluster
is whole again. ceph_setup.py has the loss of one disk or host, and ceph_faults.py the abandoned set-up."""
import concurrent.futures
import re
import shutil

from ceph_hosts import (SECONDS, CephHosts, change, doctor, follow_manual, obstacles, problems, run_as_root, status,
                        wait_for_state)
from harness import main, test, wait_until
from host_cluster import run_inside


def advice(member, cause):
    """Waits for a fault with this cause in Ceph's status, and returns the commands that its fix names."""
    def find():
        faults = status(member)["faults"]
        fixes = [one["fix"] for one in faults if cause in one["cause"]]
        if not fixes:
            raise ValueError(faults)
        return re.findall(r'"((?:covey|ceph|systemctl) [^"]+)"', fixes[0])
    return wait_until(find, SECONDS, f"the fault {cause!r}", every=3)


def launch(lab, host):
    lab[1].covey("storage", "set", "ceph", "volume.size=48MiB")
    lab.import_image()
    lab[1].covey("launch", "busybox", "c1", "--target", host.name, seconds=SECONDS)
    run_inside(lab[1], "c1", "echo synced >/data; sync -f /")


def wait_until_whole(member):
    wait_for_state(member, "Healthy")
    wait_until(lambda: not doctor(member), SECONDS, "the doctor to have no complaint about Ceph", every=5)


def assert_data_is_kept(member):
    def runs():
        member.covey("start", "c1", check=False, seconds=SECONDS)  # it may be starting already
        return member.rest.get("/1.0/instances/c1/state")["status"] == "Running"
    wait_until(runs, SECONDS, "c1 to run", every=3)
    assert run_inside(member, "c1", "cat /data; sync -f /") == "synced\n"


def ceph_becomes_full(lab):
    lab[1].covey("storage", "volume", "create", "ceph", "unused", seconds=SECONDS)
    wait_until(lambda: obstacles(lab[1]) == [], SECONDS, "the cluster to be ready for maintenance", every=3)
    run_as_root(lab[1], "for kind in nearfull backfillfull full; do ceph osd set-$kind-ratio 0.001; done")
    raise_ratio, restore_ratio = advice(lab[1], "a disk is full")
    wait_until(lambda: "a disk is full" in str(obstacles(lab[1])), SECONDS, "cluster wait to wait", every=2)
    assert "a disk is full" in lab[1].rest.get("/1.0/cluster/what-if?members=node3", timeout=SECONDS)["ceph_outage"]
    result = lab[1].covey("cluster", "evacuate", "node3", "--dry-run", check=False, seconds=SECONDS)
    assert result.returncode == 1 and "a disk is full" in result.stderr, result
    wait_until(lambda: raise_ratio in doctor(lab[1]), SECONDS, "the doctor to name the remedy", every=3)
    lab[1].covey("storage", "volume", "delete", "ceph", "unused", seconds=SECONDS)
    run_as_root(lab[1], f"{raise_ratio}; ceph osd set-backfillfull-ratio 0.9; ceph osd set-nearfull-ratio 0.85")
    wait_until(lambda: lab[1].run(["rbd", "ls", "ceph"]).stdout.split() == ["covey-volumes"], SECONDS,
               "the removal of the volume's image", every=5)
    run_as_root(lab[1], restore_ratio)
    wait_until_whole(lab[1])


@test(1200, cost="long", needs="ceph-disaster")
def ceph_recovers_from_being_full():
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        lab[1].covey("storage", "set", "ceph", "volume.size=48MiB")
        lab.run_steps([ceph_becomes_full])


def all_hosts_shut_down(lab):
    """The instance writes once more when the other hosts are either off or waiting for it."""
    shared = lab[3].root / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    lab[1].covey("config", "set", "c1", f"boot.host_shutdown_timeout={SECONDS}", seconds=SECONDS)
    lab[1].covey("config", "device", "add", "c1", "shared", "disk", f"source={shared}", "path=/shared", seconds=SECONDS)
    script = "touch /shared/stopping; until [ -e /shared/go ]; do sleep 1; done; echo last >/last; sync -f /last"
    run_inside(lab[1], "c1", f"echo '{script}' >/slow; "
                             "sed -i 's|^::shutdown:.*|::shutdown:/bin/sh /slow|' /etc/inittab; sync -f /; kill -HUP 1")

    def shut_down(host):
        host.stop_covey()
        host.halt()

    def waits(host):
        with open(host.logfile, encoding="utf-8") as log:
            return "keeping Ceph running" in log.read()
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        shutdowns = [pool.submit(shut_down, host) for host in lab]
        try:
            wait_until((shared / "stopping").exists, SECONDS, "c1 to begin its shutdown", every=1)
            wait_until(lambda: all(waits(host) or host.holder is None for host in lab.members[:2]), SECONDS,
                       "the other hosts", every=1)
            assert sum(host.holder is None for host in lab) < 2, "Ceph has stopped under the instance"
        finally:
            (shared / "go").touch()
        for one in shutdowns:
            one.result()


def network_is_late(lab):
    """Ceph's own unit gives the monitor five starts."""
    addresses = {}
    for host in lab:
        host.boot(systemd=False)
        addresses[host] = host.addresses("eth0")
        for address in reversed(addresses[host]):
            host.shell("ip", "address", "delete", address, "dev", "eth0")
        host.start_systemd()

    def restarts(host):
        return int(host.systemctl("show", "-P", "NRestarts", "ceph-mon@*").stdout or 0)
    wait_until(lambda: min(map(restarts, lab)) > 5, SECONDS, "six restarts of each monitor", every=5)
    for host in lab:
        for address in addresses[host]:
            host.shell("ip", "address", "add", address, "dev", "eth0", *(["nodad"] if ":" in address else []))
        host.start(wait=False)
    wait_until_whole(lab[1])
    assert_data_is_kept(lab[1])
    assert run_inside(lab[1], "c1", "cat /last") == "last\n"
    wait_until(lambda: not lab[1].ceph("config-key", "dump", "covey/"), SECONDS, "the end of the shutdowns", every=3)


@test(1800, cost="long", needs="ceph-disaster")
def ceph_recovers_from_a_power_failure():
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        launch(lab, lab[3])
        lab.run_steps([all_hosts_shut_down, network_is_late])


def monitors_are_stopped(lab):
    for host in lab.members[1:]:
        host.systemctl("stop", "ceph-mon@*")
    (command,) = advice(lab[1], "Ceph does not answer")
    for host in lab:
        run_as_root(host, command)
    wait_for_state(lab[1], "Healthy")


def one_monitor_is_damaged(lab):
    run_as_root(lab[2], "systemctl stop 'ceph-mon@*'; rm -r /var/lib/ceph/mon/ceph-*")
    (command,) = advice(lab[1], "monitor on node2 is down")
    run_as_root(lab[1], command.replace("DISK", "/dev/sdb") + " --yes")
    wait_for_state(lab[1], "Healthy")


def managers_lose_their_keys(lab):
    for host in lab:
        run_as_root(host, "systemctl stop 'ceph-mgr@*'; name=$(ceph-conf --lookup host); ceph auth rm mgr.$name")
    (command,) = advice(lab[1], "manager on node1 is down")
    wait_until(lambda: not lab[1].ceph("mgr", "dump")["active_name"], SECONDS, "the loss of all managers", every=3)
    assert "has no OSD pool" not in str(problems(lab[1]))
    run_as_root(lab[1], command.replace("DISK", "/dev/sdb") + " --yes")
    managers = lab[1].ceph("mgr", "dump")
    assert managers["active_name"] and len(managers["standbys"]) == 2, managers["standbys"]
    wait_until_whole(lab[1])


@test(1200, cost="long", needs="ceph-disaster")
def ceph_recovers_its_daemons():
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        lab.run_steps([monitors_are_stopped, one_monitor_is_damaged, managers_lose_their_keys])


def all_monitors_are_lost(lab):
    for host in lab:
        host.power_off()
        shutil.rmtree(next((host.root / "var/lib/ceph/mon").iterdir()) / "store.db")
    for host in lab:
        host.power_on()
        follow_manual(host, "mv /var/lib/ceph/mon ")
    for previous, host in zip([None, *lab], lab):
        if previous:
            shutil.copytree(previous.root / "var/lib/ceph/rebuilt", host.root / "var/lib/ceph/rebuilt")
        follow_manual(host, "update-mon-db")
    follow_manual(lab[3], "ceph-monstore-tool")
    for host in lab:
        run_as_root(host, "systemctl start --all 'ceph-*.target'")
    lab.wait_online(SECONDS)
    change(lab[1], "add", "node1=/dev/sdb", "--yes")
    (command,) = advice(lab[1], "do not know the file system")
    run_as_root(lab[1], command + " --yes")
    wait_until_whole(lab[1])
    assert_data_is_kept(lab[1])
    assert run_inside(lab[1], "c1", "cat /files/data") == "synced\n"


@test(1800, cost="long", needs="ceph-disaster")
def ceph_recovers_from_the_loss_of_all_monitors():
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        launch(lab, lab[1])
        change(lab[1], "add-cephfs", "--yes")
        lab[1].covey("storage", "volume", "create", "cephfs", "files", seconds=SECONDS)
        lab[1].covey("storage", "volume", "attach", "cephfs", "files", "c1", "/files", seconds=SECONDS)
        run_inside(lab[1], "c1", "cp /data /files; sync /files/data /files")
        lab.run_steps([all_monitors_are_lost])


def two_hosts_are_lost(lab):
    names = sorted(one["name"] for one in lab[1].ceph("mon", "dump")["mons"])
    for host in lab.members[1:]:
        host.power_off()
    follow_manual(lab[1], "--extract-monmap", {"node2-m2": names[1], "node3-m3": names[2]})
    wait_until(lambda: lab[1].admin("cluster", "rescue", "-q", check=False, seconds=SECONDS).returncode == 0, SECONDS,
               "the rescue, which is refused while the member still knows a leader", every=2)

    def names_both_disks():
        command = advice(lab[1], "too few copies")[0]
        return len(set(re.findall(r"\d+", command))) == 2 and command
    run_as_root(lab[1], wait_until(names_both_disks, SECONDS, "the advice to name both OSDs", every=2))
    wait_for_state(lab[1], "Unavailable")


def replacements_join(lab):
    lab.form_with_ceph([lab.add()], storage={})
    wait_for_state(lab[1], "Degraded")
    lost = ("node2", "node3")
    for name in lost:
        change(lab[1], "remove-host", name, "--yes")
        lab[1].covey("cluster", "remove", name, "--force", "--host-is-off", "--yes", seconds=SECONDS)
    lab.form_with_ceph([lab.add()], removed=lost, storage={})
    wait_until_whole(lab[1])
    assert sorted(one["member"] for one in status(lab[1])["monitors"]) == ["node1", "node4", "node5"]
    assert_data_is_kept(lab[1])

    def registered():
        problems(lab[1])  # asks the members about the pool, as the periodic check does
        entries = lab[1].run(["rbd", "image-meta", "list", "ceph/covey-volumes"]).stdout
        return len(re.findall(r"^member\.", entries, re.M)) == 3
    wait_until(registered, SECONDS, "the new members' entries in the pool", every=3)


@test(2400, cost="long", needs="ceph-disaster")
def ceph_recovers_from_the_loss_of_two_hosts():
    with CephHosts(3) as lab:
        lab.form_with_ceph()
        launch(lab, lab[2])
        lab.run_steps([two_hosts_are_lost, replacements_join])


main()
