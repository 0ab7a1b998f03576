"""`covey cluster form` on hosts with their own networks: the dialogue, adding hosts, preseeds, IPv6 and disks."""
import os
import re
import subprocess

import harness
from forming import Form, assert_formed, state, unattended, write_file, write_preseed
from harness import execute, main, test, wait_until
from host_cluster import HostCluster

QUESTION = "Continue? (yes/no) [default=no]: "


def gather(cluster):
    """Runs the dialogue up to the question. node2 uses discovery, and node3 the first host's address."""
    first = Form(cluster[1])
    words = first.passphrase()
    assert re.fullmatch(r"[a-z]{4}( [a-z]{4}){4}", words), words
    others = [Form(cluster[2], "--join").type(words),
              Form(cluster[3], "--join", "--address", cluster[1].host).type(f"  {words.replace(' ', '  ')} ")]
    first.expect(" is ready", 2).type("").expect(QUESTION)
    return first, others, words


def assert_reaches_by_name(member, source, target):
    wait_until(lambda: execute(member.rest, source, ["ping", "-4", "-c1", "-W1", target])[0] == 0, 60,
               f"{source} reaches {target}")


@test(300)
def form_by_dialogue():
    cluster = HostCluster(4, formed=False)
    three = cluster.members[:3]
    cluster[1].covey("network", "create", "lxdbr0")  # a second interface with an address
    before = [state(member) for member in three]

    first, others, cancelled_words = gather(cluster)
    for member in three:
        assert re.search(rf"\| {member.name} +\| {member.address} +\| loop file +\|", first.text), first.text
    first.type("no").ends(1, "Cancelled; nothing was changed")
    for other in others:
        other.ends(1, "node1 stopped the set-up: Cancelled")
    assert [state(member) for member in three] == before

    first, others, words = gather(cluster)
    assert words != cancelled_words
    first.type("yes").ends(0, "The cluster is ready, with 3 members.")
    assert first.text.count("(yes/no)") == 1, first.text
    for other in others:
        other.ends(0, "has joined the cluster")
    assert_formed(three, "btrfs")
    cluster.import_image()
    for number in (1, 2):
        cluster[3].covey("launch", "busybox", f"c{number}", "--target", f"node{number}")
    assert_reaches_by_name(cluster[3], "c1", "c2")

    # Any member can add hosts, also while instances run. Repeating the command on a member does nothing.
    Form(cluster[3], "--join").ends(0, "there is nothing to do")
    Form(cluster[3], "--join", "--address", cluster[4].host).ends(1, "already the member node3 of another cluster")
    first = unattended(cluster[2], "--expect", "4", "--yes")
    unattended(cluster[4], "--join", name="node1").ends(1, "node1: the cluster already has a member with this name")
    first.ends(1)
    first = Form(cluster[2], "--expect", "4", "--yes")
    Form(cluster[4], "--join").type(first.passphrase()).ends(0)
    first.ends(0, "already a member", "with 4 members")
    assert "(yes/no)" not in first.text, first.text
    assert_formed(cluster.members, "btrfs")
    cluster[1].covey("launch", "busybox", "c4", "--target", "node4")
    assert_reaches_by_name(cluster[1], "c4", "c1")
    cluster[1].covey("delete", "--force", "c1", "c2", "c4")


@test(300)
def form_by_preseed():
    """A printed preseed forms the cluster. The hosts have only IPv6, and find their entries by their addresses."""
    cluster = HostCluster(3, formed=False)
    for member in cluster:
        member.shell("ip", "-4", "address", "flush", "dev", "eth0")
        member.shell("ip", "address", "add", f"fd77::{member.index}/64", "dev", "eth0", "nodad")
    before = [state(member) for member in cluster]
    others = [unattended(member, "--join") for member in cluster.members[1:]]
    for other in others:  # the order of the commands does not matter
        other.expect("No first host answered")
    first = unattended(cluster[1], "--expect", "3", "--print-preseed", "--quiet").ends(0)
    for other in others:
        other.ends(1, "only printed a preseed")
    assert [state(member) for member in cluster] == before

    assert all(f"[fd77::{member.index}]:8443" in first.text for member in cluster), first.text
    path = write_file("printed.yaml", first.text + "config:\n  cluster.max_standby: 1\n")
    for _ in range(2):  # the second run finds nothing to do
        for command in [Form(member, "--preseed", path, name="") for member in reversed(cluster.members)]:
            command.ends(0)
            assert "(yes/no)" not in command.text and "a passphrase for" not in command.text, command.text
        assert_formed(cluster.members, "btrfs")
    assert cluster[3].rest.get("/1.0")["config"]["cluster.max_standby"] == "1"


class Disk:
    """A loop device with an ext4 file system. The kernel detaches it once it is closed here and unused."""

    def __init__(self, name):
        image = os.path.join(harness.CURRENT.dir, name)
        with open(image, "wb") as file:
            file.truncate(512 << 20)
        subprocess.run(["mkfs.ext4", "-q", image], check=True)
        self.path = subprocess.run(["losetup", "--find", "--show", image], check=True, capture_output=True,
                                   text=True).stdout.strip()
        self.file = open(self.path, "rb")
        subprocess.run(["losetup", "--detach", self.path], check=True)

    def content(self):
        return subprocess.run(["blkid", "-p", "-o", "value", "-s", "TYPE", self.path], check=False, capture_output=True,
                              text=True).stdout.strip()


@test(300)
def form_with_disks():
    """A disk is used only where it is named, and wiped only if its own host asks and the whole plan is accepted."""
    cluster = HostCluster(3, formed=False)
    one, two, spare = Disk("one"), Disk("two"), Disk("spare")
    wiping = ("--disk", one.path, "--wipe", "--expect", "2")

    def refused(arguments, text):
        first = unattended(cluster[1], *wiping, "--yes")
        unattended(cluster[2], "--join", *arguments).ends(1, text)
        first.ends(1, "nothing was changed", text)
    refused(("--disk", two.path), f"node2: {two.path} contains data (ext4)")
    refused(("--disk", write_file("plain", ""), "--wipe"), "is not the absolute path of a block device")
    holder = os.open(two.path, os.O_RDONLY | os.O_EXCL)
    refused(("--disk", two.path, "--wipe"), f"node2: {two.path} is in use")
    os.close(holder)
    first, other = unattended(cluster[1], *wiping), unattended(cluster[2], "--join", "--disk", two.path, "--wipe")
    first.expect(QUESTION).expect("(WILL BE ERASED)", 2).type("").ends(1, "Cancelled")
    other.ends(1)

    hosts = [{"name": "node1", "disk": one.path, "wipe": True}, {"name": "node2", "disk": two.path, "wipe": True},
             {"name": "node3", "storage_config": {"size": "1GiB"}}]
    path = write_preseed(hosts)
    for command in [Form(member, "--preseed", path) for member in cluster]:
        command.ends(1, "the dir driver takes no disk")
    assert [disk.content() for disk in (one, two, spare)] == ["ext4"] * 3

    # The first run stops after creating the pool, and the second must not wipe that pool's disk again.
    path = write_preseed(hosts, storage={"name": "fast"}, network={"name": "net0"})
    for command in [Form(member, "--preseed", path, env={"COVEY_TEST_CRASH_AT": "form:pool"}) for member in cluster]:
        command.ends(-9 if command.member is cluster[1] else 1)
    cluster[1].covey("storage", "volume", "create", "fast", "kept")
    for command in [Form(member, "--preseed", path) for member in cluster]:
        command.ends(0)
    assert_formed(cluster.members, "btrfs", "fast", "net0")
    assert [disk.content() for disk in (one, two, spare)] == ["btrfs", "btrfs", "ext4"]
    assert cluster[1].rest.get("/1.0/storage-pools/fast?target=node3")["config"]["size"] == "1GiB"
    cluster[1].covey("storage", "volume", "delete", "fast", "kept")


main()
