"""Copies that are kept from a list and a watch stay equal to new lists, and show a tenant nothing of other projects.

Whatever a tenant must not see has SECRET in its name."""
import functools
import itertools
import os
import random
import time

from background import SHORT_OFFLINE, speed_up
from grants import holder
from harness import Cluster, busybox_image, certificate_body, client_certificate, main, needs_covey, test, wait_until
from host_cluster import HostCluster
from namespaces import inside
from rest import EventStream, RestError
from watched_copy import WatchedCopy

ROUNDS = int(os.environ.get("COVEY_ROUNDS", "1"))
SECONDS = 90
SECRET = "secret"
SHARING = {f"features.{name}": "false" for name in ("images", "profiles", "storage.volumes")}
PROJECTS = ("default", "shop", "farm", SECRET)  # shop uses the objects of default
ROOT = {"root": {"type": "disk", "path": "/", "pool": "default"}}
VOLUMES = "/1.0/storage-pools/default/volumes/custom"


class Walk:
    def __init__(self, cluster, seed):
        self.cluster, self.chance, self.numbers = cluster, random.Random(seed), itertools.count(1)
        self.copies = {}
        self.rest.post("/1.0/projects", {"name": "shop", "config": SHARING})
        for project in ("farm", SECRET):
            self.rest.post("/1.0/projects", {"name": project})
        for project in ("shop", "farm"):
            tenant = holder(cluster[1], project, {project: "operator"})
            with inside(self.asked):
                self.copies[project] = WatchedCopy(lambda tenant=tenant: tenant.client(self.asked), project)
        for project in ("default", None):
            self.copies[f"admin in {project or 'all'}"] = WatchedCopy(lambda: self.rest, project)

    @property
    def asked(self):
        return self.cluster.running()[-1]

    @property
    def rest(self):
        return self.asked.rest

    def differences(self, copy):
        with inside(self.asked):
            return copy.differences()

    def check(self, step):
        for name, copy in self.copies.items():
            deadline = time.monotonic() + SECONDS / 3
            while wrong := self.differences(copy):
                assert time.monotonic() < deadline, "\n".join([f"{name}, after {step}:", *wrong, str(copy.events[-5:])])
                time.sleep(0.1)
        for tenant in ("shop", "farm"):
            assert not self.copies[tenant].mentions(SECRET), (tenant, self.copies[tenant].mentions(SECRET))

    def name(self, is_secret=False):
        return f"{SECRET if is_secret else 'n'}{next(self.numbers)}"

    def project(self, *other_than):
        return self.chance.choice([one for one in PROJECTS if one not in other_than])

    def member(self, *other_than):
        return self.chance.choice([one.name for one in self.cluster.running() if one.name not in other_than])

    def instance(self, project, member, **fields):
        """Returns the path of a new instance."""
        name = self.name(project in ("default", SECRET))
        self.rest.post(f"/1.0/instances?project={project}&target={member}",
                       {"name": name, "source": {"type": "none"}, "devices": ROOT} | fields)
        return f"/1.0/instances/{name}"

    def pool(self):
        name = self.name()
        for member in self.cluster:
            self.rest.post(f"/1.0/storage-pools?target={member.name}", {"name": name, "driver": "dir"})
        self.rest.post("/1.0/storage-pools", {"name": name, "driver": "dir"})
        return name


# A story yields after each step, and the steps of all stories are shuffled.

def named_object(walk, collection, query="", is_secret=False, renames=True, **fields):
    name = walk.name(is_secret)
    yield walk.rest.post(f"{collection}{query}", {"name": name} | fields)
    if renames:
        name, former = walk.name(is_secret), name
        yield walk.rest.post(f"{collection}/{former}{query}", {"name": name})
    yield walk.rest.delete(f"{collection}/{name}{query}")


def objects_of_projects(walk):
    for collection in ("/1.0/profiles", "/1.0/network-acls"):
        for project in ("shop", walk.project("shop")):
            yield from named_object(walk, collection, f"?project={project}",
                                    project == SECRET and collection == "/1.0/profiles")


def objects_of_the_server(walk):
    for collection in ("cluster/groups", "auth/groups", "auth/identity-provider-groups"):
        yield from named_object(walk, f"/1.0/{collection}", is_secret=collection != "cluster/groups")
    body = {"type": "client", "name": SECRET, "certificate": certificate_body(client_certificate(walk.name()))}
    location = walk.rest.request("POST", "/1.0/certificates", body).headers["Location"]
    yield
    yield walk.rest.delete(location)


def project_story(walk):
    name, new_name = walk.name(True), walk.name(True)
    yield walk.rest.post("/1.0/projects", {"name": name})
    for value in ("false", "true"):
        yield walk.rest.patch(f"/1.0/projects/{name}", {"config": {"features.profiles": value}})
    yield walk.rest.post(f"/1.0/projects/{name}", {"name": new_name})
    yield walk.rest.delete(f"/1.0/projects/{new_name}")


def image_story(walk):
    project = walk.project()
    alias = walk.name(project == SECRET)
    yield walk.asked.covey("image", "import", busybox_image(), "--alias", alias, "--project", project)
    fingerprint = walk.rest.get(f"/1.0/images/aliases/{alias}?project={project}")["target"]
    yield from named_object(walk, "/1.0/images/aliases", f"?project={project}", project == SECRET, target=fingerprint)
    yield walk.rest.delete(f"/1.0/images/{fingerprint}?project={project}")  # and its alias


def zone_story(walk):
    zone, query = f"{walk.name(True)}.example", f"?project={walk.project()}"
    yield walk.rest.post(f"/1.0/network-zones{query}", {"name": zone})
    yield from named_object(walk, f"/1.0/network-zones/{zone}/records", query, renames=False)
    yield walk.rest.post(f"/1.0/network-zones/{zone}/records{query}", {"name": "www"})
    yield walk.rest.delete(f"/1.0/network-zones/{zone}{query}")


def network_story(walk):
    name = walk.name()
    for member in walk.cluster:
        yield walk.rest.post(f"/1.0/networks?target={member.name}", {"name": name})
    yield walk.rest.post("/1.0/networks", {"name": name, "config": {"ipv4.address": "10.66.0.1/24",
                                                                    "ipv6.address": "none"}})
    yield walk.rest.post(f"/1.0/networks/{name}/forwards?project=shop", {"listen_address": "192.0.2.1"})
    yield walk.rest.delete(f"/1.0/networks/{name}/forwards/192.0.2.1")
    yield walk.rest.post(f"/1.0/networks/{name}/forwards", {"listen_address": "192.0.2.2"})
    yield walk.rest.delete(f"/1.0/networks/{name}")


def instance_story(walk):
    project, member = walk.project(), walk.member()
    path = walk.instance(project, member)
    yield
    yield from named_object(walk, f"{path}/snapshots", f"?project={project}")
    yield from named_object(walk, f"{path}/backups", f"?project={project}")
    yield walk.rest.post(f"{path}/snapshots?project={project}", {"name": "kept"})
    pool = walk.pool()
    for change in walk.chance.sample(["name", "member", "pool", "project", "project", "member project"], 6):
        former = project
        project = walk.project(project) if "project" in change else project
        member = walk.member(member) if "member" in change else member
        name = walk.name(project in ("default", SECRET)) if change not in ("member", "pool") else path.split("/")[-1]
        body = {"name": name, "migration": change != "name", "pool": pool if change == "pool" else "",
                "project": project if project != former else ""}
        yield walk.rest.post(f"{path}?project={former}" + f"&target={member}" * ("member" in change), body)
        path = f"/1.0/instances/{name}"
    other, source = walk.project(), {"type": "copy", "source": name, "project": project}
    copy = walk.instance(other, walk.member(), source=source)
    yield
    yield walk.rest.post(f"{path}/snapshots?project={project}", {"name": "later"})
    yield walk.rest.put(f"{path}?project={project}", {"restore": "later"})
    yield walk.rest.delete(f"{path}/snapshots/kept?project={project}")
    yield walk.rest.post(f"/1.0/instances?project={other}",
                         {"name": copy.split("/")[-1], "source": source | {"refresh": True}})
    yield walk.rest.delete(f"{path}?project={project}")
    yield walk.rest.delete(f"{copy}?project={other}")
    yield walk.rest.delete(f"/1.0/storage-pools/{pool}")


def volume_story(walk):
    project, member, volumes = walk.project(), walk.member(), VOLUMES
    name = walk.name(project == SECRET)
    yield walk.rest.post(f"{volumes}?project={project}&target={member}", {"name": name})
    for children in ("snapshots", "backups"):
        yield from named_object(walk, f"{volumes}/{name}/{children}", f"?project={project}")
    yield walk.rest.post(f"{volumes}/{name}/snapshots?project={project}", {"name": "kept"})
    yield walk.rest.patch(f"{volumes}/{name}?project={project}", {"description": "new"})
    pool = walk.pool()
    for change in walk.chance.sample(["name", "member", "pool", "project"], 4):
        url, body = f"{volumes}/{name}?project={project}", {}
        if change == "project":
            project = body["project"] = walk.project("shop", project, "default" if project == "shop" else "")
        elif change == "pool":
            volumes, body["pool"] = f"/1.0/storage-pools/{pool}/volumes/custom", pool
        if change == "member":
            member = walk.member(member)
            yield walk.asked.covey("storage", "volume", "move", *[f"{volumes.split('/')[3]}/{name}"] * 2,
                                   "--project", project, "--destination-target", member)
        else:
            name = walk.name(project == SECRET)
            yield walk.rest.post(url, body | {"name": name})
    yield walk.rest.delete(f"{volumes}/{name}?project={project}")
    yield walk.rest.delete(f"/1.0/storage-pools/{pool}")


def evacuation_story(walk):
    """An instance takes its volume along. Nothing else may move, so this story is told alone."""
    project, member = walk.project(), walk.member()
    volume = walk.name(project == SECRET)
    walk.rest.post(f"{VOLUMES}?project={project}&target={member}", {"name": volume})
    disk = {"data": {"type": "disk", "pool": "default", "source": volume, "path": "/mnt"}}
    path = walk.instance(project, member, devices=ROOT | disk, config={"volumes.follow": "true"})
    yield
    for action in ("evacuate", "restore"):
        yield walk.rest.post(f"/1.0/cluster/members/{member}/state", {"action": action})
        assert (walk.rest.get(f"{VOLUMES}/{volume}?project={project}")["location"] == member) == (action == "restore")
    yield walk.rest.delete(f"{path}?project={project}")
    yield walk.rest.delete(f"{VOLUMES}/{volume}?project={project}")


def has_status(walk, member, *statuses):
    try:
        return walk.rest.get(f"/1.0/cluster/members/{member.name}")["status"] in statuses
    except RestError:  # there is no leader yet
        return False


def outage_story(walk, victim, returns):
    project = walk.project()
    volume = walk.name(project == SECRET)
    walk.rest.post(f"{VOLUMES}?project={project}&target={victim.name}", {"name": volume})
    disk = {"data": {"type": "disk", "pool": "default", "source": volume, "path": "/mnt"}}
    path = walk.instance(project, victim.name, devices=ROOT | disk,
                         config={"volumes.follow": "true", "replica.members": "1", "replica.schedule": "0 0 1 1 *"})
    walk.rest.post(f"{path}/snapshots?project={project}", {"name": "kept"})
    for other in PROJECTS:
        walk.instance(other, victim.name)
    walk.rest.post(f"{VOLUMES}?target={victim.name}", {"name": walk.name()})
    yield walk.rest.post(f"{path}/replicas?project={project}")
    victim.kill()
    yield wait_until(lambda: has_status(walk, victim, "Offline"), SECONDS, "an offline member")
    yield from named_object(walk, "/1.0/profiles", "?project=shop")
    yield walk.rest.post(f"{path}/replicas/promote?project={project}", {"host_is_off": True})
    if returns:
        victim.start()
        yield wait_until(lambda: has_status(walk, victim, "Online"), SECONDS, "the member's return")
    else:
        yield walk.rest.delete(f"/1.0/cluster/members/{victim.name}?force=1&host_is_off=1")


def tell(walk, *stories):
    running = [(getattr(story, "func", story).__name__, story(walk), itertools.count(1)) for story in stories]
    while running:
        name, story, steps = chosen = walk.chance.choice(running)
        if next(story, chosen) is chosen:
            running.remove(chosen)
        else:
            walk.check(f"step {next(steps)} of {name}")


@test(600 * ROUNDS, cost="slow")
def list_and_watch_agree():
    needs_covey("LXD cannot resume a watch")
    seed = int(os.environ.get("COVEY_SEED", random.randrange(1 << 30)))
    print(f"COVEY_SEED={seed}", flush=True)
    speed_up()
    cluster = HostCluster(3, config=SHORT_OFFLINE)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    walk = Walk(cluster, seed)
    for _ in range(ROUNDS):
        tell(walk, objects_of_projects, objects_of_the_server, project_story, image_story, zone_story, network_story,
             instance_story, volume_story)
    tell(walk, evacuation_story)
    tell(walk, functools.partial(outage_story, victim=cluster.leader(), returns=True))
    tell(walk, functools.partial(outage_story, victim=walk.chance.choice(list(cluster)), returns=False))


def told(events, mark, member):
    """The events since the last call."""
    member.rest.post("/1.0/cluster/groups", {"name": mark})
    events.wait_for(lambda event: event["metadata"]["source"].endswith(mark), SECONDS)
    *found, _ = events.events
    events.events.clear()
    return [event["metadata"] for event in found if not event["metadata"]["action"].startswith("warning-")]


@test(120)
def events_reach_every_list():
    """What a tenant learns of a move, of the objects that it shares, and of a change that is too large."""
    needs_covey("these events are covey's own")
    member = Cluster(1)[1]
    rest = member.rest
    rest.post("/1.0/storage-pools", {"name": "closed", "driver": "dir"})
    rest.post("/1.0/projects", {"name": "shop", "config": SHARING | {"limits.disk.pool.closed": "0"}})
    rest.post("/1.0/projects", {"name": SECRET})
    rest.post("/1.0/instances?project=shop", {"name": "web", "source": {"type": "none"}, "devices": ROOT})
    tenant = holder(member, "shop", {"shop": "operator"}).client(member)
    events = EventStream(tenant, "lifecycle", "&all-projects=true")

    rest.post("/1.0/instances/web?project=shop", {"name": SECRET, "migration": True, "project": SECRET})
    rest.post(f"/1.0/instances/{SECRET}?project={SECRET}", {"name": "db", "migration": True, "project": "shop"})
    assert [(one["action"], one["source"], one["context"]) for one in told(events, "moves", member)] == [
        ("instance-deleted", "/1.0/instances/web?project=shop", {"moved": True}),
        ("instance-created", "/1.0/instances/db?project=shop", {"moved": True, "type": "container"})]

    rest.post("/1.0/profiles", {"name": "theirs"})
    rest.post(f"/1.0/profiles?project={SECRET}", {"name": SECRET})
    holder(member, "both", {"shop": "operator", "default": "operator"}).client(member).post(
        "/1.0/profiles?project=shop", {"name": "ours"})
    rest.patch("/1.0/storage-pools/closed", {"description": "hidden from shop"})
    theirs, ours = told(events, "profiles", member)
    assert theirs == {"action": "profile-created", "source": "/1.0/profiles/theirs?project=shop"}, theirs
    assert ours["source"] == "/1.0/profiles/ours?project=shop" and ours["requestor"]["protocol"] == "tls", ours

    member.admin("sql", "global", "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)"
                 " INSERT INTO profiles (project_id, name) SELECT 1, 'many' || i FROM n")
    assert told(events, "many", member) == [{"action": "lists-changed", "source": "/1.0"}]


main()
