"""`covey cluster form` on hosts with their own networks: the dialogue, adding hosts, preseeds, IPv6 and disks."""
import os
import re
import signal

import harness
from forming import Form, assert_formed, state, unattended, write_file, write_preseed
from harness import execute, main, test, wait_until
from host_cluster import HostCluster
from spare_disks import Disk

QUESTION = "Continue? (yes/no) [default=no]: "


def gather(cluster):
    """Runs the dialogue up to the question. node2 uses discovery, and node3 the first host's address."""
    first = Form(cluster[1])
    words = first.passphrase()
    assert re.fullmatch(r"[a-z]{4}( [a-z]{4}){4}", words), words
    others = [Form(cluster[2], "--join", terminal=True),
              Form(cluster[3], "--join", "--address", cluster[1].host).type(f"  {words.title().replace(' ', '  ')} ")]
    for attempt, typed in enumerate(("short", words + "x", words), 1):
        others[0].expect("Passphrase: ", attempt).type(typed)
    first.expect(" is ready", 2).type("").expect(QUESTION)
    return first, others, words


def assert_reaches_by_name(member, source, target):
    wait_until(lambda: execute(member.rest, source, ["ping", "-4", "-c1", "-W1", target])[0] == 0, 60,
               f"{source} reaches {target}")


def check_members_do_not_join(cluster):
    """--join succeeds on a member, unless the first host belongs to another cluster."""
    member, outsider = cluster[3], cluster[4]
    Form(member, "--join").ends(0, "no first host is waiting; there is nothing to do")
    Form(member, "--join", "--address", outsider.host).ends(1, "already the member node3 of another cluster")
    for host, code, text in ((outsider, 1, "already the member node3 of another cluster"),
                             (cluster[1], 0, "already in the first host's cluster")):
        first = Form(host, name="node1")
        first.passphrase()
        Form(member, "--join").ends(code, text)
        first.process.send_signal(signal.SIGINT)
        first.ends(128 + signal.SIGINT, "Interrupted; nothing was changed")


def check_tunnel_to_every_member(cluster):
    """The members that run no command take part in the test of the tunnel, in both directions."""
    new = cluster[4]
    for receiver, sender in ((cluster[3], new), (new, cluster[1])):  # like a switch with a smaller MTU
        receiver.shell("nft", "add table ip path; add chain ip path input { type filter hook input priority 0; }; "
                              f"add rule ip path input ip saddr {sender.host} udp dport 4789 ip length > 1400 drop")
    first = unattended(cluster[2], "--expect", "4", "--yes")
    unattended(new, "--join").ends(1)
    first.ends(1, "nothing was changed",
               f"node3: packets of 1500 bytes do not reach its UDP port 4789 from {new.host};",
               f"node4: packets of 1500 bytes do not reach its UDP port 4789 from {cluster[1].host};")
    assert first.text.count("do not reach") == 2, first.text
    cluster[1].covey("network", "set", "coveynet0", "bridge.mtu=1350")  # the path suffices for this


@test(300, cost="long")
def form_by_dialogue():
    cluster = HostCluster(4, formed=False)
    three = cluster.members[:3]
    cluster[1].covey("network", "create", "lxdbr0")  # a second interface with an address
    before = [state(member) for member in three]

    first, others, cancelled_words = gather(cluster)
    for member in three:
        assert re.search(rf"\| {member.name} +\| {member.address} +\| loop file +\|", first.text), first.text
    assert "a fifth of each host's free disk space" in first.text and "IPv4 automatic" in first.text, first.text
    first.type("no").ends(1, "Cancelled; nothing was changed")
    for other in others:
        other.ends(1, "node1 stopped the set-up: Cancelled")
    assert [state(member) for member in three] == before

    first, others, words = gather(cluster)
    assert words != cancelled_words
    first.type("yes").ends(0, "Setting up node1.", "Waiting for 2 hosts to join.", "is ready, with 3 members.")
    assert cluster[1].rest.get("/1.0/networks/coveynet0")["config"]["ipv4.address"] in first.text, first.text
    assert first.text.count("(yes/no)") == 1, first.text
    for other in others:
        other.ends(0, "has joined the cluster")
    assert_formed(three, "btrfs")
    cluster.import_image()
    for number in (1, 2):
        cluster[3].covey("launch", "busybox", f"c{number}", "--target", f"node{number}")
    assert_reaches_by_name(cluster[3], "c1", "c2")

    # Any member can add hosts, also while instances run.
    check_members_do_not_join(cluster)
    check_tunnel_to_every_member(cluster)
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


@test(300, cost="quick")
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
    assert cluster[3].rest.get("/1.0")["config"]["cluster.evacuation_parallelism"] == "4"


def check_disk_filter(cluster, hosts):
    """A filter selects the only empty disk that fits, and only on a host that lacks the pool."""
    new, directory = cluster.add(), os.path.join(harness.CURRENT.dir, "disks")
    small, large = Disk("small", 256, formatted=False), Disk("large", formatted=False)
    os.symlink(large.path, f"{directory}/second-name")

    def add_host(code, texts, **limits):
        path = write_preseed([{"name": "node1"}, *hosts[1:], {"name": "node4"}], network={"name": "net0"},
                             storage={"name": "fast", "disks": {"path": f"{directory}/*"} | limits})
        for command in [Form(member, "--preseed", path) for member in (new, cluster[1])]:
            command.ends(code, *texts)
    add_host(1, [f"node4: storage.disks matches both {directory}/large and {directory}/small"])
    add_host(1, ["node4: storage.disks matches no empty disk", "large is too large", "small is too small",
                 "one is in use"], min_size="300MiB", max_size="400MiB")
    add_host(0, [], min_size="300MiB")
    assert_formed(cluster.members, "btrfs", "fast", "net0")
    assert (small.content(), large.content()) == ("", "btrfs")


@test(300, cost="long")
def form_with_disks():
    """A disk is used only if it is named or matched, and wiped only if its own host asks and the plan is accepted."""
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
    path = write_preseed([*hosts[:2], {"name": "node3"}])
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
    check_disk_filter(cluster, hosts)
    assert spare.content() == "ext4"


@test(300, cost="long")
def form_on_xfs():
    """The first host has a loop file and the second a disk. The third joins later, and learns the kind of pool."""
    cluster, disk = HostCluster(3, formed=False), Disk("spare", formatted=False)
    first = unattended(cluster[1], "--xfs", "--expect", "2", "--print-preseed")
    other = unattended(cluster[2], "--join", "--disk", disk.path)
    first.ends(0, "driver: dir", "dir.filesystem: xfs")
    other.process.wait(60)
    first = unattended(cluster[1], "--xfs", "--expect", "2", "--yes")
    unattended(cluster[2], "--join", "--disk", disk.path).ends(0)
    first.ends(0, "local (dir on XFS, new)", "loop file")
    first = unattended(cluster[1], "--expect", "3", "--yes")
    unattended(cluster[3], "--join").ends(0)
    first.ends(0, "local (dir on XFS, existing)")
    assert_formed(cluster.members, "dir")
    assert disk.content() == "xfs"
    for member in cluster[1], cluster[3]:
        config = member.rest.get(f"/1.0/storage-pools/local?target={member.name}")["config"]
        assert (config["dir.filesystem"], config["source"]) == ("xfs", f"{member.dir}/disks/local.img"), config


@test(300, cost="long")
def form_with_mirrors():
    cluster = HostCluster(2, formed=False)
    a, b, c, d = (Disk(name, formatted=name == "d") for name in "abcd")
    own = ("--disk", a.path, "--mirror", b.path, "--expect", "2")

    def refused(arguments, text):
        first = unattended(cluster[1], *own, "--yes")
        unattended(cluster[2], "--join", *arguments).ends(1, text)
        first.ends(1, "nothing was changed", text)
    refused(("--disk", c.path, "--mirror", d.path), f"{d.path} contains data (ext4)")
    refused(("--disk", c.path, "--mirror", os.path.join(harness.CURRENT.dir, "disks", "c")), "two different disks")
    assert [disk.content() for disk in (a, b, c, d)] == ["", "", "", "ext4"]

    first = unattended(cluster[1], *own, "--print-preseed")
    other = unattended(cluster[2], "--join", "--disk", c.path, "--mirror", d.path, "--wipe")
    first.ends(0, f"mirror: {b.path}", f"mirror: {d.path}")
    other.process.wait(60)
    path = write_preseed([{"name": "node1", "disk": a.path, "mirror": b.path},
                          {"name": "node2", "disk": c.path, "mirror": d.path, "wipe": True}], storage={"name": "safe"})
    for command in [Form(member, "--preseed", path) for member in cluster]:
        command.ends(0)
    for member, pair in zip(cluster, ((a, b), (c, d))):
        source = cluster[1].rest.get(f"/1.0/storage-pools/safe?target={member.name}")["config"]["source"]
        assert [disk.content("UUID") for disk in pair] == [source] * 2


@test(120)
def form_keeps_no_overlay_in_clear_against_the_preseed():
    member = HostCluster(1, formed=False)[1]
    member.covey("network", "create", "coveynet0")
    path = write_preseed([{"name": "node1"}], network={"config": {"overlay.encryption": "true"}})
    Form(member, "--preseed", path).ends(1, "is not encrypted")


main()
