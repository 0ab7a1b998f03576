"""An instance is backed up with its volumes and its configuration, and scheduled backups wait for their turn."""
import json
import os
import pathlib
import tarfile

import yaml

from background import speed_up
from clock import Clock
from crashes import allow_crashes, crash_during, waiting_at
from exact_copies import sql
from harness import Cluster, busybox_image, main, test, volumes_in, wait_until
from s3_server import S3Server

SECONDS = 90
VOLUMES = ("a", "b")
TO_TARGET = {"target": {"name": "off"}}


def start_server():
    """A standalone server with the pool `default`, and an unencrypted target."""
    speed_up(10)
    cluster, clock = Cluster(0, formed=False), Clock()
    server = allow_crashes(cluster.add(start=False))
    server.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    server.start()
    bucket = S3Server(f"{cluster.prefix}.50", tls=False)
    server.rest.patch("/1.0", {"config": bucket.config("off", encryption_key="none") |
                               {"backups.compression_algorithm": "none"}})
    server.covey("storage", "create", "default", "dir")
    server.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    return server, bucket, clock


def file_in(bucket, key, name):
    with tarfile.open(bucket.bucket / key) as tar:
        return tar.extractfile(name).read()


def wait_idle(server):
    def is_idle():
        return not any(sql(server, f"SELECT id FROM {rows}") for rows in (
            "scheduled_runs WHERE start_at > 0 OR operation <> ''", "backups", "volume_copies"))
    wait_until(is_idle, SECONDS, "the end of all backups")


class Service:
    """A running container with two volumes. All three have the file `state`."""

    def __init__(self, server, bucket, name, pool):
        self.server, self.bucket, self.name, self.pool = server, bucket, name, pool
        server.covey("launch", "busybox", name, "-s", pool)
        for volume in VOLUMES:
            server.covey("storage", "volume", "create", pool, volume)
            server.covey("storage", "volume", "attach", pool, volume, name, f"/{volume}")
        self.root = f"/proc/{server.rest.get(f'/1.0/instances/{name}/state')['pid']}/root"
        server.covey("exec", name, "--", "touch", *(f"/{place}/state" for place in ("root", *VOLUMES)))

    def write(self, state):
        for place in ("root", *VOLUMES):
            with open(f"{self.root}/{place}/state", "r+", encoding="ascii") as file:
                file.write(state)

    def begin_backup(self):
        return self.server.rest.post(f"/1.0/instances/{self.name}/backups", TO_TARGET, wait=False)

    def stored_states(self):
        """Of the newest backup: the instance's, and those of the volumes that have its time."""
        wait_idle(self.server)
        wait_until(lambda: not volumes_in(f"{self.server.dir}/storage-pools/{self.pool}/snapshots"), SECONDS,
                   "the removal of the temporary snapshots")
        key = self.bucket.objects(f"/instance/default/{self.name}/")[-1]
        volumes = self.bucket.objects(os.path.basename(key).split("_")[0])
        return b" ".join([file_in(self.bucket, key, "backup/container/rootfs/root/state")] +
                         [file_in(self.bucket, one, "backup/volume/state") for one in volumes if "/volume/" in one])

    def states_with_change(self):
        """The files change after the first volume was stored."""
        self.write("old")
        with waiting_at(self.server, "backup:volume-stored", self.begin_backup):
            assert not os.listdir(f"{self.server.dir}/backups"), "the first file is still there"
            self.write("new")
        return self.stored_states()


def check_crashes(service):
    """A complete capture outlasts the daemon. An incomplete one is taken again."""
    for point, wanted in (("backup:volume-stored", b"old old old"), ("snapshot:one-of-several", b"new new new")):
        service.write("old")
        crash_during(service.server, point, service.begin_backup)
        service.write("new")
        service.server.start()
        assert service.stored_states() == wanted, point
    assert service.server.rest.get(f"/1.0/instances/{service.name}")["status"] == "Running"


@test(300, cost="costly")
def backup_sets_show_one_instant():
    server, bucket, _ = start_server()
    server.covey("image", "import", busybox_image(), "--alias", "busybox")
    server.covey("storage", "create", "fast", "btrfs", "size=512MiB")
    service = Service(server, bucket, "c1", "fast")
    assert service.states_with_change() == b"old old old"
    check_crashes(service)
    service = Service(server, bucket, "c2", "default")
    assert service.states_with_change() == b"old old old"
    server.covey("config", "set", "c2", "backups.freeze=false")
    assert service.states_with_change() == b"new old new"
    server.covey("config", "set", "c2", "backups.freeze=true")
    assert service.states_with_change() == b"old old old"
    assert len(server.covey("backup", "create", "off", "c2").stdout.split()) == 3
    assert len(server.covey("backup", "create", "off", "c2", "--no-volumes").stdout.split()) == 1


@test(120)
def backups_carry_their_configuration():
    server, bucket, _ = start_server()
    for command in ("profile create web", "profile set web limits.cpu=1", "profile create unused",
                    "network acl create inner", "network acl create unused",
                    "network create net ipv4.address=10.77.0.1/24 ipv6.address=none bgp.peers.r.address=10.77.0.9 "
                    "bgp.peers.r.asn=65001 bgp.peers.r.password=hunter2 security.acls=inner",
                    "profile device add web eth0 nic network=net", "init --empty c1 -p default -p web",
                    "storage volume create default data user.owner=shop", "storage volume attach default data c1 /data",
                    "auth group create team", "auth group permission add team project default operator"):
        server.covey(*command.split())
    key, volume_key = server.covey("backup", "create", "off", "c1").stdout.split()
    text = yaml.safe_load(file_in(bucket, key, "backup/index.yaml"))["dependencies"]
    needs = json.loads(text)
    names = {field: [one["name"] for one in needs[field]] for field in ("projects", "profiles", "networks", "acls")}
    assert names == {"projects": ["default"], "profiles": ["default", "web"], "networks": ["net"], "acls": ["inner"]}
    assert needs["profiles"][1]["config"] == {"limits.cpu": "1"} and "hunter2" not in text
    volume, = needs["volumes"]
    assert (volume["key"], volume["config"]["user.owner"]) == (volume_key, "shop"), volume

    alone = server.covey("backup", "create", "off", "default/data").stdout.strip()
    sets = {one["key"]: one["set"] for one in server.rest.get("/1.0/backup-targets/off/backups")}
    assert sets == {key: key, volume_key: key, alone: "", needs["configuration"]: ""}, sets

    catalog = json.loads(pathlib.Path(bucket.bucket, needs["configuration"]).read_text(encoding="utf-8"))
    assert [one["entitlement"] for group in catalog["auth_groups"] for one in group["permissions"]] == ["operator"]
    assert catalog["instances"][0]["profiles"] == ["default", "web"]
    assert (catalog["volumes"][0]["content_type"], catalog["volumes"][0]["config"]) == ("filesystem", volume["config"])

    server.covey("config", "set", f"core.https_address={server.address}")
    server.covey("cluster", "enable", "node1")
    assert server.covey("backup", "create", "off", "c1").stdout.split("/")[0] == key.split("/")[0]


def scheduled_backup(server, path, query=""):
    return server.rest.post(f"/1.0/{path}/backups{query}", TO_TARGET | {"scheduled": True})["metadata"]["key"]


@test(120)
def retention_keeps_sets_of_deleted_projects():
    server, bucket, _ = start_server()
    for command in ("project create guest -c features.profiles=false -c features.storage.volumes=false",
                    "storage volume create default data", "init --empty c1 --project guest",
                    "storage volume attach default data c1 /data --project guest",
                    "config set c1 backups.schedule=@yearly backups.target=off --project guest"):
        server.covey(*command.split())
    scheduled_backup(server, "instances/c1", "?project=guest")
    of_set, = bucket.objects("/volume/")
    server.covey("delete", "c1", "--project", "guest")
    server.covey("project", "delete", "guest")
    server.covey("storage", "volume", "set", "default", "data", "backups.keep=1")
    keys = [scheduled_backup(server, "storage-pools/default/volumes/custom/data") for _ in range(2)]
    assert bucket.objects("/volume/") == [of_set, keys[1]]
    assert "volume default/copy-data: new" in server.covey("backup", "recover", "off", "c1", "copy", "--project",
                                                           "guest").stdout


def replace_objects(bucket, objects):
    """None deletes one."""
    bucket.stop()
    for key, data in objects.items():
        path = bucket.bucket / key
        path.parent.mkdir(parents=True, exist_ok=True)
        if data is None:
            path.unlink()
        else:
            path.write_bytes(data)
    bucket.start()


def check_clone(server, bucket, key, own, other):
    """A server from the same disk image uses the former ID: with another c1, and then with a copy of this one."""
    year = os.path.basename(key)[:4]
    earlier, later = (key.replace(f"/c1/{year}", f"/c1/{int(year) + offset}") for offset in (-1, 1))
    for objects in ({earlier: other}, {earlier: own, later: own}):
        replace_objects(bucket, objects)
        newest = scheduled_backup(server, "instances/c1")
        assert bucket.objects("/c1/") == sorted([newest, *objects])
    plan = server.rest.post("/1.0/backup-targets/off/recover", {"source": "c1", "in_place": True, "dry_run": True},
                            wait=False)["plan"]
    assert plan["objects"][0]["key"] == newest, plan
    replace_objects(bucket, {earlier: None, later: None})


@test(120)
def backups_under_a_former_id():
    """Version 0.2 gave a server a new ID when it became a cluster, and did not record the former one in the target."""
    server, bucket, _ = start_server()
    for name in ("c1", "c2"):
        server.covey("init", "--empty", name, "-c", "backups.keep=1")
    old = [scheduled_backup(server, f"instances/{name}") for name in ("c1", "c2")]
    contents = [(bucket.bucket / key).read_bytes() for key in old]
    server.covey("config", "set", f"core.https_address={server.address}")
    server.covey("cluster", "enable", "node1")
    sql(server, "UPDATE cluster SET former_backup_id = backup_id, backup_id = ''")
    new = scheduled_backup(server, "instances/c1")
    assert new.split("/")[0] != old[0].split("/")[0] and bucket.objects("/instance/") == sorted([new, old[1]])
    check_clone(server, bucket, old[0], *contents)
    server.covey("rename", "c2", "renamed")
    server.covey("backup", "recover", "off", "renamed", "copy")

    for name in ("c1", "renamed", "copy"):
        server.covey("delete", name)
    assert server.covey("backup", "restore", "off", "--dry-run").stdout.count(": backup of") == 2
    key = bucket.objects(new.split("/")[0] + "/configuration/")[-1]
    catalog = json.loads((bucket.bucket / key).read_bytes())
    del catalog["former_cluster"]
    replace_objects(bucket, {key: json.dumps(catalog).encode()})
    server.covey("backup", "restore", "off")
    assert server.covey("list", "-f", "csv", "-c", "n").stdout.split() == ["c1", "c2"]


@test(300, cost="costly")
def scheduled_backups_queue():
    server, bucket, clock = start_server()
    names = ["c1", "c2", "c3", "gone"]
    for name in names:
        server.covey("init", "--empty", name)
    server.covey("snapshot", "c1", "early")
    for name, keys in (("data", []), ("cache", ["backups.schedule=@never"])):
        server.covey("storage", "volume", "create", "default", name, *keys)
        server.covey("storage", "volume", "attach", "default", name, "c1", f"/{name}")
    server.covey("profile", "set", "default", "backups.schedule=0 * * * *", "backups.target=off",
                 "backups.snapshots=false")

    def stored():
        wait_idle(server)
        return sorted(key.split("/")[-2] for key in bucket.objects(".scheduled") if "/configuration/" not in key)

    # One runs, and the others wait: also through a restart that is too late to catch up on the schedule.
    with waiting_at(server, "backup:made", clock.next_hour):
        assert sql(server, "SELECT count(*), sum(operation <> '') FROM scheduled_runs") == [[4, 1]]
        server.covey("delete", "gone")
        server.kill()
    clock.set(30)
    server.start()
    assert stored() == ["c1", "c2", "c3", "data"]
    with tarfile.open(bucket.bucket / bucket.objects("/c1/")[0]) as tar:
        assert not [name for name in tar.getnames() if "early" in name]

    server.rest.patch("/1.0", {"config": {"backups.target.off.secret_key": "wrong"}})
    clock.next_hour()
    wait_until(lambda: sql(server, "SELECT count(*) FROM scheduled_runs WHERE failures > 0") == [[3]], SECONDS,
               "three failures")
    server.rest.patch("/1.0", {"config": bucket.config("off", encryption_key="none")})
    clock.set(30)
    assert stored() == ["c1", "c1", "c2", "c2", "c3", "c3", "data", "data"]


main()
