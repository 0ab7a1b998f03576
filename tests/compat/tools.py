"""Tools that people use with containers: Packer, Podman inside a container, and autopkgtest."""
import contextlib
import os
import pathlib
import platform
import re
import shutil
import subprocess

import harness
from harness import ROOT, Cluster, Skip, main, needs_covey, test, wait_until
from oci_images import MTIME, base_layer

SECONDS = 60
LXC_SNIPPETS = "/usr/share/lxc/config/common.conf.d"
CGROUPS = "raw.lxc=lxc.mount.auto=cgroup:rw:force"  # BusyBox's init does not mount them, as systemd would
PACKAGE = {
    "debian/changelog": "t (1) unstable; urgency=low\n\n  * Test.\n\n"
                        " -- T <t@example.org>  Mon, 01 Jan 2024 00:00:00 +0000\n",
    "debian/control": "Source: t\n\nPackage: t\nArchitecture: all\n",
    # The reboot script needs the test's shell as its parent, and bash replaces itself with its last command.
    "debian/tests/control": 'Test-Command: [ "$AUTOPKGTEST_REBOOT_MARK" ] || /tmp/autopkgtest-reboot again; true\n'
                            "Depends: dpkg-dev\nRestrictions: needs-root, needs-reboot\n",
}


def manual_block(page, heading):
    """The first block of code below the heading."""
    section = pathlib.Path(ROOT, "docs/guide", page).read_text(encoding="utf-8").split(f"\n## {heading}\n")[1]
    return re.search(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)[1]


def write_files(name, files):
    root = pathlib.Path(harness.CURRENT.dir, name)
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return root


@test(300, cost="long", needs="packages")
def tool_packer():
    if not shutil.which("packer"):
        raise Skip("only Debian 12 has Packer")
    cluster = Cluster(1)
    cluster.import_image("debian")
    work = write_files("packer", {"web.json": manual_block("clients.md", "Packer"), "motd": "Welcome\n"})
    cluster[1].run(["env", "--chdir", str(work), "packer", "build", "web.json"], stdin="", seconds=240,
                   env={"CHECKPOINT_DISABLE": "1", "HOME": str(work), "LXD_CONF": str(work / "lxc")})
    assert cluster[1].rest.get("/1.0/instances") == []
    cluster[1].lxc("launch", "web-image", "c1")
    assert cluster[1].lxc("exec", "c1", "--", "cat", "/etc/motd", "/etc/role").stdout == "Welcome\nweb\n"


@test(300, cost="long", needs="packages")
def tool_podman():
    """A file that a layer has deleted is a whiteout on the container's disk, which a backup must keep."""
    needs_covey("it uses covey's client")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]

    def podman(name, line):
        return member.covey("exec", name, "--", "podman", "--cgroup-manager=cgroupfs", "--events-backend=none",
                            "--storage-driver=overlay", "--runtime=runc", *line.split(), stdin="", seconds=120).stdout
    shared = write_files("shared", {"policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}'})
    (shared / "base.tar").write_bytes(base_layer())
    member.covey("storage", "create", "local", "btrfs", "size=1GiB")
    paths = {"/usr": "/usr", "/lib": "/lib", "/lib64": "/lib64", "/etc/containers": shared}
    member.covey("launch", "busybox", "c1", "-s", "local", "-c", "security.nesting=true", "-c", CGROUPS, *(
        f"--device=host{number},type=disk,source={os.path.realpath(source)},path={path},readonly=true"
        for number, (path, source) in enumerate(paths.items()) if os.path.exists(source)))
    member.covey("config", "device", "add", "c1", "shm", "disk", "source=tmpfs:", "path=/dev/shm")
    member.covey("exec", "c1", "--", "mkdir", "-p", "/var/tmp")
    run = "run --pull=never --network=none"
    podman("c1", "import /etc/containers/base.tar base")
    podman("c1", f"{run} --name first base rm -r /etc/group /www")
    podman("c1", "commit first slim")
    assert podman("c1", "info --format {{.Store.GraphStatus}}").count("Native Overlay Diff:true") == 1

    backup = os.path.join(harness.CURRENT.dir, "backup.tar.gz")
    member.covey("stop", "c1", "--force")
    member.covey("export", "c1", backup)
    member.covey("delete", "c1")
    member.covey("import", backup, "c2")
    member.covey("start", "c2")
    for image, present in ("base", True), ("slim", False):
        listed = podman("c2", f"{run} --rm {image} ls / /etc").split()
        assert "passwd" in listed and ("group" in listed, "www" in listed) == (present, present), (image, listed)


@contextlib.contextmanager
def running_lxcfs():
    """As after a default installation. The test host hides the configuration of an lxcfs that is not running."""
    control = pathlib.Path(ROOT, "deploy/debian/control").read_text(encoding="utf-8")
    assert re.search(r"^Recommends:.*\blxcfs\b", control, re.MULTILINE)
    if os.path.exists("/var/lib/lxcfs/proc"):
        yield
        return
    subprocess.run(["umount", LXC_SNIPPETS], check=os.path.ismount(LXC_SNIPPETS))
    with subprocess.Popen(["lxcfs", "--pidfile", f"{harness.CURRENT.dir}/lxcfs.pid", "/var/lib/lxcfs"],
                          stderr=subprocess.DEVNULL, env=os.environ | {"COVEY_TEST_ID": harness.CURRENT.id}) as lxcfs:
        try:
            wait_until(lambda: os.path.exists("/var/lib/lxcfs/proc"), SECONDS, "lxcfs")
            yield
        finally:
            lxcfs.terminate()


@test(1200, real_network=True, cost="long", needs="packages")
def tool_autopkgtest():
    """The tool recognizes a reboot by a falling /proc/uptime. It fails on lxc's notice about a missing NIC, so
    the test bed gets one that leads nowhere."""
    image = write_files("image", {"metadata.yaml": f"architecture: {platform.machine()}\ncreation_date: {MTIME}\n"})
    subprocess.run([os.path.join(ROOT, "deploy/make-debian-image"), "--bare", "bookworm", image / "rootfs",
                    "--include=systemd-sysv,dpkg-dev", "--dpkgopt=force-unsafe-io"], check=True, timeout=900)
    (image / "rootfs/etc/apt/sources.list").write_text("")
    subprocess.run(["tar", "-C", image, "-cf", f"{image}.tar", "metadata.yaml", "rootfs"], check=True)
    with running_lxcfs():
        member = Cluster(1)[1]
        member.lxc("image", "import", f"{image}.tar", "--alias", "debian")
        member.lxc("profile", "device", "add", "default", "eth0", "nic", "nictype=p2p")
        result = member.run(["autopkgtest", "--no-built-binaries", str(write_files("package", PACKAGE)), "--", "lxd",
                             "debian"], stdin="", seconds=600, env={"LXD_CONF": f"{harness.CURRENT.dir}/lxc"})
        assert "requested reboot with marker again" in result.stderr and " PASS" in result.stderr, result
        wait_until(lambda: member.rest.get("/1.0/instances") == [], SECONDS, "the deletion of the test bed")


main()
