"""Disks, shared directories and the TPM of virtual machines, as their guests see them."""
import contextlib
import glob
import os
import signal
import socket

import boot_media
import harness
import machines
from harness import Cluster, main, test, wait_until

MIB = 1 << 20
SECONDS = 90
PCI_DEVICES_MAX = 20
SPARE_PORTS = 6
# Prints the name of the drive with the serial $1. In the world `names`, a suffix follows.
FIND_DRIVE = ('drive() { for d in /sys/block/*; do cat $d/serial $d/device/serial $d/device/vpd_pg80 2>/dev/null | '
              'tr -cd "a-z0-9_-" | grep -Eq "$1(--q.*)?\\$" && echo ${d##*/}; done; :; }; ')


class Guest:
    def __init__(self, member, name):
        self.member, self.name = member, name

    def run(self, script, **options):
        return machines.shell(self.member, self.name, FIND_DRIVE + script, **options)

    def device(self, verb, *arguments, **options):
        return self.member.covey("config", "device", verb, self.name, *arguments, **options)

    def refuses(self, text, verb, *arguments):
        before = self.member.rest.get(f"/1.0/instances/{self.name}")["devices"]
        result = self.device(verb, *arguments, check=False)
        assert result.returncode and text in result.stderr, (arguments, result.stderr)
        assert self.member.rest.get(f"/1.0/instances/{self.name}")["devices"] == before

    def drive(self, device):
        return wait_until(lambda: self.run(f"drive lxd_{device}"), SECONDS, f"the drive {device}")

    def on_cd(self, file, script):
        """Waits until a CD has this file, and the script prints something there. The kernel shows no serials of CDs."""
        return wait_until(lambda: self.run(f"for cd in /dev/sr*; do mount -t iso9660 -o ro $cd /cd || continue; "
                                           f"(cd /cd; test -e {file} && {{ {script}; }}); umount /cd; done; :"),
                          SECONDS, f"a CD with {file}")

    def wait_for_size(self, device, size):
        drive = self.drive(device)
        wait_until(lambda: int(self.run(f"cat /sys/block/{drive}/size")) * 512 == size, SECONDS, f"{size} bytes")

    def wait_until_gone(self, device):
        wait_until(lambda: not self.run(f"drive lxd_{device}"), SECONDS, f"the removal of {device}")

    def open_files(self):
        pid = self.member.rest.get(f"/1.0/instances/{self.name}/state")["pid"]
        return read_links(f"/proc/{pid}/fd/*").values()


def read_links(pattern):
    targets = {}
    for link in glob.glob(pattern):
        with contextlib.suppress(OSError):
            targets[link] = os.readlink(link)
    return targets


def host_file(name, data, size=None):
    path = os.path.join(harness.CURRENT.dir, name)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "wb") as file:
        file.write(data)
        file.truncate(size or len(data))
    return path


def import_cd(member, name, path):
    member.covey("storage", "volume", "import", "default", path, name, "--type=iso")


def read(path, count=-1):
    with open(path, "rb") as file:
        return file.read(count)


def servers(member):
    """The virtiofsd and swtpm processes of a member, by the log files that they write."""
    found = {}
    for link, log in read_links("/proc/[0-9]*/fd/2").items():
        if log.startswith(member.dir + "/") and os.path.basename(log).startswith(("share-", "config-", "swtpm-")):
            found[int(link.split("/")[2])] = log
    return found


def check_drives_of_start(guest):
    guest.wait_for_size("data", 8 * MIB)
    guest.run(f"echo on-volume | dd of=/dev/{guest.drive('data')} conv=fsync")
    guest.run("modprobe -a sr_mod isofs; mkdir /cd")
    assert guest.on_cd("readme", "cat readme") == "on the CD"
    files = guest.on_cd("user-data", "cat user-data meta-data; echo label=$(dd if=$cd bs=8 skip=4101 count=1)")
    assert all(text in files.lower() for text in ("runcmd: [true]", 'local-hostname: "v1"', "label=cidata")), files
    guest.device("add", "agent", "disk", "source=agent:config")
    guest.on_cd("incus-agent", "test -x incus-agent && cmp incus-agent /run/lxd_agent/lxd-agent && echo same")


def check_added_drives(guest):
    guest.run("modprobe virtio_blk")
    for bus in ("virtio-scsi", "virtio-blk", "nvme"):
        path = host_file(f"{bus}.raw", b"from-host", MIB)
        guest.device("add", "extra", "disk", f"source={path}", f"io.bus={bus}")
        drive = guest.drive("extra")
        assert guest.run(f"head -c9 /dev/{drive}; echo from-guest | dd of=/dev/{drive} conv=fsync") == "from-host"
        assert read(path, 10) == b"from-guest"
        guest.device("set", "extra", "limits.max=1000iops")
        assert path in guest.open_files()
        guest.device("remove", "extra")
        guest.wait_until_gone("extra")
        assert path not in guest.open_files()
    guest.device("add", "extra", "disk", f"source={path}", "readonly=true")
    assert guest.run(f"cat /sys/block/{guest.drive('extra')}/ro") == "1"
    guest.device("remove", "extra")
    guest.refuses("Missing source path", "add", "absent", "disk", "source=/no/such/disk")
    guest.refuses("must be the absolute path of a file", "add", "odd", "disk", "source=/dev/null")
    guest.refuses("the same block volume", "add", "twice", "disk", "pool=default", "source=data")


def check_growth(guest):
    guest.member.covey("storage", "volume", "set", "default", "data", "size=24MiB")
    guest.wait_for_size("data", 24 * MIB)
    guest.device("override", "root", "size=11GiB")
    guest.wait_for_size("root", 11 << 30)
    guest.refuses("smaller", "set", "root", "size=1GiB")


def check_shares(guest, directory):
    assert guest.run("cat /srv/host/file; touch /srv/host/reply || echo ' refused'") == "shared refused"
    os.chmod(directory, 0o777)
    guest.run("echo back >/srv/host/reply")
    assert read(f"{directory}/reply") == b"back\n" and os.stat(f"{directory}/reply").st_uid > 65535
    guest.device("add", "trusted", "disk", f"source={directory}", "path=/srv/trusted", "shift=true")
    assert guest.run("touch /srv/trusted/own; mknod /srv/trusted/null c 1 3 || echo refused") == "refused"
    assert os.stat(f"{directory}/own").st_uid == 0
    with_trusted = servers(guest.member)
    guest.device("remove", "trusted")
    wait_until(lambda: len(servers(guest.member)) < len(with_trusted), SECONDS, "the end of virtiofsd")
    guest.device("add", "view", "disk", f"source={directory}", "path=/srv/view", "readonly=true")
    assert guest.run("cat /srv/view/reply; mount -o remount,rw /srv/view; touch /srv/view/new || echo refused") == \
        "back\nrefused"
    before = servers(guest.member)
    guest.device("remove", "view")
    assert guest.run("ls /srv/view") == ""
    wait_until(lambda: set(servers(guest.member).values()) < set(before.values()), SECONDS, "the end of virtiofsd")

    # A container and a machine see the same owners in a volume.
    member = guest.member
    member.covey("storage", "volume", "create", "default", "files")
    member.covey("launch", "busybox", "c1")
    member.covey("config", "device", "add", "c1", "files", "disk", "pool=default", "source=files", "path=/mnt")
    machines.shell(member, "c1", "echo container >/mnt/one; chown 1000:1001 /mnt/one")
    guest.device("add", "files", "disk", "pool=default", "source=files", "path=/srv/files")
    assert guest.run("stat -c %u:%g /srv/files/one; echo machine >/srv/files/two") == "1000:1001"
    assert machines.shell(member, "c1", "stat -c %u:%g /mnt/two; cat /mnt/two") == "0:0\nmachine"
    member.covey("delete", "--force", "c1")
    guest.refuses("path", "add", "nowhere", "disk", f"source={directory}")


def check_daemon_crash(guest):
    guest.member.kill()
    guest.member.start()
    assert guest.run("cat /srv/host/file /srv/files/two") == "sharedmachine"
    guest.device("remove", "data")
    guest.wait_until_gone("data")
    guest.device("add", "again", "disk", "pool=default", "source=data")
    assert guest.run(f"head -c9 /dev/{guest.drive('again')}") == "on-volume"


def check_lost_share(guest):
    for pid, log in servers(guest.member).items():
        if "share-" in log:
            os.kill(pid, signal.SIGKILL)
    report = "Device host is lost: its process has exited"
    wait_until(lambda: report in guest.member.admin("doctor", check=False).stdout, SECONDS, report, every=1)


@test(600, cost="costly")
def machine_drives_and_shares():
    cluster = Cluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    cluster.import_image()
    directory = os.path.dirname(host_file("shared/file", b"shared"))
    member.covey("storage", "volume", "create", "default", "data", "--type=block", "size=8MiB")
    import_cd(member, "tools", boot_media.data_cd({"readme": "on the CD"}))
    machines.init(member, "v1", config={"cloud-init.user-data": "#cloud-config\nruncmd: [true]\n"})
    guest = Guest(member, "v1")
    guest.device("add", "data", "disk", "pool=default", "source=data")
    guest.device("add", "tools", "disk", "pool=default", "source=tools")
    guest.device("add", "seed", "disk", "source=cloud-init:config")
    guest.device("add", "host", "disk", f"source={directory}", "path=/srv/host")
    guest.device("add", "chip", "tpm")
    guest.refuses('needs the option "path"', "add", "nowhere", "disk", f"source={directory}")
    guest.refuses("must be the absolute path of a file", "add", "odd", "disk", "source=/dev/null")
    member.covey("start", "v1")
    machines.wait_for_agent(member, "v1")

    assert guest.run("cat /sys/class/tpm/tpm0/tpm_version_major") == "2"
    guest.refuses("only while the virtual machine is stopped", "remove", "chip")
    check_drives_of_start(guest)
    check_added_drives(guest)
    check_growth(guest)
    check_shares(guest, directory)
    check_daemon_crash(guest)

    # A block volume has one running user, and an ISO has many.
    boot_media.init_empty(member, "v2")
    other = Guest(member, "v2")
    other.device("add", "tools", "disk", "pool=default", "source=tools")
    other.device("add", "data", "disk", "pool=default", "source=data")
    assert 'in use by instance "v1"' in member.covey("start", "v2", check=False).stderr

    check_lost_share(guest)
    member.covey("stop", "--force", "v1")
    wait_until(lambda: not servers(member), SECONDS, "the end of virtiofsd and swtpm")
    assert glob.glob(f"{member.dir}/storage-pools/default/*/*/rootfs/tpm.chip*/tpm2-00.permall")


def expect_boot(member, name, medium):
    member.covey("start", name)
    machines.wait_for_console(member, name, f"booted from {medium};", seconds=SECONDS)
    member.covey("stop", "--force", name)


@test(300, cost="costly")
def machine_boot_order():
    cluster = Cluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    guest = Guest(member, "v1")
    boot_media.init_empty(member, "v1")
    disk = host_file("disk.raw", boot_media.echo_program("booted from the disk;"), MIB)
    import_cd(member, "cd", boot_media.echo_cd("booted from the CD;"))
    guest.device("add", "cd", "disk", "pool=default", "source=cd")
    guest.device("add", "disk", "disk", f"source={disk}", "boot.priority=1")
    expect_boot(member, "v1", "the disk")
    guest.device("set", "cd", "boot.priority=2")
    expect_boot(member, "v1", "the CD")


@test(300, cost="costly")
def machine_disk_restrictions():
    """A tenant's drives and shares stay within the paths that its project allows."""
    cluster = Cluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    outside = host_file("outside/disk.raw", b"", MIB)
    allowed = os.path.dirname(host_file("allowed/disk.raw", b"", MIB))
    os.symlink(outside, f"{allowed}/file-link")
    os.symlink(os.path.dirname(outside), f"{allowed}/directory-link")
    member.covey("project", "create", "team", "-c", "features.images=false", "-c", "restricted=true",
                 "-c", "restricted.devices.disk=allow", "-c", f"restricted.devices.disk.paths={allowed}")
    boot_media.init_empty(member, "v1", "--project", "team", "--storage", "default")

    def covey(*arguments):
        return member.covey(*arguments, "--project", "team", check=False)
    assert covey("config", "device", "add", "v1", "good", "disk", f"source={allowed}/disk.raw").returncode == 0
    assert covey("start", "v1").returncode == 0
    for options in ([f"source={outside}"], [f"source={allowed}/file-link"],
                    [f"source={allowed}/directory-link", "path=/mnt"]):
        result = covey("config", "device", "add", "v1", "bad", "disk", *options)
        assert result.returncode and "not allowed" in result.stderr, (options, result.stderr)


@test(400, cost="long", needs="machine")
def machine_device_limits():
    """Many devices with long names, and a guest that has no driver and so releases nothing."""
    cluster = Cluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    boot_media.init_empty(member, "v1")
    guest = Guest(member, "v1")
    nic = {"type": "nic", "nictype": "p2p"}
    guest.device("add", "block", "disk", f"source={host_file('block', b'', MIB)}", "io.bus=virtio-blk")
    member.covey("start", "v1")
    member.rest.patch("/1.0/instances/v1", {"devices": {f"nic{number}": nic for number in range(SPARE_PORTS)}})
    guest.refuses("no free PCI port; restart it", "add", "more", "nic", "nictype=p2p")
    member.covey("stop", "--force", "v1")
    guest.device("remove", "block")
    devices = {f"nic{number}": nic for number in range(PCI_DEVICES_MAX - 1)}
    for number in range(40):
        devices[f"{'long-name-' * 5}{number}"] = {"type": "disk", "source": host_file(f"a, b/{number}", b"", MIB)}
    devices["cd"] = {"type": "disk", "source": boot_media.echo_cd("ready"), "boot.priority": "1"}
    member.rest.patch("/1.0/instances/v1", {"devices": devices})
    member.covey("start", "v1")
    machines.wait_for_console(member, "v1", "ready")
    guest.device("add", "last", "nic", "nictype=p2p")
    guest.refuses(f"at most {PCI_DEVICES_MAX} PCI devices", "add", "more", "nic", "nictype=p2p")
    guest.refuses("did not release", "remove", "last")
    guest.refuses("has no PCI device", "add", "card", "pci", "address=0000:fe:1f.7")
    guest.refuses("Required USB device not found", "add", "key", "usb", "vendorid=fffe", "required=true")
    guest.device("remove", f"{'long-name-' * 5}7")
    taps = [value for key, value in member.rest.get("/1.0/instances/v1")["config"].items() if key.endswith("host_name")]
    assert len(taps) == PCI_DEVICES_MAX and all(socket.if_nametoindex(tap) for tap in taps)
    member.covey("stop", "--force", "v1")
    wait_until(lambda: not {name for _, name in socket.if_nameindex()} & set(taps), SECONDS, "the removal of the taps")


@test(900, cost="long", needs="machine")
def machine_installed_from_iso():
    """The steps of the manual, with Secure Boot."""
    cluster = Cluster(1)
    member = cluster[1]
    machines.allow_emulation(member)
    member.lxc("init", "v1", "--empty", "--vm", "-c", "limits.memory=384MiB")
    import_cd(member, "installer", boot_media.installer_cd())
    member.lxc("config", "device", "add", "v1", "cd", "disk", "pool=default", "source=installer", "boot.priority=10")
    member.lxc("start", "v1")
    machines.wait_for_console(member, "v1", "the installation is complete")
    wait_until(lambda: member.rest.get("/1.0/instances/v1")["status"] == "Stopped", SECONDS, "the power-off")
    member.lxc("config", "device", "remove", "v1", "cd")
    member.lxc("start", "v1")
    machines.wait_for_agent(member, "v1")
    assert machines.shell(member, "v1", "cat /sys/block/sda/size") == str((10 << 30) // 512)


main()
