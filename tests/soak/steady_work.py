"""The work of tests/soak/steady. Every round leaves the cluster with the objects that it had before, and uses new names
and other members, so that anything kept per name or per request accumulates."""
import os

import harness
from harness import execute, refused

# With this many writes, the Raft log reaches a snapshot (8,192 entries) at least once in every window of the verdict.
PROFILE_WRITES = 100
CYCLE_ROUNDS = 9  # then every member has received the requests for the instances of every member
FILE = os.urandom(256 << 10)
IMAGE = {"type": "image", "alias": "busybox"}
VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def set_state(rest, name, action):
    rest.put(f"/1.0/instances/{name}/state", {"action": action, "timeout": 30, "force": True})


def download(rest, path):
    reply = rest.request("GET", path)
    assert reply.code == 200, (path, reply.code, reply.body[:200])
    return reply.body


def use_instance(rest, name, number):
    """Runs commands, transfers a file and takes a snapshot."""
    path = f"/1.0/instances/{name}"
    assert execute(rest, name, ["cat"], stdin=FILE) == (0, FILE, b"")
    assert execute(rest, name, ["false"])[0] == 1
    rest.post(f"{path}/files?path=/tmp/f{number}", FILE, headers={"Content-Type": "application/octet-stream"})
    assert download(rest, f"{path}/files?path=/tmp/f{number}") == FILE
    rest.post(f"{path}/snapshots", {"name": f"s{number}"})
    rest.delete(f"{path}/files?path=/tmp/f{number}")
    assert rest.get(f"{path}/state")["status"] == "Running"


def use_volume(rest, name, member):
    target = f"?target={member.name}"
    rest.post(VOLUMES + target, {"name": name})
    rest.post(f"{VOLUMES}/{name}/snapshots{target}", {"name": "s"})
    return {"type": "disk", "pool": "default", "source": name, "path": "/mnt"}


class Work:
    def __init__(self, cluster):
        self.cluster = cluster
        cluster.import_image()
        rest = cluster[1].rest
        rest.patch("/1.0", {"config": {"audit.max_size": "1MiB"}})  # the log reaches this limit during the warm-up
        self.certificate = harness.client_certificate("soak")
        rest.post("/1.0/certificates",
                  {"type": "client", "name": "soak", "certificate": harness.certificate_body(self.certificate)})
        for member in cluster:
            rest.post(f"/1.0/instances?target={member.name}", {"name": f"on-{member.name}", "source": IMAGE})
            set_state(rest, f"on-{member.name}", "start")

    def round(self, number):
        members = self.cluster.members
        entry, holder = members[number % 3], members[number // 3 % 3]
        rest = entry.tls(cert=self.certificate, keep_alive=True) if number % 2 else entry.rest
        events = harness.EventStream(rest)
        try:
            use_instance(rest, f"on-{holder.name}", number)
            rest.delete(f"/1.0/instances/on-{holder.name}/snapshots/s{number}")
            self.instance_life(rest, number, holder, members[(number // 3 + 1) % 3])
            self.writes_and_reads(rest, number)
            entry.covey("list")
            events.wait_for(lambda event: event["metadata"].get("action") == "profile-deleted", 30)
        finally:
            events.close()
            rest.close()

    @staticmethod
    def instance_life(rest, number, holder, other):
        name, path = f"c{number}", f"/1.0/instances/c{number}"
        disk = use_volume(rest, f"v{number}", holder)
        rest.post(f"/1.0/instances?target={holder.name}", {"name": name, "source": IMAGE, "devices": {"data": disk}})
        set_state(rest, name, "start")
        use_instance(rest, name, number)
        set_state(rest, name, "stop")
        rest.put(path, {"restore": f"s{number}"})
        rest.put(path, rest.get(path) | {"devices": {}})
        rest.delete(f"{VOLUMES}/v{number}?target={holder.name}")
        if number % 2:
            rest.post(f"{path}?target={other.name}", {"name": name, "migration": True})
        else:
            rest.post(f"{path}/backups", {"name": "b", "compression_algorithm": "none", "instance_only": True})
            assert download(rest, f"{path}/backups/b/export")
        rest.delete(path)

    @staticmethod
    def writes_and_reads(rest, number):
        profile = f"/1.0/profiles/p{number}"
        rest.post("/1.0/profiles", {"name": f"p{number}"})
        for write in range(PROFILE_WRITES):
            rest.put(profile, {"config": {"user.n": str(write)}})
        rest.delete(profile)
        rest.patch("/1.0", {"config": {"user.round": str(number)}})
        for path in ("instances?recursion=2", "cluster/members?recursion=1", "operations", "images?recursion=1"):
            rest.get(f"/1.0/{path}")
        download(rest, "/1.0/metrics")
        refused(404, "", rest.get, f"/1.0/instances/missing{number}")
        refused(400, "", rest.post, "/1.0/profiles", {"name": f"bad{number}", "config": {"no.such.key": "1"}})

    def finish(self):
        for member in self.cluster:
            set_state(member.rest, f"on-{member.name}", "stop")
