"""The world `down`: one more member, with instances, a volume and an image, has lost power.

Its objects are in a project of their own, which shares the default project's profiles and networks. After the scenario
the member starts again, and must have exactly what it had."""
import os
import subprocess

import worlds

INDEX = 40  # above those of a scenario's own members
NAME = "lost"  # of the member and of its project
IN_PROJECT = f"project={NAME}"
VOLUME = "/1.0/storage-pools/default/volumes/custom/data"
NOTE = f"/1.0/instances/running/files?path=/root/note&{IN_PROJECT}"
SECONDS = 120


def other_image():
    """A small image with another fingerprint than that of busybox_image()."""
    import harness
    path = os.path.join(harness.CURRENT.dir, "other.tar.gz")
    subprocess.run([os.path.join(harness.ROOT, "deploy", "make-busybox-image"), path, NAME], check=True,
                   capture_output=True)
    return path


def fill(member):
    def covey(*words, **options):
        member.covey("--project", NAME, *words, **options)
    member.rest.post("/1.0/projects", {"name": NAME, "config": {"features.profiles": "false"}})
    covey("image", "import", other_image(), "--alias", NAME)
    covey("launch", NAME, "running", "--target", NAME)
    covey("file", "push", "-", "running/root/note", stdin="kept")
    covey("init", "--empty", "stopped", "--target", NAME, stdin="")
    covey("storage", "volume", "create", "default", "data", "--target", NAME)


def instances_on_lost(asked):
    listed = asked.rest.get("/1.0/instances?recursion=1&all-projects=true")
    return sorted((one["project"], one["name"]) for one in listed if one["location"] == NAME)


class MemberDown(worlds.World):
    hidden_member = NAME

    def __init__(self):
        self.cluster = self.lost = None

    def preseed(self, document):
        """The default threshold would only make each scenario wait longer."""
        if "core.trust_password" not in (document.get("config") or {}):
            return document
        return document | {"config": {"cluster.offline_threshold": "11"} | document["config"]}

    def formed(self, cluster):
        import harness
        import leftovers
        self.cluster, self.lost = cluster, cluster.member(INDEX, f"{cluster.prefix}.{INDEX}", None)
        self.lost.name = NAME
        self.lost.start().join(cluster[1])
        fill(self.lost)
        cluster[1].covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
        leftovers.power_off(self.lost, silently=True)
        harness.wait_until(lambda: all(self.status(member) == "Offline" for member in cluster), SECONDS,
                           f"{NAME} to be offline")

    @staticmethod
    def status(asked):
        return asked.rest.get(f"/1.0/cluster/members/{NAME}")["status"]

    def finished(self):
        import harness
        assert self.lost, "the scenario forms no cluster, so this world does not change it"
        self.lost.start(wait=False)
        asked = self.cluster.running()[0]
        harness.wait_until(lambda: asked.rest.request("GET", NOTE).body == b"kept", SECONDS, f"the files on {NAME}")
        assert instances_on_lost(asked) == [(NAME, "running"), (NAME, "stopped")], instances_on_lost(asked)
        assert asked.rest.get(f"{VOLUME}?{IN_PROJECT}")["location"] == NAME
        self.lost.wait_ready()


WORLD = MemberDown()
