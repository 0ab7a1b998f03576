"""An automatic start that lacks a pool, an interface or a device is repeated when that appears."""
import os
import stat

import leftovers
from background import SHORT_OFFLINE, speed_up
from harness import main, test, wait_until
from host_cluster import HostCluster

SECONDS = 60


def status(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["status"]


def problems(member, name):
    return [one["description"] for one in member.rest.get("/1.0/cluster/problems") if name in one["description"]]


def wait_for_cause(member, name, cause):
    wait_until(lambda: [cause in one for one in problems(member, name)] == [True], SECONDS, f"{cause} for {name}",
               every=0.5)


@test(240)
def late_devices_start_their_instances():
    speed_up(5)
    cluster = HostCluster(1)
    cluster.import_image()
    member = cluster[1]
    disk, node = f"{member.test.dir}/disk", f"{member.test.dir}/node"
    os.mkdir(disk)
    os.mknod(node, stat.S_IFCHR | 0o600, os.makedev(1, 3))
    member.shell("ip", "link", "add", "late0", "up", "type", "bridge")
    member.covey("storage", "create", "usb", "dir", f"source={disk}")
    member.covey("storage", "volume", "create", "usb", "data")
    for name in ("needs-all", "given-up"):
        member.covey("launch", "busybox", name, "--storage", "usb")
    member.covey("init", "busybox", "by-user", "--storage", "usb")
    member.covey("launch", "busybox", "attaches")
    member.covey("storage", "volume", "attach", "usb", "data", "attaches", "/data")
    member.covey("config", "device", "add", "needs-all", "eth0", "nic", "nictype=bridged", "parent=late0")
    member.covey("config", "device", "add", "needs-all", "stick", "unix-char", f"source={node}", "path=/dev/stick")

    leftovers.power_off(member)
    for path in (disk, node):
        os.rename(path, f"{path}.away")
    member.shell("ip", "link", "del", "late0")
    member.start()
    wait_for_cause(member, "needs-all", '"usb" is not available')
    member.covey("stop", "given-up")
    assert member.covey("start", "by-user", check=False).returncode != 0

    def attempts():
        return member.admin("sql", "global", "SELECT power_generation FROM instances WHERE name = 'needs-all'").stdout

    before = attempts()
    os.rename(f"{disk}.away", disk)
    wait_until(lambda: status(member, "attaches") == "Running", SECONDS, "the start with the volume")
    wait_for_cause(member, "needs-all", "late0")
    member.shell("ip", "link", "add", "late0", "up", "type", "bridge")
    wait_for_cause(member, "needs-all", "stick")
    assert attempts() == before
    os.rename(f"{node}.away", node)
    wait_until(lambda: status(member, "needs-all") == "Running", SECONDS, "the start with all devices")
    wait_until(lambda: not problems(member, "needs-all") + problems(member, "attaches"), SECONDS, "a quiet doctor")
    assert status(member, "given-up") == status(member, "by-user") == "Stopped"


def check_automatic_restore(config, take_down):
    speed_up()
    cluster = HostCluster(3, config=config)
    cluster.import_image()
    first, _, host = cluster
    host.shell("ip", "link", "add", "late0", "up", "type", "bridge")
    first.covey("launch", "busybox", "bridged", "--target", host.name, "-cboot.host_shutdown_timeout=2")
    first.covey("config", "device", "add", "bridged", "eth0", "nic", "nictype=bridged", "parent=late0")
    take_down(host)
    wait_until(lambda: first.members()[host.name]["status"] == "Evacuated", SECONDS, "the evacuation", every=0.5)
    host.shell("ip", "link", "del", "late0")
    host.start()
    wait_until(lambda: any("late0" in one for one in problems(first, "bridged")), SECONDS, "the failure", every=0.5)
    host.shell("ip", "link", "add", "late0", "up", "type", "bridge")
    wait_until(lambda: status(first, "bridged") == "Running", SECONDS, "the start")
    first.covey("cluster", "wait", "--timeout", "40")
    wait_until(lambda: not problems(first, "bridged"), SECONDS, "a quiet doctor", every=0.5)


@test(300, cost="long")
def late_devices_after_an_evacuation_at_shutdown():
    def shut_down(host):
        host.expected_down = True
        host.admin("shutdown")
        host.stop()
    check_automatic_restore({"cluster.shutdown_action": "evacuate"}, shut_down)


@test(300, cost="long")
def late_devices_after_a_failover():
    check_automatic_restore(SHORT_OFFLINE | {"cluster.healing_threshold": "7", "cluster.healing_restore_delay": "1"},
                            leftovers.power_off)


main()
