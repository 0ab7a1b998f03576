"""A member with the kernel's RBD client joins a cluster on which covey has set up Ceph, and is later cut off."""
import os
import pathlib
import subprocess

import harness
from ceph_hosts import SECONDS, CephHosts, change, stored_markers, wait_for_state
from harness import PORT, ROOT, main, test, to_yaml, wait_until
from host_cluster import run_inside
from namespaces import NETWORK

HERE = os.path.join(ROOT, "tests", "vm")
CEPH_NETWORK = "192.0.2"  # ceph-client gives the machine the address 2
NUMBER = 9
TAP = f"port{NUMBER}"
OLD, NEW = "written-on-the-old-host", "written-on-the-new-host"


def write_marker(marker):
    return f"yes {marker} | dd of=/root/marker bs=4096 count=1 iflag=fullblock oflag=direct conv=notrunc,fsync"


def set_link(lab, state):
    subprocess.run(["ip", "-n", lab.switch, "link", "set", TAP, "master", "bridge0", state], check=True)


def wait_for_key(lab, key):
    wait_until(lambda: lab.machine.poll() is not None or key in lab[1].rest.get("/1.0")["config"], SECONDS, key, 3)
    assert lab.machine.poll() is None, "the machine has ended"


def ceph_is_added_to_a_cluster(lab):
    lab.form(config={"cluster.healing_threshold": "60"})
    for host in lab:
        lab.add_address(host, f"{CEPH_NETWORK}.{10 + host.index}")
    disks = [f"{host.name}={host.plug().id}" for host in lab]
    change(lab[1], "add", *disks, "--network", f"{CEPH_NETWORK}.0/24", "--yes")
    wait_for_state(lab[1], "Healthy")
    lab[1].covey("storage", "set", "ceph", "volume.size=64MiB")
    lab.import_image()
    lab[1].covey("init", "busybox", "c1", "--storage", "ceph", "--target", "node1", "-c",
                 "boot.host_shutdown_timeout=1", seconds=SECONDS)


def machine_joins(lab):
    etc = pathlib.Path(harness.CURRENT.dir, "etc")
    etc.mkdir()
    (etc / "join.yaml").write_text(to_yaml({"cluster": {
        "enabled": True, "server_name": "kernel", "server_address": f"{NETWORK}.{NUMBER}:{PORT}",
        "cluster_token": lab[1].token("kernel")}}))
    subprocess.run(["ip", "-n", lab.switch, "tuntap", "add", TAP, "mode", "tap", "user", "nobody"], check=True)
    set_link(lab, "up")
    lab.machine = subprocess.Popen(
        ["nsenter", f"--net=/run/netns/{lab.switch}", f"{HERE}/run", f"{HERE}/ceph-client", f"{HERE}/ceph-guest-member",
         f"{NETWORK}.{NUMBER}/24"], stdin=subprocess.DEVNULL,
        env=os.environ | {"COVEY_VM_UML": "1", "COVEY_VM_TAP": TAP, "COVEY_VM_ETC": str(etc),
                          "COVEY_TEST_ID": harness.CURRENT.id, "TMPDIR": harness.CURRENT.dir})
    wait_for_key(lab, "user.joined")


def kernel_maps_a_volume(lab):
    lab[1].covey("move", "c1", "--target", "kernel", seconds=SECONDS)
    lab[1].covey("start", "c1", seconds=SECONDS)
    mounts = run_inside(lab[1], "c1", "head -c 4000000 /dev/urandom >/data; md5sum /data >/sum; sync; cat /proc/mounts")
    assert mounts.startswith("/dev/rbd"), mounts
    # The kernel's default is the old protocol, which has no encryption.
    connected = "".join(host.run(["ss", "-Htn", "dst", f"{CEPH_NETWORK}.2"]).stdout for host in lab)
    assert ":3300 " in connected and ":6789 " not in connected, connected
    assert lab[1].run(["ceph", "tell", "osd.0", "config", "get", "ms_service_mode"]).stdout.count('"secure"') == 1


def writes_continue_without_a_host(lab):
    lab[3].power_off()
    lab[1].covey("exec", "c1", "--", "sh", "-ec", "echo synced >/last; sync", stdin="", seconds=SECONDS)
    lab[3].power_on()
    wait_for_state(lab[1], "Healthy")


def kernel_is_fenced(lab):
    images = [one for one in lab[1].run(["rbd", "ls", "ceph"]).stdout.split() if "-image-" not in one]
    run_inside(lab[1], "c1", f"{write_marker(OLD)}; setsid sh -c 'while :; do {write_marker(OLD)}; sleep 1; done' "
                             "</dev/null >/dev/null 2>&1 &")
    assert stored_markers(lab[1], images, (OLD, NEW)) == {OLD}
    set_link(lab, "down")

    def has_failed_over():
        instance = lab[1].rest.get("/1.0/instances/c1")
        return instance["location"] != "kernel" and instance["status"] == "Running"
    wait_until(has_failed_over, SECONDS, "the failover", every=5)
    assert run_inside(lab[1], "c1", f"{write_marker(NEW)}; md5sum -c /sum; cat /last") == "/data: OK\nsynced\n"
    blocked = lab[1].run(["ceph", "osd", "blocklist", "ls"]).stdout
    assert f"{CEPH_NETWORK}.2:0/" in blocked, blocked
    set_link(lab, "up")
    wait_for_key(lab, "user.rejected")
    assert stored_markers(lab[1], images, (OLD, NEW)) == {NEW}, "a write of the old host has landed"


def instance_returns_to_the_kernel(lab):
    wait_until(lambda: lab[1].covey("cluster", "restore", "kernel", "--force", check=False,
                                    seconds=SECONDS).returncode == 0, SECONDS, "the restore", every=10)
    assert lab[1].rest.get("/1.0/instances/c1")["location"] == "kernel"
    assert run_inside(lab[1], "c1", "md5sum -c /sum; head -n 1 /root/marker; sync") == f"/data: OK\n{NEW}\n"
    lab[1].covey("config", "set", "user.finished=true")
    assert lab.machine.wait(SECONDS) == 0


@test(3600, real_network=True, cost="long", needs="kernel-ceph")
def ceph_set_up_with_the_kernel_client():
    subprocess.run([f"{HERE}/run", "--prepare"], env=os.environ | {"COVEY_VM_UML": "1"}, check=True)
    with CephHosts(3) as lab:
        lab.run_steps([ceph_is_added_to_a_cluster, machine_joins, kernel_maps_a_volume, writes_continue_without_a_host,
                       kernel_is_fenced, instance_returns_to_the_kernel])


main()
