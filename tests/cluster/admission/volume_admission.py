"""Every way of creating or changing a custom volume is tried against every rule of the admission."""
import io
import json
import tarfile
import urllib.parse

from harness import (Cluster, RestError, certificate_body, client_certificate, main, needs_covey, refused, test,
                     wait_until)

POOL = "/1.0/storage-pools/default/volumes"
VOLUMES = f"{POOL}/custom"
FITS = {"size": "10MiB"}


def backup(config, snapshots):
    index = {"name": "x", "backend": "dir", "pool": "default", "type": "custom", "snapshots": snapshots,
             "config": {"volume": {"name": "x", "config": config, "content_type": "filesystem"},
                        "volume_snapshots": [{"name": name, "config": {}} for name in snapshots]}}
    data = json.dumps(index).encode()
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        entry = tarfile.TarInfo("backup/index.yaml")
        entry.size = len(data)
        tar.addfile(entry, io.BytesIO(data))
        for name in [f"backup/volume-snapshots/{name}" for name in snapshots] + ["backup/volume"]:
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o711
            tar.addfile(entry)
    return packed.getvalue()


class Paths:
    """Each path asks, as the tenant, for the volume `new` in the project `t`, or changes `old` there. The tenant also
    has the unrestricted project `free`, which holds sources."""

    def __init__(self, cluster, other, tenant):
        self.admin, self.other, self.tenant = cluster[1].rest, other, tenant

    @staticmethod
    def query(target):
        return "?project=t" + (f"&target={target}" if target else "")

    def create(self, config, _snapshots, target):
        self.tenant.post(VOLUMES + self.query(target), {"name": "new", "config": config})

    def update(self, config, _snapshots, _target):
        self.tenant.put(f"{VOLUMES}/old?project=t", {"config": config})

    def restore(self, config, _snapshots, _target):
        self.tenant.put(f"{VOLUMES}/old?project=t", {"restore": "first", "config": config})

    def snapshot(self, _config, _snapshots, _target):
        self.tenant.post(f"{VOLUMES}/old/snapshots?project=t", {"name": "second"})

    def copy(self, config, snapshots, target, name="new", refresh=False):
        source = {"type": "copy", "pool": "default", "project": "free", "name": "source", "volume_only": not snapshots,
                  "refresh": refresh, "replace": refresh}
        self.tenant.post(VOLUMES + self.query(target), {"name": name, "config": config, "source": source})

    def refresh(self, config, snapshots, target):
        self.copy(config, snapshots, target, "old", True)

    def move(self, config, snapshots, target):
        self.admin.post(f"{VOLUMES}?project=free", {"name": "moving", "config": config})
        if snapshots:
            self.admin.post(f"{VOLUMES}/moving/snapshots?project=free", {"name": "s"})
        body = {"name": "new", "project": "t", "to_member": target or ""}
        try:
            self.tenant.post(f"{VOLUMES}/moving?project=free", body)
        except RestError:
            self.admin.delete(f"{VOLUMES}/moving?project=free")
            raise

    def import_(self, config, snapshots, target, client=None):
        (client or self.tenant).post(VOLUMES + self.query(target), backup(config, ["s"] if snapshots else []),
                                     headers={"Content-Type": "application/octet-stream", "X-LXD-name": "new"})

    def migration(self, config, snapshots, target):
        body = {"migration": True, "volume_only": not snapshots}
        offer = self.other.rest.post(f"{VOLUMES}/source", body, wait=False)
        source = {"type": "migration", "mode": "pull", "secrets": offer["metadata"], "volume_only": not snapshots,
                  "operation": f"https://{self.other.core_address}/1.0/operations/{offer['id']}",
                  "certificate": self.other.certificate()}
        try:
            self.tenant.post(VOLUMES + self.query(target), {"name": "new", "config": config, "source": source})
        finally:
            self.other.rest.request("DELETE", f"/1.0/operations/{offer['id']}")


OWN_CONFIG = {"create", "update", "restore", "copy"}
ANY_CONFIG = OWN_CONFIG | {"import_", "migration"}
PLACING = {"create", "copy", "move", "migration"}
# Name, the paths on which a request can break the rule, config, with snapshots, target, the refusal.
RULES = [
    ("count", ANY_CONFIG, FITS | {f"user.{i}": "x" for i in range(1100)}, False, None, "Too many configuration keys"),
    ("length", OWN_CONFIG | {"migration"}, FITS | {"user.a": "x" * 70000}, False, None, "longer than"),
    ("size", ANY_CONFIG, {"size": "much"}, False, None, 'option "size"'),
    ("pattern", ANY_CONFIG, FITS | {"snapshots.pattern": "x" * 63 + "%d"}, False, None, "63 bytes"),
    ("schedule", ANY_CONFIG, FITS | {"snapshots.schedule": "@startup"}, False, None, "snapshots.schedule"),
    ("exclusive keys", ANY_CONFIG, FITS | {"security.shifted": "true", "security.unmapped": "true"}, False, None,
     "mutually exclusive"),
    ("unmapped", ANY_CONFIG | {"move"}, FITS | {"security.unmapped": "true"}, False, None,
     "doesn't allow security.unmapped"),
    ("snapshots", {"snapshot", "copy", "refresh", "move", "import_", "migration"}, FITS, True, None,
     "doesn't allow for snapshot creation"),
    ("target", PLACING | {"import_"}, FITS, False, "node2", "doesn't allow cluster member targeting"),
    ("volatile", OWN_CONFIG, FITS | {"volatile.server.images": "1"}, False, None, "volatile.* keys"),
    ("no size", ANY_CONFIG | {"move"}, {"user.a": "b"}, False, None, '"size"'),
    ("size 0", ANY_CONFIG | {"move"}, {"size": "0"}, False, None, "size"),
    ("limit", ANY_CONFIG | {"move"}, {"size": "101MiB"}, False, None, "limits.disk"),
]
PATHS = ["create", "update", "restore", "snapshot", "copy", "refresh", "move", "import_", "migration"]


def listed(client, query="project=t"):
    return sorted((one["project"], one["name"], one["location"], sorted(one["config"].items()))
                  for one in client.get(f"{POOL}?recursion=1&{query}"))


def check_table(paths, note):
    before = listed(paths.admin)
    wrong = []
    for name, concerned, config, snapshots, target, text in RULES:
        for path in sorted(concerned):
            try:
                getattr(paths, path)(config, snapshots, target)
                wrong.append(f"{path} accepts {name}")
            except RestError as error:
                if text not in error.text:
                    wrong.append(f"{path}, {name}: {error.text}")
            if listed(paths.admin) != before:
                wrong.append(f"{path}, {name}: something has changed")
                paths.admin.request("DELETE", f"{VOLUMES}/new?project=t")
                before = listed(paths.admin)
    assert not wrong, "\n".join(wrong)
    with open(note, encoding="ascii") as file:
        assert file.read() == "after the snapshot", "a refused request has restored the snapshot"


def set_project(admin, **keys):
    config = admin.get("/1.0/projects/t")["config"] | {key.replace("_", "."): value for key, value in keys.items()}
    admin.put("/1.0/projects/t", {"config": config})


def check_groups(paths):
    set_project(paths.admin, restricted_cluster_target="allow")
    paths.admin.post("/1.0/cluster/groups", {"name": "second", "members": ["node2"]})
    set_project(paths.admin, restricted_cluster_groups="second")
    for path in sorted(PLACING | {"import_"}):
        refused((400, 403), 'cluster member: "node1"', getattr(paths, path), FITS, False, "node1")
    paths.create(FITS, False, None)
    assert paths.admin.get(f"{VOLUMES}/new?project=t")["location"] == "node2"
    paths.tenant.delete(f"{VOLUMES}/new?project=t")
    set_project(paths.admin, restricted_cluster_groups="")


def volume_warnings(admin):
    """The messages of unresolved warnings about the stored values of the volume `new`."""
    return [one["last_message"] for one in admin.get("/1.0/warnings?recursion=1&project=t")
            if one["entity_url"].startswith(f"{VOLUMES}/new?") and one["status"] != "resolved"]


def check_accepted(paths):
    """An administrator imports what a tenant may not; with the restrictions lifted, every path works."""
    paths.import_({"size": "0", "snapshots.pattern": "{{ x }}", "zfs.use_refquota": "true"}, True, None, paths.admin)
    assert paths.admin.get(f"{VOLUMES}/new?project=t")["config"] == {"size": "0"}
    wait_until(lambda: volume_warnings(paths.admin), 60, "a warning about the imported volume")
    assert "size" in volume_warnings(paths.admin)[0]
    paths.tenant.patch(f"{VOLUMES}/new?project=t", {"config": {"user.a": "the stored size is not checked again"}})
    paths.tenant.post(f"{VOLUMES}/new?project=t", {"name": "renamed"})
    paths.admin.delete(f"{VOLUMES}/renamed?project=t")
    wait_until(lambda: not volume_warnings(paths.admin), 60, "the resolved warning")
    set_project(paths.admin, restricted_snapshots="allow")
    for path in PATHS:
        foreign = {"volatile.idmap.next": "[]"} if path in ("import_", "migration") else {}
        getattr(paths, path)(FITS | foreign, True, None)
        if path in PLACING | {"import_"}:
            assert paths.tenant.get(f"{VOLUMES}/new?project=t")["config"] == FITS, path
            paths.tenant.delete(f"{VOLUMES}/new?project=t")


def check_all_projects(paths, member):
    paths.admin.post(VOLUMES, {"name": "hidden"})
    paths.admin.post("/1.0/projects", {"name": "sharing", "config": {"features.storage.volumes": "false"}})

    def volumes(client, more=""):
        return [one[:2] for one in listed(client, "all-projects=true" + more) if "/" not in one[1]]
    assert volumes(paths.admin) == [("default", "hidden"), ("free", "source"), ("t", "old")], volumes(paths.admin)
    assert volumes(paths.tenant) == [("free", "source"), ("t", "old")]
    assert volumes(paths.admin, "&filter=" + urllib.parse.quote("name eq old")) == [("t", "old")]
    assert "t,custom,old" in member.lxc("storage", "volume", "list", "default", "--all-projects", "-f", "csv").stdout


@test(240, cost="slow")
def volume_admission():
    needs_covey("rules that LXD does not have")
    cluster = Cluster(2, formed=False)
    cluster.form(driver="btrfs")
    other = cluster.add()
    other.bootstrap()
    admin = cluster[1].rest
    for name in ("t", "free"):
        admin.post("/1.0/projects", {"name": name, "config": {"features.storage.volumes": "true"}})
    for client, project, name, snapshot in ((admin, "t", "old", "first"), (admin, "free", "source", "s"),
                                            (other.rest, "default", "source", "s")):
        client.post(f"{VOLUMES}?project={project}", {"name": name, "config": FITS})
        client.post(f"{VOLUMES}/{name}/snapshots?project={project}", {"name": snapshot})
    note = f"{cluster[1].dir}/storage-pools/default/custom/t_old/note"
    with open(note, "w", encoding="ascii") as file:
        file.write("after the snapshot")
    set_project(admin, restricted="true", limits_disk="100MiB")
    certificate = client_certificate("tenant")
    admin.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(certificate),
                                     "restricted": True, "projects": ["t", "free"]})
    paths = Paths(cluster, other, cluster[1].tls(certificate))
    check_table(paths, note)
    check_groups(paths)
    check_accepted(paths)
    check_all_projects(paths, cluster[1])


main()
