"""Scenarios that need a kernel as distributions build it. Each runs scripts of this directory in a virtual machine.

Those whose names begin with ci_ run in one share of CI, and `tests/run --vm` runs all. See README.md.
"""
import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile

import harness
from harness import ROOT, main, test
from restic_program import RESTIC, use_restic

HERE = os.path.dirname(os.path.abspath(__file__))
PREFIX = os.path.abspath(os.environ.get("COVEY_PREFIX") or os.path.join(ROOT, "build", "release", "stage"))
BUILD = os.path.dirname(PREFIX)
HOUR = 3600
USER_MODE, QEMU = "1", ""  # values of COVEY_VM_UML


def scenario(seconds, cost="long", needs="kernel"):
    """The real network is for downloading Debian's packages. Machines have no route to it."""
    return test(seconds, cost=cost, needs=needs, real_network=True)


def script(name):
    return os.path.join(HERE, name)


def run(*command, machine=QEMU):
    """Runs a command on this host, and returns its output, which is also printed."""
    environment = dict(os.environ, COVEY_PREFIX=PREFIX, COVEY_VM_UML=machine, TMPDIR=harness.CURRENT.dir)
    output = []
    with subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, errors="replace") as process:
        try:
            for line in process.stdout or ():
                output.append(line)
                sys.stdout.write(line)
                sys.stdout.flush()
        except BaseException:
            process.terminate()
            raise
    assert process.returncode == 0, f"{' '.join(command)}: exit code {process.returncode}"
    return "".join(output)


def in_machine(machine, *command):
    return run(script("run"), *command, machine=machine)


def beside_ceph(machine, *command):
    """Runs the command in a machine whose kernel can map the images of a new Ceph cluster."""
    run(script("run"), "--prepare", machine=machine)
    return run(script("with-ceph"), script("run"), script("ceph-client"), *command, machine=machine)


def with_rbd_fuse(*command):
    """Runs the command on this host beside a new Ceph cluster. Each member has its own devices, as on its own host."""
    run(script("with-ceph"), script("with-rbd-fuse"), *command)


@contextlib.contextmanager
def new_image(tool):
    """Builds an image inside this tree, because the machine sees nothing else."""
    image = os.path.join(BUILD, f"vm-image-{os.getpid()}.tar.gz")
    run(os.path.join(ROOT, "deploy", tool), image)
    try:
        yield image
    finally:
        os.unlink(image)


def driver_suite(start, machine, driver):
    """Runs the driver's cases of unit/agent/volume. None may be skipped."""
    output = start(machine, os.path.join(BUILD, "tests", "unit", "test_agent_volume"), f"*{driver}*")
    assert "[  SKIPPED ]" not in output, f"cases of {driver} were skipped"
    assert re.search(r"\[  PASSED  \] [1-9]", output), f"no case of {driver} ran"


@scenario(1200, cost="slow")
def ci_limits():
    in_machine(USER_MODE, script("limits"))


@scenario(HOUR)
def huge_pages_and_priorities():
    run("env", "COVEY_VM_HARDWARE=-cpu qemu64,+pdpe1gb -m 6G", script("run"), script("priorities"))


@scenario(1200, cost="slow")
def ci_lvm_suite():
    driver_suite(in_machine, USER_MODE, "lvm")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_damaged_volume():
    in_machine(USER_MODE, script("lvm-damage"))


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_pauses_an_nvme_machine():
    in_machine(USER_MODE, script("lvm-nvme"))


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_life_cycle():
    in_machine(USER_MODE, script("life-cycle"), "lvm", "size=4GiB")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_saved_state():
    in_machine(USER_MODE, script("saved-state"), "lvm", "size=8GiB")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_existing_groups():
    in_machine(USER_MODE, script("lvm-groups"))


@scenario(HOUR, needs="kernel-lvm-nfs")
def source_is_mounted_on_demand():
    in_machine(USER_MODE, script("automount"))


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_on_new_disks():
    in_machine(USER_MODE, script("new-disks"), "lvm")


@scenario(2 * HOUR, needs="kernel-storage")
def zfs_on_new_disks():
    run(script("add-zfs"))
    in_machine(QEMU, script("new-disks"), "zfs")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_cluster_moves():
    in_machine(USER_MODE, script("cluster_moves.py"), "lvm")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_own_volumes():
    in_machine(USER_MODE, script("cluster_moves.py"), "lvm", "own")


def on_nfs(server, members, *steps):
    in_machine(USER_MODE, script("nfs.py"), server, str(members), *steps)


@scenario(1200, cost="slow")
def ci_nfs_on_a_single_server():
    on_nfs("kernel", 1, "manual", "refusals", "library", "sizes")


@scenario(HOUR, needs="kernel-lvm-nfs")
def nfs_of_the_kernel():
    on_nfs("kernel", 2, "volumes", "own_volume", "acls", "restart_under_load", "hang", "new_address", "caches")


@scenario(HOUR, needs="kernel-lvm-nfs")
def nfs_of_ganesha():
    on_nfs("ganesha", 2, "refusals", "volumes", "library", "restart_under_load", "hang", "new_address")


@scenario(HOUR, needs="kernel-lvm-nfs")
def nfs_data_walk():
    use_restic()
    with tempfile.TemporaryDirectory(dir=BUILD) as folder:  # the machine sees only this tree
        restic = shutil.copy(os.environ["COVEY_RESTIC"], folder)
        os.chmod(folder, 0o755)
        in_machine(USER_MODE, "env", f"COVEY_RESTIC={restic}", script("nfs.py"), "kernel", "2", "walk=1")


@scenario(HOUR, needs="kernel-lvm-nfs")
def nfs_failover():
    on_nfs("kernel", 3, "failover")


@scenario(HOUR, needs="kernel-lvm-nfs")
def disk_health_md():
    in_machine(USER_MODE, script("disk-health"), "md")


@scenario(HOUR, needs="kernel-lvm-nfs")
def disk_health_lvm():
    in_machine(USER_MODE, script("disk-health"), "lvm")


@scenario(HOUR, needs="kernel-lvm-nfs")
def disk_health_thin():
    in_machine(USER_MODE, script("disk-health"), "thin")


@scenario(HOUR, needs="kernel-ceph")
def disk_health_ceph():
    beside_ceph(USER_MODE, script("disk-health"), "ceph")


@scenario(2 * HOUR, needs="kernel-storage")
def disk_health_zfs():
    run(script("add-zfs"))
    in_machine(QEMU, script("disk-health"), "zfs")


@scenario(HOUR, needs="kernel-lvm-nfs")
def disk_health_smart():
    """The critical warning 4 says that an NVMe disk is no longer reliable."""
    devices = {"GOOD": "nvme", "WORN": "nvme,smart_critical_warning=4", "SPARE": "nvme", "SPINDLE": "ide-hd,bus=sata.0"}
    hardware = "-device ahci,id=sata"
    for serial, device in devices.items():
        image = os.path.join(harness.CURRENT.dir, serial)
        with open(image, "wb") as file:
            file.truncate(1 << 30)
        hardware += f" -drive file={image},format=raw,if=none,id={serial}"
        hardware += f" -device {device},drive={serial},serial={serial}"
    run("env", f"COVEY_VM_HARDWARE={hardware}", script("run"), script("disk-health"), "smart")


@scenario(2 * HOUR, needs="kernel-storage")
def zfs_suite():
    run(script("add-zfs"))
    driver_suite(in_machine, QEMU, "zfs")


@scenario(2 * HOUR, needs="kernel-zfs-moves")
def zfs_cluster_moves():
    run(script("add-zfs"))
    in_machine(QEMU, script("cluster_moves.py"), "zfs")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_exact_copies():
    in_machine(USER_MODE, script("cluster_moves.py"), "lvm", "exact")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_full_pool():
    in_machine(USER_MODE, script("cluster_moves.py"), "lvm", "full")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_later_replicas():
    in_machine(USER_MODE, script("cluster_moves.py"), "lvm", "recovery")


@scenario(HOUR, needs="kernel-zfs-moves")
def zfs_own_volumes():
    run(script("add-zfs"))
    in_machine(QEMU, script("cluster_moves.py"), "zfs", "own")


@scenario(HOUR, needs="kernel-zfs-moves")
def zfs_later_replicas():
    run(script("add-zfs"))
    in_machine(QEMU, script("cluster_moves.py"), "zfs", "recovery")


@scenario(2 * HOUR, needs="kernel-zfs-moves")
def zfs_exact_copies():
    run(script("add-zfs"))
    in_machine(QEMU, script("cluster_moves.py"), "zfs", "exact", "copies")


@scenario(2 * HOUR, needs="kernel-zfs-moves")
def zfs_exact_replicas():
    run(script("add-zfs"))
    in_machine(QEMU, script("cluster_moves.py"), "zfs", "exact", "replicas")


@scenario(HOUR, needs="kernel-ceph")
def ceph_exact_copies():
    with_rbd_fuse(script("cluster_moves.py"), "ceph", "exact")


@scenario(2 * HOUR, needs="kernel-storage")
def zfs_life_cycle():
    run(script("add-zfs"))
    in_machine(QEMU, script("life-cycle"), "zfs", "size=1GiB")


@scenario(HOUR, needs="kernel-ceph")
def ceph_suite():
    driver_suite(beside_ceph, USER_MODE, "ceph")


@scenario(HOUR, needs="kernel-ceph")
def ceph_life_cycle():
    beside_ceph(USER_MODE, script("life-cycle"), "ceph", "volume.size=200MiB", "ceph.osd.pg_num=8")


@scenario(HOUR, needs="kernel-ceph")
def ceph_clone_limits():
    with_rbd_fuse(script("ceph-clones"), "limits")


@scenario(HOUR, needs="kernel-ceph")
def ceph_xfs():
    beside_ceph(QEMU, script("ceph-clones"), "xfs")


@scenario(HOUR, needs="kernel-ceph")
def ceph_cluster():
    scenarios = os.path.join(ROOT, "tests", "cluster", "storage", "ceph.py")
    with_rbd_fuse("env", "COVEY_TEST_HOST=real", sys.executable, scenarios)


CEPHFS = ("env", "COVEY_TEST_HOST=real", sys.executable, os.path.join(ROOT, "tests", "cluster", "storage", "cephfs.py"))


@scenario(HOUR, needs="kernel-ceph")
def cephfs_cluster():
    run(script("with-ceph"), script("with-cephfs"), *CEPHFS, "cephfs_is_shared_through_faults")


@scenario(HOUR, needs="kernel-ceph")
def cephfs_single_server():
    run(script("with-ceph"), script("with-cephfs"), *CEPHFS, "cephfs_is_shared_on_a_single_server")


@scenario(HOUR, needs="kernel-ceph")
def cephfs_web_ui():
    run(script("with-ceph"), script("with-cephfs"), *CEPHFS, "cephfs_pool_is_created_in_the_browser")


@scenario(HOUR, needs="kernel-ceph")
def cephfs_kernel():
    run(script("run"), "--prepare", machine=USER_MODE)
    run(script("with-ceph"), script("with-cephfs"), script("run"), script("ceph-client"), "env",
        f"PYTHONPATH={ROOT}/tests/lib", *CEPHFS, "cephfs_is_shared", machine=USER_MODE)


@scenario(2 * HOUR, needs="kernel-ceph")
def ceph_data_walk():
    """A seed that is a multiple of 10 has a machine, and a quarter of the steps."""
    for seed, steps in ((1, 40), (10, 60)):
        run(os.path.join(ROOT, "tests", "soak", "walk"), "--ceph", f"--seed={seed}", f"--steps={steps}")


@scenario(HOUR, needs="kernel-ceph")
def ceph_fencing():
    run(script("run"), "--prepare", machine=USER_MODE)
    run(script("with-ceph"), script("with-rbd-fuse"), script("ceph-fencing"), machine=USER_MODE)


@scenario(HOUR, needs="kernel-ceph")
def ceph_live_move():
    scenarios = os.path.join(ROOT, "tests", "cluster", "machines", "moving_live.py")
    with_rbd_fuse("env", "COVEY_TEST_HOST=real", sys.executable, scenarios, "machine_moves_live_on_ceph")


def machines_beside_ceph(file, name):
    scenarios = os.path.join(ROOT, "tests", "cluster", "machines", file)
    with_rbd_fuse("env", "COVEY_TEST_HOST=real", sys.executable, scenarios, name)


@scenario(HOUR, needs="kernel-ceph")
def ceph_raw_disks():
    machines_beside_ceph("ceph_disks.py", "machine_disks_on_ceph")


@scenario(HOUR, needs="kernel-ceph")
def ceph_raw_backups():
    machines_beside_ceph("ceph_disks.py", "disk_backups_read_the_changes_on_ceph")


@scenario(HOUR, needs="kernel-ceph")
def ceph_raw_guests():
    machines_beside_ceph("ceph_guests.py", "machine_runs_on_ceph")


@scenario(HOUR, needs="kernel-ceph")
def ceph_raw_without_librbd():
    machines_beside_ceph("ceph_guests.py", "machine_on_ceph_without_librbd")


@scenario(HOUR, needs="kernel-ceph")
def ceph_raw_fencing():
    machines_beside_ceph("ceph_guests.py", "machine_on_ceph_is_fenced")


@scenario(HOUR, needs="kernel-ceph")
def ceph_raw_kernel():
    beside_ceph(USER_MODE, script("ceph-raw-kernel"))


@scenario(2 * HOUR)
def stock_debian():
    run(script("stock-debian"))


@scenario(2 * HOUR)
def power_loss_restart():
    run(script("restart"))


@scenario(1200, cost="slow")
def ci_power_loss():
    steps = ("push a new file", "create a snapshot", "create a backup")
    in_machine(USER_MODE, script("power_loss.py"), "dir", *(f"--after={step}" for step in steps))


@scenario(HOUR)
def power_loss_dir():
    in_machine(USER_MODE, script("power_loss.py"), "dir", "--clients=3", "--random=20")


@scenario(HOUR)
def power_loss_lvm():
    pool = ("lvm", "size=2GiB", "volume.size=64MiB")
    in_machine(USER_MODE, script("power_loss.py"), *pool, "--clients=2", "--random=10")


@scenario(2 * HOUR, needs="kernel-storage")
def power_loss_xfs():
    in_machine(QEMU, script("power_loss.py"), "dir", "dir.filesystem=xfs", "size=600MiB", "--random=5")


@scenario(HOUR, needs="kernel-storage")
def xfs_quotas():
    in_machine(QEMU, script("xfs-quotas"))


@scenario(HOUR)
def vlans():
    in_machine(USER_MODE, script("devices"), "vlans")


@scenario(HOUR)
def external_vlan():
    """The user-mode kernel refuses the nftables rules of a managed bridge."""
    in_machine(QEMU, script("devices"), "external_vlan")


@scenario(HOUR)
def tpm():
    in_machine(QEMU, script("devices"), "tpm")


@scenario(1200, cost="slow")
def ci_machine_confinement():
    in_machine(USER_MODE, script("machines"), "emulated")


@scenario(2 * HOUR)
def machine_kvm():
    with new_image("make-vm-image") as image:
        in_machine(QEMU, script("machines"), "kvm", image)


def from_debian13(part):
    return run(os.path.join(ROOT, "tests", "lib", "get-debian13"), part).splitlines()[-1]


def under_kvm(kernel, qemus, *steps):
    """Runs steps of the script `kvm`. The numbers are the Debian releases of the kernel, and of each member's QEMU.
    All calls of one scenario share a disk."""
    image = run(os.path.join(ROOT, "deploy", "make-vm-image"), "--directory").splitlines()[-1]
    disk = os.path.join(harness.CURRENT.dir, "disk")
    with open(disk, "ab") as file:
        file.truncate(4 << 30)
    run("env", "COVEY_VM_NESTS=1", f"COVEY_VM_DISK={disk}", f"COVEY_VM_SHARE={os.path.dirname(image)}",
        f"COVEY_VM_KERNEL={from_debian13('kernel') if kernel == 13 else ''}", script("run"), script("kvm"), image,
        *(from_debian13("qemu") if release == 13 else "/" for release in qemus), *steps)


@scenario(HOUR, needs="kernel-kvm")
def kvm_on_debian12():
    under_kvm(12, (12, 12), "boot", "hot_plug", "save", "continue", "move")


@scenario(HOUR, needs="kernel-kvm")
def kvm_on_debian13():
    under_kvm(13, (13, 13), "plain", "boot", "hot_plug", "save", "continue", "move")


@scenario(2 * HOUR, needs="kernel-kvm")
def kvm_between_debian13_and_12():
    """The guest boots on the newer host, whose kernel offers its network card more."""
    under_kvm(13, (13, 12), "boot", "hot_plug", "move", "save")
    under_kvm(12, (13, 12), "continue", "move")


@scenario(HOUR, needs="kernel-kvm")
def kvm_with_uefi():
    under_kvm(12, (12, 12), "uefi")


@scenario(HOUR, needs="kernel-lvm-nfs")
def lvm_machine():
    with new_image("make-vm-image") as image:
        in_machine(USER_MODE, script("machine_pools.py"), "lvm", image)


@scenario(2 * HOUR, needs="kernel-storage")
def zfs_machine():
    run(script("add-zfs"))
    in_machine(QEMU, script("machine_pools.py"), "zfs")


@scenario(HOUR)
def zfs_disk_backups():
    use_restic()
    run(script("add-zfs"))
    run("env", f"COVEY_VM_SHARE={os.path.dirname(RESTIC)}", script("run"), script("machine_pools.py"), "zfs-backups")


@scenario(HOUR, needs="kernel-ceph")
def ceph_machine():
    with new_image("make-vm-image") as image:
        with_rbd_fuse(script("machine_pools.py"), "ceph", image)


@scenario(HOUR)
def machine_from_lxd():
    with new_image("make-vm-image") as image:
        in_machine(USER_MODE, script("machine_from_lxd.py"), image)


@scenario(HOUR)
def passthrough():
    os.environ["COVEY_VM_HARDWARE"] = (
        "-machine q35,kernel-irqchip=split -device intel-iommu,intremap=on -device edu,addr=10 "
        "-device bochs-display,addr=11 -device qemu-xhci -device usb-kbd")
    in_machine(QEMU, script("passthrough"))


@scenario(HOUR)
def nesting():
    in_machine(USER_MODE, script("systems"), "nesting")


@scenario(1200)
def application_like_runc():
    in_machine(USER_MODE, "env", "COVEY_TEST_HOST=real", f"PYTHONPATH={ROOT}/tests/lib", sys.executable, "-B",
               os.path.join(ROOT, "tests", "compat", "like_runc.py"))


@scenario(HOUR)
def current_runc():
    """deploy/deps installs runc from conda-forge, because Debian's is older than its use of detached mounts."""
    cache = os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey")
    if not os.path.exists(f"{cache}/runc"):
        raise harness.Skip("deploy/deps has not installed a current runc")
    with tempfile.TemporaryDirectory(dir=BUILD) as visible:
        os.chmod(visible, 0o755)
        for path in "bin/runc", "lib/libseccomp.so.2":
            os.mkdir(f"{visible}/{os.path.dirname(path)}")
            shutil.copy(f"{cache}/runc/{path}", f"{visible}/{path}")
        in_machine(USER_MODE, script("nested-runc"), f"{visible}/bin/runc", f"{cache}/runc/lib")


@scenario(HOUR)
def debian_container():
    with new_image("make-debian-image") as image:
        in_machine(USER_MODE, script("systems"), image)


@scenario(HOUR)
def overlay_encryption():
    # On a busy host, the checks of `cluster form` would time out in an emulated machine.
    run("env", "COVEY_VM_SLOW_CLOCK=4", script("run"), script("overlay-encryption"))


@scenario(HOUR)
def lan_vlans():
    """The user-mode kernel lacks the nftables family that answers probes."""
    run("env", "COVEY_VM_SLOW_CLOCK=4", script("run"), script("lan-vlans"))


@scenario(HOUR)
def ovn_kernel():
    in_machine(QEMU, script("ovn-kernel"))


if __name__ == "__main__":
    main()
