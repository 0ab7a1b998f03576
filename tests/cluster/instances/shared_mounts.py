"""Helpers on a host whose mounts are shared, as under systemd: they add no mounts to the host and keep none busy."""
import json
import os
import subprocess

import harness
from harness import PASSWORD, Cluster, main, needs_covey, program, test, wait_until


def mounts_below(directory):
    with open("/proc/self/mountinfo", encoding="utf-8") as file:
        return sorted(line.split()[4] for line in file if line.split()[4].startswith(directory))


def copies_leave_no_mounts(member):
    member.lxc("remote", "add", "self", member.core_address, "--accept-certificate", "--password", PASSWORD)
    member.lxc("init", "busybox", "c1")
    before = mounts_below(member.dir)
    member.lxc("copy", "c1", "self:c2")
    member.lxc("copy", "c1", "self:c2", "--refresh")
    assert mounts_below(member.dir) == before, mounts_below(member.dir)


def guest_directory_is_private(member):
    member.lxc("launch", "busybox", "guest", "-c", "security.devlxd=false")
    before = mounts_below(member.dir)
    member.lxc("config", "set", "guest", "security.devlxd=true")
    member.lxc("exec", "guest", "--", "mount", "-t", "tmpfs", "none", "/dev/lxd")
    assert mounts_below(member.dir) == before, mounts_below(member.dir)
    member.lxc("delete", "-f", "guest")


def is_unused(device):
    os.close(os.open(device, os.O_RDONLY | os.O_EXCL))
    return True


def rsync_keeps_no_other_disk_busy():
    disk, other, volume, to_rsync, from_rsync = (
        os.path.join(harness.CURRENT.dir, name) for name in ("disk", "other", "volume", "to-rsync", "from-rsync"))
    os.mkdir(other)
    os.mkdir(volume)
    os.mkfifo(to_rsync)
    os.mkfifo(from_rsync)
    subprocess.run(["mkfs.ext4", "-q", disk, "4M"], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", disk, other], check=True)
    device = subprocess.check_output(["findmnt", "-no", "SOURCE", other], text=True).strip()
    with open(device, "rb"), subprocess.Popen([program("covey-instance"), "rsync"], stdin=subprocess.PIPE,
                                              stdout=subprocess.DEVNULL, text=True) as helper:
        helper.stdin.write(json.dumps({"volume": volume, "receives": True, "from": to_rsync, "to": from_rsync}))
        helper.stdin.close()
        with open(to_rsync, "wb"), open(from_rsync, "rb", buffering=0) as greeting:
            assert greeting.read(4), "rsync did not start"
            subprocess.run(["umount", other], check=True)
            wait_until(lambda: is_unused(device), 20, "the unmounted disk to be released while rsync runs")


@test(180)
def shared_mounts():
    needs_covey("it starts a helper by itself")
    cluster = Cluster(1)
    cluster.import_image()
    copies_leave_no_mounts(cluster[1])
    guest_directory_is_private(cluster[1])
    rsync_keeps_no_other_disk_busy()


main()
