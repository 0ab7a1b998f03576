"""Changes that reach an instance while it starts, runs or is backed up; creating it running; deleting its project."""
import contextlib
import os
from concurrent.futures import ThreadPoolExecutor, wait

from harness import Cluster, main, needs_covey, refused, test, wait_until

ROOT_DISK = {"type": "disk", "path": "/", "pool": "default"}
IMAGE = {"type": "image", "alias": "busybox"}
URL = "/1.0/instances/c"


@contextlib.contextmanager
def awaited(rest, operation):
    """Waits for the operation while the block runs, because a finished operation is kept for only five seconds."""
    with ThreadPoolExecutor() as pool:
        result = pool.submit(rest.wait, f"/1.0/operations/{operation['id']}")
        yield
        result.result()


class Gate:
    """A hook that blocks the start of a container until the test releases it."""

    def __init__(self, directory):
        self.closed, self.reached = os.path.join(directory, "closed"), os.path.join(directory, "reached")
        self.hook = os.path.join(directory, "hook")
        with open(self.hook, "w", encoding="utf-8") as script:
            script.write(f"#!/bin/sh\ntouch {self.reached}\nwhile [ -e {self.closed} ]; do sleep 0.05; done\n")
        os.chmod(self.hook, 0o755)

    def start_with(self, rest, *changes):
        """Sends the changes while a start is held. They may wait for the start, so they get only a head start."""
        rest.put(f"{URL}/state", {"action": "stop", "force": True})
        open(self.closed, "w", encoding="utf-8").close()
        os.unlink(self.reached)
        start = rest.put(f"{URL}/state", {"action": "start"}, wait=False)
        wait_until(lambda: os.path.exists(self.reached), 60, "the start")
        with awaited(rest, start), ThreadPoolExecutor() as pool:
            sent = [pool.submit(change) for change in changes]
            wait(sent, timeout=0.5)
            os.unlink(self.closed)
            for one in sent:
                one.result()


def tmpfs(name):
    return {"devices": {name: {"type": "disk", "source": "tmpfs:", "path": f"/mnt/{name}"}}}


def mounted(member):
    mounts = member.covey("exec", "c", "--", "cat", "/proc/mounts").stdout
    return {line.split()[1].removeprefix("/mnt/") for line in mounts.splitlines() if " /mnt/" in line}


def changes_during_a_start(member, gate):
    rest = member.rest
    rest.post(f"{URL}/snapshots", {"name": "s"})
    # Sends the change right after the start request, before the member has it. Either order gives the same result.
    for method, change in (("PUT", {"restore": "s"}), ("PATCH", tmpfs("own"))):
        rest.put(f"{URL}/state", {"action": "stop", "force": True})
        start = rest.put(f"{URL}/state", {"action": "start"}, wait=False)
        with awaited(rest, start):
            rest.call(method, URL, change)
        assert rest.get(URL)["status"] == "Running"
    assert mounted(member) == {"own"}
    gate.start_with(rest, lambda: rest.patch("/1.0/profiles/a", tmpfs("a")),
                    lambda: rest.patch("/1.0/profiles/b", tmpfs("b")))
    wait_until(lambda: mounted(member) == {"own", "a", "b"}, 60, "all three devices")


def move_changes_only_settings(rest):
    change = {"migration": True, "config": {"user.x": "1"}, "profiles": ["default", "a"]}
    refused(400, "live migration", rest.post, URL, change)
    rest.post(URL, change | {"live": False})
    instance = rest.get(URL)
    assert instance["status"] == "Running"
    assert instance["config"]["user.x"] == "1" and instance["profiles"] == ["default", "a"]
    refused(400, "Missing source path", rest.post, URL, {"migration": True, "live": False, "devices": {
        "gone": {"type": "disk", "source": "/no/such/directory", "path": "/gone"}}})
    assert rest.get(URL)["status"] == "Running"


def root_keeps_its_size(cluster):
    """The second member is paused, so the backup that it makes does not end."""
    rest = cluster[1].rest
    rest.post("/1.0/profiles", {"name": "sized", "devices": {"root": ROOT_DISK | {"size": "200MiB"}}})
    rest.post("/1.0/instances?target=node2", {"name": "saved", "source": {"type": "none"}, "profiles": ["sized"]})
    smaller = {"devices": {"root": ROOT_DISK | {"size": "100MiB"}}}
    cluster[2].pause()
    try:
        backup = rest.post("/1.0/instances/saved/backups", {"name": "b"}, wait=False)
        refused(400, "cannot shrink while a backup", rest.patch, "/1.0/profiles/sized", smaller)
    finally:
        cluster[2].resume()
    rest.wait(f"/1.0/operations/{backup['id']}")
    rest.patch("/1.0/profiles/sized", smaller)


def forced_project_deletion(member):
    rest = member.rest
    rest.post("/1.0/projects", {"name": "p", "config": {"features.networks": "true"}})
    member.lxc("image", "copy", "busybox", "local:", "--target-project", "p", "--alias", "busybox")
    rest.post("/1.0/storage-pools/default/volumes/custom?project=p&target=node2", {"name": "v"})
    rest.post("/1.0/network-acls?project=p", {"name": "acl"})
    rest.post("/1.0/profiles?project=p", {"name": "extra"})
    rest.put("/1.0/profiles/default?project=p", {"devices": {
        "root": ROOT_DISK, "v": {"type": "disk", "pool": "default", "source": "v", "path": "/v"}}})
    rest.post("/1.0/instances?project=p", {"name": "brief", "source": IMAGE, "start": True, "ephemeral": True})
    rest.post("/1.0/instances?project=p", {"name": "guarded", "source": {"type": "none"},
                                           "config": {"security.protection.delete": "true"}})
    refused(400, "Only empty projects", rest.delete, "/1.0/projects/p")
    refused(400, '"guarded" is protected', rest.delete, "/1.0/projects/p?force=1")
    assert rest.get("/1.0/instances/brief?project=p")["status"] == "Running"
    rest.patch("/1.0/instances/guarded?project=p", {"config": {"security.protection.delete": "false"}})
    rest.delete("/1.0/projects/p?force=1")
    assert rest.get("/1.0/projects") == ["/1.0/projects/default"]
    assert rest.get(URL)["status"] == "Running" and rest.get("/1.0/images/aliases/busybox")


@test(240, cost="long")
def admission_beside_other_operations():
    needs_covey("its own order of operations")
    cluster = Cluster(2, config={"cluster.offline_threshold": "300"})
    member, rest = cluster[1], cluster[1].rest
    cluster.import_image()
    gate = Gate(member.test.dir)
    for name in ("a", "b"):
        rest.post("/1.0/profiles", {"name": name})
    rest.post("/1.0/instances?target=node1", {
        "name": "c", "source": IMAGE, "start": True, "profiles": ["default", "a", "b"],
        "config": {"raw.lxc": f"lxc.hook.pre-start = {gate.hook}", "boot.host_shutdown_timeout": "0"}})
    assert rest.get(URL)["status"] == "Running"
    changes_during_a_start(member, gate)
    move_changes_only_settings(rest)
    root_keeps_its_size(cluster)
    forced_project_deletion(member)
    rest.put(f"{URL}/state", {"action": "stop", "force": True})


main()
