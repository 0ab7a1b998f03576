"""An ordinary Debian image, as public image servers publish them: split and unified, with templates, on one server."""
import os
import subprocess

import harness
from harness import ROOT, main, refused, test, wait_until
from host_cluster import HostCluster

NETWORK = ("ipv4.address=10.9.0.1/24", "ipv4.nat=false", "ipv6.address=none")
USER_DATA = """#cloud-config
write_files:
- path: /root/written
  content: by cloud-init
"""


def image_files(folder):
    """Paths of the unified image, and of both files of the split one."""
    unified, meta, rootfs = (os.path.join(folder, name) for name in ("unified.tar.gz", "meta.tar.xz", "root.squashfs"))
    make = os.path.join(ROOT, "deploy", "make-debian-image")
    subprocess.run([make, unified], check=True, timeout=900)
    subprocess.run([make, "--split", meta, rootfs], check=True, timeout=900)
    return unified, meta, rootfs


class Guest:
    """A container with a full operating system, checked as a user would."""

    def __init__(self, member, image, name, *options):
        self.member, self.name = member, name
        member.lxc("launch", image, name, *options)

    def inside(self, *command, check=True):
        return self.member.lxc("exec", self.name, "--", *command, check=check).stdout

    def wait_running(self):
        """systemd has started all that it should, and nothing failed."""
        def state():
            return self.inside("systemctl", "is-system-running", check=False).strip() in ("running", "degraded")
        wait_until(state, 240, f"systemd in {self.name} is up")
        failed = self.inside("systemctl", "list-units", "--failed", "--plain", "--no-legend")
        if failed:
            failed += self.inside("journalctl", "-b", "-u", failed.split()[0], "--no-pager")
        assert self.inside("systemctl", "is-system-running", check=False) == "running\n", failed

    def knows_its_name(self):
        """The image's templates wrote /etc/hostname, /etc/hosts and cloud-init's seed, owned by the container's
        root."""
        assert self.inside("cat", "/etc/hostname", "/proc/sys/kernel/hostname") == f"{self.name}\n" * 2
        assert f"127.0.1.1 {self.name}\n" in self.inside("cat", "/etc/hosts")
        owners = self.inside("stat", "-c", "%u:%g %a", "/etc/hosts", "/var/lib/cloud/seed/nocloud-net")
        assert owners == "0:0 644\n0:0 755\n", owners
        assert "volatile.apply_template" not in self.member.rest.get(f"/1.0/instances/{self.name}")["config"]

    def columns(self, columns):
        return self.member.lxc("list", self.name, "--format", "csv", "--columns", columns).stdout.strip()

    def init(self):
        return self.member.rest.get(f"/1.0/instances/{self.name}/state")["pid"]


def templates_are_changed(member, name):
    """Edits the templates with the stock client while the instance is stopped. A rename applies those with that
    trigger."""
    assert "hostname.tpl" in member.lxc("config", "template", "list", name).stdout
    member.lxc("config", "template", "create", name, "note.tpl")
    member.lxc("config", "template", "edit", name, "note.tpl", stdin="{{ trigger }} {{ container.name }}")
    assert member.lxc("config", "template", "show", name, "note.tpl").stdout == "{{ trigger }} {{ container.name }}"
    metadata = member.lxc("config", "metadata", "show", name).stdout
    assert "template: hostname.tpl" in metadata and "os: debian" in metadata, metadata
    rule = "templates:\n  /etc/note:\n    when: [rename]\n    template: note.tpl\n"
    member.lxc("config", "metadata", "edit", name, stdin=metadata.replace("templates:\n", rule))
    url = f"/1.0/instances/{name}/metadata"
    member.rest.patch(url, {"properties": {"note": "x"}})
    metadata = member.rest.get(url)
    assert metadata["properties"]["note"] == "x" and metadata["properties"]["os"] == "debian", metadata
    templates = metadata["templates"]
    assert templates["/etc/note"]["when"] == ["rename"] and "/etc/hostname" in templates, templates
    refused(400, 'template "/a" names no template file', member.rest.patch, url, {"templates": {"/a": {}}})
    refused(404, 'Template "none" not found', member.rest.get, url + "/templates?path=none")
    refused(400, "Invalid template filename", member.rest.delete, url + "/templates?path=..%2Fmetadata.yaml")
    refused(400, "missing path argument", member.rest.delete, url + "/templates")
    member.lxc("rename", name, "renamed")
    member.lxc("start", "renamed")
    assert member.lxc("exec", "renamed", "--", "cat", "/etc/note").stdout == "rename renamed"
    member.lxc("config", "template", "delete", "renamed", "note.tpl")
    assert "note.tpl" not in member.rest.get("/1.0/instances/renamed/metadata/templates")


@test(1200, real_network=True, cost="long", needs="packages")
def debian_both_forms():
    # Use tmpfs, because some disks take half a minute to remove two root file systems.
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=0711,size=3g", "tmpfs", harness.CURRENT.dir], check=True)
    member = HostCluster(1)[1]
    unified, meta, rootfs = image_files(member.test.dir)
    member.lxc("network", "create", "br0", *NETWORK)
    member.lxc("network", "attach-profile", "br0", "default", "eth0")
    member.lxc("image", "import", unified, "--alias", "unified")
    member.lxc("image", "import", meta, rootfs, "--alias", "split")
    config = f"cloud-init.user-data={USER_DATA}"
    guests = [Guest(member, image, f"from-{image}", "-c", config) for image in ("unified", "split")]
    for guest in guests:
        guest.wait_running()
        assert guest.columns("4").startswith("10.9.0."), guest.columns("4")
        assert guest.inside("cat", "/root/written") == "by cloud-init"
        guest.knows_its_name()
    first = guests[0]
    before = first.init()
    first.inside("reboot", check=False)
    wait_until(lambda: first.init() not in (0, before), 60, "another init")
    first.wait_running()
    first.inside("poweroff", check=False)
    wait_until(lambda: first.columns("s") == "STOPPED", 60, "the end after poweroff")
    # Without the templates' seed, cloud-init uses the guest socket, and runs again when its data has changed.
    second = guests[1]
    second.inside("sh", "-c", "rm -r /var/lib/cloud/seed /root/written && cloud-init clean")
    other = USER_DATA.replace("by cloud-init", "by the socket")
    member.lxc("config", "set", second.name, "cloud-init.user-data", other)
    member.lxc("restart", second.name, "--timeout", "60")
    second.wait_running()
    assert second.inside("cloud-id") == "lxd\n" and second.inside("cat", "/root/written") == "by the socket"
    member.lxc("stop", second.name, "--timeout", "60")
    templates_are_changed(member, second.name)


main()
