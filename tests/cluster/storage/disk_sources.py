"""The sources of disks that attach custom volumes: subpaths with an owner, and LXD's form custom/NAME."""
from harness import Cluster, main, needs_covey, test


def add_disk(member, kind, owner, name, *options, **more):
    return member.covey(kind, "device", "add", owner, name, "disk", "pool=default", f"path=/{name}", *options, **more)


def source_of(member, kind, owner, name):
    return member.covey(kind, "device", "get", owner, name, "source").stdout.strip()


def run(member, command):
    return member.covey("exec", "c1", "--", "sh", "-c", command).stdout.splitlines()


def check_owners(member):
    owner = ["initial.uid=1000", "initial.gid=44", "initial.mode=2770"]
    for volume, keys in (("data", []), ("shifted", ["security.shifted=true"])):
        member.covey("storage", "volume", "create", "default", volume, "initial.gid=7", *keys)
        add_disk(member, "config", "c1", f"{volume}-part", f"source={volume}/a/b", *owner)
        add_disk(member, "config", "c1", f"{volume}-uid", f"source={volume}/c", "initial.uid=5")
        add_disk(member, "config", "c1", volume, f"source={volume}")
        owners = run(member, f"stat -c '%u %g %a' /{volume}-part /{volume}/a /{volume}-uid")
        assert owners == ["1000 44 2770", "0 7 711", "5 7 711"], (volume, owners)
    run(member, "chown 9:9 /data-part")
    member.covey("restart", "--force", "c1")
    assert run(member, "stat -c %u /data-part") == ["9"], "an existing directory keeps its owner"
    for options, text in ((["source=data", *owner], "VOLUME/SUBPATH"),
                          (["source=data/x", "initial.uid=4000000000"], "initial.uid")):
        refusal = add_disk(member, "config", "c1", "bad", *options, check=False)
        assert refusal.returncode == 1 and text in refusal.stderr, refusal
    assert run(member, "ls /data") == ["a", "c"]


def check_type_prefix(member):
    run(member, "echo marker >/data/a/file")
    add_disk(member, "config", "c1", "whole", "source=custom/data")
    member.covey("profile", "create", "more")
    add_disk(member, "profile", "more", "part", "source=custom/data/a")
    member.covey("profile", "add", "c1", "more")
    assert source_of(member, "config", "c1", "whole") == "data"
    assert source_of(member, "profile", "more", "part") == "data/a"
    assert run(member, "cat /whole/a/file /part/file") == ["marker", "marker"]
    assert '"custom/nothing" not found' in add_disk(member, "config", "c1", "x", "source=custom/nothing",
                                                    check=False).stderr

    member.covey("storage", "volume", "create", "default", "custom")
    add_disk(member, "config", "c1", "namesake", "source=custom/data")
    assert source_of(member, "config", "c1", "namesake") == "custom/data" and run(member, "ls /namesake") == []


@test(120)
def disks_have_subpaths_with_owners_and_a_type_prefix():
    needs_covey("initial.* of subpaths")
    cluster = Cluster(1)
    cluster.import_image()
    cluster[1].covey("launch", "busybox", "c1", "-c", "security.idmap.isolated=true")
    check_owners(cluster[1])
    check_type_prefix(cluster[1])


main()
