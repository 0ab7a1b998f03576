"""The flags of current Incus for imports, restores and refreshes."""
import os
import pathlib
import urllib.parse
from typing import Any

import harness
from harness import Cluster, Member, main, needs_covey, refused, test
from replicated import fails, shell

VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def start_member() -> Member:
    needs_covey("LXD 5.0 lacks these flags")
    cluster = Cluster(1)
    cluster.import_image()
    return cluster[1]


def instance(member: Member, name: str) -> dict[str, Any]:
    return dict(member.rest.get(f"/1.0/instances/{name}"))


@test(300, cost="long")
def imports_override_settings() -> None:
    member = start_member()
    member.covey("init", "busybox", "web", "-c", "user.a=old", "-c", "user.b=old", "-c", "user.c=old",
                 "-d", "eth1,type=nic,nictype=p2p,mtu=1400", "-d", "lost,type=disk,source=/usr,path=/host")
    path = os.path.join(harness.CURRENT.dir, "web.tar")
    member.covey("export", "web", path, "--compression", "none")
    member.covey("storage", "create", "fast", "dir")

    def upload(name: str, headers: dict[str, str], query: str = "") -> None:
        member.rest.post(f"/1.0/instances{query}", pathlib.Path(path).read_bytes(),
                         headers={"Content-Type": "application/octet-stream", "X-Incus-name": name} | headers)

    member.covey("import", path, "cli", "-c", "user.a=two words", "-c", "user.b=", "-d", "eth1,name=lan",
                 "-d", "lost,type=none", "-d", "root,size=1GiB", "-c", "volatile.eth1.hwaddr=00:16:3e:00:00:42")
    made = instance(member, "cli")
    assert [made["config"].get(f"user.{key}") for key in "abc"] == ["two words", None, "old"], made
    assert made["config"]["volatile.eth1.hwaddr"] == "00:16:3e:00:00:42"
    assert made["devices"] == {"eth1": {"type": "nic", "nictype": "p2p", "mtu": "1400", "name": "lan"},
                               "lost": {"type": "none"},
                               "root": {"type": "disk", "path": "/", "pool": "default", "size": "1GiB"}}, made
    upload("incus", {"X-Incus-config": "user.a=x=y limits.cpu=1", "X-Incus-devices": "eth1,mtu=1300 root,pool=fast"})
    made = instance(member, "incus")
    assert (made["config"]["user.a"], made["config"]["limits.cpu"]) == ("x=y", "1"), made
    assert (made["devices"]["eth1"]["mtu"], made["devices"]["root"]["pool"]) == ("1300", "fast"), made
    upload("lxd", {"X-LXD-devices": urllib.parse.urlencode({"lost": urllib.parse.urlencode({"path": "/a b"})})})
    assert instance(member, "lxd")["devices"]["lost"]["path"] == "/a b"

    for text, *flags in (("has no device", "-d", "eth9,mtu=1400"), ("Unknown configuration key", "-c", "nonesuch=1"),
                         ("volatile", "-c", "volatile.idmap.next=[]"),
                         ("no other instance has", "-c", "volatile.eth1.hwaddr=00:16:3e:00:00:42"),
                         ("--storage", "--storage", "default", "-d", "root,pool=fast")):
        fails(member, text, "import", path, "bad", *flags)
    refused(400, "KEY=VALUE", upload, "bad", {"X-Incus-config": "user.a"})
    refused(400, "DEVICE,KEY=VALUE", upload, "bad", {"X-Incus-devices": "mtu=1400"})
    assert len(member.rest.get("/1.0/instances")) == 4

    # The overrides pass the project's rules, like the backup's own settings.
    member.covey("project", "create", "tenant", "-c", "restricted=true")
    allowed = {"X-Incus-devices": "eth1,type=none lost,type=none"}
    for text, setting in (("Privileged", "security.privileged=true"), ("Soft memory", "limits.memory.enforce=soft")):
        refused(403, text, upload, "web", allowed | {"X-Incus-config": setting}, "?project=tenant")
    upload("web", allowed, "?project=tenant")


@test(300, cost="long")
def restores_keep_the_configuration() -> None:
    member = start_member()
    member.covey("launch", "busybox", "c1", "-c", "user.note=old", "-c", "boot.host_shutdown_timeout=0")
    shell(member, "c1", "echo old >/root/file")
    member.covey("snapshot", "c1", "first")
    member.covey("profile", "create", "extra")
    member.covey("profile", "add", "c1", "extra")
    member.covey("config", "set", "c1", "user.note=new", "security.privileged=true")
    member.covey("config", "device", "add", "c1", "eth1", "nic", "nictype=p2p")
    member.covey("restart", "c1", "--force")  # The files have other owners than those in the snapshot now.
    shell(member, "c1", "echo new >/root/file")
    before = instance(member, "c1")
    fails(member, "disk_only", "restore", "c1", "first", "--diskonly", "--stateful")
    refused(400, "disk_only", member.rest.patch, "/1.0/instances/c1", {"disk_only": True})
    member.covey("snapshot", "restore", "c1", "first", "--diskonly")
    assert shell(member, "c1", "cat /root/file; stat -c %u /root/file").split() == ["old", "0"]
    after = instance(member, "c1")
    assert (after["config"]["user.note"], after["config"]["security.privileged"]) == ("new", "true"), after
    assert (after["devices"], after["profiles"]) == (before["devices"], before["profiles"]), after


@test(300, cost="long")
def refreshes_leave_out_older_snapshots() -> None:
    member = start_member()
    member.covey("init", "--empty", "source")
    member.covey("storage", "volume", "create", "default", "source")
    for base, copy in (("/1.0/instances", ("copy", "source", "twin", "--refresh")),
                       (VOLUMES, ("storage", "volume", "copy", "default/source", "default/twin", "--refresh"))):
        def names(base: str = base) -> list[str]:
            listed = member.rest.get(f"{base}/twin/snapshots?recursion=1")
            return sorted(one["name"].rpartition("/")[2] for one in listed)

        for name in ("a", "b"):
            member.rest.post(f"{base}/source/snapshots", {"name": name})
        member.covey(*copy, "--refresh-exclude-older")
        assert names() == ["a", "b"]
        member.rest.delete(f"{base}/twin/snapshots/a")
        member.rest.post(f"{base}/source/snapshots", {"name": "c"})
        member.covey(*copy, "--refresh-exclude-older")
        assert names() == ["b", "c"]
        member.covey(*copy)
        assert names() == ["a", "b", "c"]
        fails(member, "needs --refresh", *copy[:-1], "--refresh-exclude-older")


if __name__ == "__main__":
    main()
