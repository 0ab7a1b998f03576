"""Copying, refreshing and moving instances between servers with the stock client, in all transfer modes."""
import os
import subprocess

from crashes import allow_crashes, crash_at, wait_for_crash
from harness import PASSWORD, Cluster, main, refused, test, volumes_in, wait_until


def add_remotes(member, remotes):
    for name, server in remotes.items():
        member.lxc("remote", "add", name, server.core_address, "--accept-certificate", "--password", PASSWORD)


def snapshots(member, name):
    return [one["name"] for one in member.rest.get(f"/1.0/instances/{name}/snapshots?recursion=1")]


def write(member, name, path, text):
    member.lxc("file", "push", "-", f"{name}{path}", stdin=text)


def read(member, name, path):
    return member.lxc("file", "pull", f"{name}{path}", "-", check=False).stdout


def volumes(member, kind):
    return [name for name in volumes_in(f"{member.dir}/storage-pools/default/{kind}") if not name.startswith(".")]


def refreshes(one, other):
    """Within one cluster: on the same member and from another member."""
    for target in (one, other):
        name = f"copy-{target.name}"
        one.lxc("copy", "c1", name, "--target", target.name)
        uuid = one.rest.get(f"/1.0/instances/{name}")["config"]["volatile.uuid"]
        write(one, "c1", "/root/text", "second")
        one.lxc("snapshot", "c1", "new")
        one.lxc("delete", "c1/s0")
        one.lxc("snapshot", name, "gone")
        one.lxc("copy", "c1", name, "--refresh", "--instance-only")
        assert read(one, name, "/root/text") == "second"
        assert snapshots(one, name) == ["s0", "s1", "gone"], snapshots(one, name)
        one.lxc("copy", "c1", name, "--refresh")
        assert snapshots(one, name) == ["s1", "new"], snapshots(one, name)
        assert one.rest.get(f"/1.0/instances/{name}")["config"]["volatile.uuid"] == uuid
        one.lxc("start", name)
        result = one.lxc("copy", "c1", name, "--refresh", check=False)
        assert result.returncode and "Cannot refresh a running instance" in result.stderr, result.stderr
        assert one.covey("exec", name, "--", "cat", "/root/text").stdout == "second"
        one.lxc("delete", "-f", name)
        one.lxc("delete", "c1/new")
        one.lxc("delete", "c1/s1")
        write(one, "c1", "/root/text", "first")
        one.lxc("snapshot", "c1", "s0")
        one.lxc("snapshot", "c1", "s1")
    wait_until(lambda: len(volumes(one, "containers")) == 1 and volumes(other, "containers") == [], 30, "one root left")
    refused(400, "same instance", one.rest.post, "/1.0/instances",
            {"name": "c1", "source": {"type": "copy", "source": "c1", "refresh": True}})


def custom_volumes(one, alone):
    """File system and block volumes, with snapshots and user keys, in every transfer mode."""
    one.lxc("storage", "volume", "create", "default", "files", "user.colour=red")
    one.lxc("init", "busybox", "user", "--target", one.name)
    one.lxc("storage", "volume", "attach", "default", "files", "user", "/data")
    one.lxc("start", "user")
    one.covey("exec", "user", "--", "sh", "-c",
              "cd /data; echo first >text; chown 1000:1001 text; ln text hard; echo own >instance.x")
    one.lxc("storage", "volume", "snapshot", "default", "files", "s0")
    one.lxc("storage", "volume", "set", "default", "files", "user.colour=blue")
    one.covey("exec", "user", "--", "sh", "-c", "echo second >/data/text")
    one.lxc("delete", "-f", "user")
    one.lxc("storage", "volume", "create", "default", "disk", "size=4MiB", "--type=block")
    alone.lxc("init", "busybox", "reader")
    for mode in ("pull", "push", "relay"):
        for name in ("files", "disk"):
            one.lxc("storage", "volume", "copy", f"here:default/{name}", f"there:default/{name}-{mode}", "--mode", mode)
        alone.lxc("storage", "volume", "attach", "default", f"files-{mode}", "reader", f"/{mode}")
    alone.lxc("start", "reader")
    for mode in ("pull", "push", "relay"):
        shown = alone.covey("exec", "reader", "--", "sh", "-c",
                            f"cat /{mode}/text /{mode}/instance.x; stat -c '%u:%g %h' /{mode}/text").stdout
        assert shown.split() == ["second", "own", "1000:1001", "2"], shown
        volume = f"/1.0/storage-pools/default/volumes/custom/files-{mode}"
        assert alone.rest.get(volume)["config"] == {"user.colour": "blue"}
        assert alone.rest.get(f"{volume}/snapshots/s0")["config"] == {"user.colour": "red"}
        assert alone.rest.get(volume.replace("files", "disk"))["content_type"] == "block"
    alone.lxc("delete", "-f", "reader")

    # a block volume larger than the requested size gives a clear error
    offer = one.rest.post("/1.0/storage-pools/default/volumes/custom/disk", {"name": "disk", "migration": True},
                          wait=False)
    source = {"type": "migration", "mode": "pull", "certificate": one.certificate(), "secrets": offer["metadata"],
              "operation": f"https://{one.core_address}/1.0/operations/{offer['id']}"}
    alone.rest.post("/1.0/storage-pools/default/volumes/custom",
                    {"name": "small", "content_type": "block", "config": {"size": "1MiB"}, "source": source})
    small = alone.rest.get("/1.0/storage-pools/default/volumes/custom/small")
    assert small["config"]["size"] == f"{4 << 20}B", small
    alone.lxc("storage", "volume", "delete", "default", "small")

    # refreshed by its name, and moved
    one.lxc("storage", "volume", "delete", "default", "files/s0")
    one.lxc("storage", "volume", "snapshot", "default", "files", "s1")
    one.lxc("storage", "volume", "copy", "here:default/files", "there:default/files-pull", "--refresh")
    kept = alone.rest.get("/1.0/storage-pools/default/volumes/custom/files-pull/snapshots?recursion=1")
    assert [snapshot["name"].split("/")[-1] for snapshot in kept] == ["s1"], kept
    result = one.lxc("storage", "volume", "copy", "here:default/files", "there:default/files-pull", check=False)
    assert result.returncode and "already exists" in result.stderr, result.stderr
    one.lxc("storage", "volume", "copy", "here:default/files", "there:default/alone", "--volume-only")
    assert alone.rest.get("/1.0/storage-pools/default/volumes/custom/alone/snapshots") == []
    one.lxc("storage", "volume", "move", "here:default/files", "there:default/moved")
    refused(404, "not found", one.rest.get, "/1.0/storage-pools/default/volumes/custom/files")
    wait_until(lambda: len(volumes(alone, "custom")) == 8, 30, "no volume that nobody has")


def full_disk(one, alone):
    """In every transfer mode, both ends learn that the target is out of disk space, and nothing remains there."""
    pool = os.path.join(alone.test.dir, "small")
    os.mkdir(pool)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m,mode=711", "tmpfs", pool], check=True)
    alone.lxc("storage", "create", "small", "dir", f"source={pool}")
    one.lxc("init", "busybox", "large", "--target", one.name)
    one.lxc("storage", "volume", "create", "default", "large")
    one.lxc("storage", "volume", "attach", "default", "large", "large", "/data")
    one.lxc("start", "large")
    for path in ("/root/a", "/data/a"):
        one.covey("exec", "large", "--", "dd", "if=/dev/urandom", f"of={path}", "bs=1M", "count=5")
    one.lxc("stop", "-f", "large")
    one.lxc("storage", "volume", "detach", "default", "large", "large")
    for mode in ("pull", "push", "relay"):
        for command in (("copy", "here:large", "there:large", "--storage", "small"),
                        ("storage", "volume", "copy", "here:default/large", "there:small/large")):
            result = one.lxc(*command, "--mode", mode, check=False, seconds=30)
            assert result.returncode and "No space left" in result.stderr, (mode, command, result.stderr)
            # The source reports the failure before the target has cleaned up.
            wait_until(lambda: not alone.rest.get("/1.0/operations").get("running"), 30, "the target's cleanup")
    refused(404, "not found", alone.rest.get, "/1.0/instances/large")
    alone.lxc("storage", "delete", "small")
    subprocess.run(["umount", "-l", pool], check=True)
    one.lxc("delete", "large")
    one.lxc("storage", "volume", "delete", "default", "large")


def pushed_while_it_dies(one, alone, point, *command):
    """The target dies at this point and restarts. Returns whether the client saw success."""
    allow_crashes(alone).restart()
    crash_at(alone, point)
    copy = subprocess.Popen(["lxc", *command, "--mode", "push"], stdin=subprocess.DEVNULL,
                            env=one.environment() | {"LXD_CONF": os.path.join(one.test.dir, "lxc-conf")})
    wait_for_crash(alone)
    alone.start()
    told = copy.wait(60) == 0
    wait_until(lambda: not alone.rest.get("/1.0/operations").get("running"), 30, "the end of the target's operation")
    return told


def target_starts_anew(one, alone):
    """A pushing source, which may delete its copy afterwards, gets the true result. Nothing is left behind."""
    before = volumes(alone, "snapshots")
    told = pushed_while_it_dies(one, alone, "volume:filled", "copy", "here:c1", "there:anew")
    names = alone.rest.get("/1.0/instances")
    assert names == (["/1.0/instances/anew"] if told else []), (told, names)
    if told:
        assert snapshots(alone, "anew") == ["s0", "s1"] and read(alone, "anew", "/root/text") == "first"
        alone.lxc("delete", "anew")
    wait_until(lambda: volumes(alone, "containers") == [] and volumes(alone, "snapshots") == before, 60, "what is left")

    one.lxc("storage", "volume", "create", "default", "late")
    command = ("storage", "volume", "copy", "here:default/late", "there:default/late")
    told = pushed_while_it_dies(one, alone, "volume:received", *command)  # all files are there, but no row
    names = [volume["name"] for volume in alone.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1")]
    assert ("late" in names) == told, (told, names)


def source_starts_anew(one, other):
    """A member restarts while another one copies from it. The copy still completes."""
    allow_crashes(other).restart()
    wait_until(lambda: one.members()[other.name]["status"] == "Online", 30, "the member is online")
    one.lxc("init", "busybox", "far", "--target", other.name)
    write(one, "far", "/root/text", "far")
    crash_at(other, "fetch:half")
    copy = one.rest.post(f"/1.0/instances?target={one.name}",
                         {"name": "near", "source": {"type": "copy", "source": "far"}}, wait=False)["id"]
    wait_for_crash(other)
    other.start()
    assert one.rest.get(f"/1.0/operations/{copy}/wait?timeout=60")["status"] == "Success"
    assert read(one, "near", "/root/text") == "far"
    one.lxc("delete", "far", "near")


@test(300, cost="slow")
def between_servers():
    cluster = Cluster(3, formed=False)
    one, other, alone = cluster
    one.bootstrap()
    other.join(one)
    alone.bootstrap()
    cluster.import_image(member=one)
    cluster.import_image(member=alone)
    add_remotes(one, {"here": other, "there": alone})
    custom_volumes(one, alone)
    full_disk(one, alone)
    one.lxc("init", "busybox", "c1", "--target", one.name, "-c", "user.colour=red")
    write(one, "c1", "/root/text", "first")
    one.lxc("snapshot", "c1", "s0")
    one.lxc("snapshot", "c1", "s1")
    refreshes(one, other)
    source_starts_anew(one, other)
    target_starts_anew(one, alone)
    one.lxc("storage", "volume", "set", "default", "container/c1", "user.shape=round")

    # copies in every transfer mode; the source keeps running
    one.lxc("start", "c1")
    one.covey("exec", "c1", "--", "ln", "/root/text", "/root/hard")
    result = one.lxc("copy", "here:c1", "there:c2", check=False)
    assert result.returncode and "live migration" in result.stderr, result.stderr
    for mode in ("pull", "push", "relay"):
        one.lxc("copy", "here:c1", f"there:{mode}", "--mode", mode, "--stateless")
        shown = alone.rest.get(f"/1.0/instances/{mode}")
        assert shown["status"] == "Stopped" and shown["config"]["user.colour"] == "red", shown
        assert snapshots(alone, mode) == ["s0", "s1"]
        assert alone.rest.get(f"/1.0/storage-pools/default/volumes/container/{mode}")["config"]["user.shape"] == "round"
        alone.lxc("start", mode)
        assert alone.covey("exec", mode, "--", "cat", "/root/text").stdout == "first", mode
        assert alone.covey("exec", mode, "--", "stat", "-c%h", "/root/hard").stdout == "2\n"
        alone.lxc("stop", "-f", mode)
    one.lxc("stop", "-f", "c1")
    one.lxc("copy", "here:c1/s0", "there:of-snapshot")
    assert snapshots(alone, "of-snapshot") == []

    # only differences
    write(one, "c1", "/root/text", "second")
    one.lxc("delete", "c1/s0")
    one.lxc("snapshot", "c1", "s2")
    for mode in ("pull", "push"):
        one.lxc("copy", "here:c1", f"there:{mode}", "--mode", mode, "--refresh")
        assert read(alone, mode, "/root/text") == "second" and snapshots(alone, mode) == ["s1", "s2"]
    wait_until(lambda: len(volumes(alone, "containers")) == 4, 30, "the former roots gone")

    # moves in both directions; a name conflict on the target loses nothing
    one.lxc("move", "here:c1", "there:moved")
    refused(404, "not found", one.rest.get, "/1.0/instances/c1")
    alone.lxc("restore", "moved", "s1")
    assert read(alone, "moved", "/root/text") == "first"
    result = one.lxc("move", "there:moved", "there:pull", "--mode", "push", check=False)
    assert result.returncode and "already" in result.stderr, result.stderr
    one.lxc("move", "there:moved", "here:back", "--mode", "push")
    assert read(one, "back", "/root/text") == "first" and snapshots(one, "back") == ["s1", "s2"]


@test(120)
def unused_offer_claims_nothing():
    """Until a receiver connects, the source can be copied, moved and deleted. A late receiver gets an error."""
    one, other, alone = Cluster(3, formed=False)
    one.bootstrap()
    other.join(one)
    alone.bootstrap()
    add_remotes(one, {"here": one, "there": alone})
    one.lxc("init", "--empty", "c1", "--target", one.name)
    write(one, "c1", "/text", "first")
    certificate = one.rest.get("/1.0")["environment"]["certificate"]

    def new_offer():
        return one.rest.post("/1.0/instances/c1", {"migration": True}, wait=False)

    def error_of_late_pull(offer):
        url = f"/1.0/operations/{offer['id']}"
        source = {"type": "migration", "mode": "pull", "operation": f"https://{one.core_address}{url}",
                  "secrets": offer["metadata"], "certificate": certificate}
        pull = alone.rest.post("/1.0/instances", {"name": "late", "source": source}, wait=False)
        wait_until(lambda: alone.rest.get(f"/1.0/operations/{pull['id']}")["status"] == "Failure", 30, "the refusal")
        assert alone.rest.get("/1.0/instances") == ["/1.0/instances/c1"]
        return wait_until(lambda: one.rest.get(url)["err"], 30, "the end of the offer")

    new_offer()  # lxc leaves one behind when the receiver refuses a copy
    one.lxc("copy", "here:c1", "there:c1")
    assert read(alone, "c1", "/text") == "first"

    offer = new_offer()
    one.lxc("move", "c1", "--target", other.name)
    assert "moved to another member" in error_of_late_pull(offer)
    assert read(one, "c1", "/text") == "first"

    offer = new_offer()
    one.lxc("delete", "c1")
    assert "not found" in error_of_late_pull(offer)


main()
