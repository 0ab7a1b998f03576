"""A tenant can use the images, profiles and volumes that its project shares, but cannot change them. Nor does it get
another project's image by naming its fingerprint."""
import pathlib

from grants import holder
from harness import Cluster, busybox_image, main, needs_covey, refused, test
from image_server import ImageServer, split

VOLUMES = "/1.0/storage-pools/default/volumes/custom"
RAW = {"Content-Type": "application/octet-stream"}
SHARING = {"features.images": "false", "features.profiles": "false", "features.storage.volumes": "false"}
DISK = {"type": "disk", "pool": "default", "source": "data", "path": "/data"}


def writes(fingerprint):
    image, alias, volume = f"/1.0/images/{fingerprint}", "/1.0/images/aliases/busybox", f"{VOLUMES}/data"
    text = {"description": "changed"}
    return [
        ("POST", "/1.0/images", pathlib.Path(busybox_image()).read_bytes(), RAW),
        ("POST", "/1.0/images", {"source": {"type": "instance", "name": "c1"}}),
        ("POST", "/1.0/images", {"source": {"mode": "push", "fingerprint": "a" * 64}}),
        ("PATCH", image, {"public": True}), ("POST", f"{image}/refresh", {}), ("DELETE", image, None),
        ("POST", "/1.0/images/aliases", {"name": "new", "target": fingerprint}),
        ("PATCH", alias, text), ("POST", alias, {"name": "new"}), ("DELETE", alias, None),
        ("POST", "/1.0/profiles", {"name": "new"}), ("PATCH", "/1.0/profiles/p", text),
        ("POST", "/1.0/profiles/p", {"name": "new"}), ("DELETE", "/1.0/profiles/p", None),
        ("POST", VOLUMES, {"name": "new"}),
        ("POST", VOLUMES, bytes(4096), RAW | {"X-LXD-type": "iso", "X-LXD-name": "i"}),
        ("PATCH", volume, text), ("POST", volume, {"name": "new"}), ("DELETE", volume, None),
        ("POST", f"{volume}/snapshots", {"name": "new"}), ("DELETE", f"{volume}/snapshots/s", None),
        ("POST", f"{volume}/backups", {"name": "new"}),
        ("POST", f"{volume}/files?path=/f", b"changed"), ("DELETE", f"{volume}/files?path=/f", None),
        ("PATCH", "/1.0/instances/c1", {"devices": {"data": DISK}})]


def check_read_only(member, tenant, fingerprint):
    admin = member.rest
    admin.post("/1.0/profiles", {"name": "p"})
    admin.post(VOLUMES, {"name": "data"})
    admin.post(f"{VOLUMES}/data/files?path=/f", b"kept")
    admin.post(f"{VOLUMES}/data/snapshots", {"name": "s"})
    tenant.post("/1.0/instances?project=team", {"name": "c1", "source": {"type": "image", "alias": "busybox"}})
    for method, path, *rest in writes(fingerprint):
        reply = tenant.request(method, f"{path}{'&' if '?' in path else '?'}project=team", *rest)
        assert reply.code == 403 and "read-only" in reply.json["error"], (method, path, reply.body)
    tenant.post(f"{VOLUMES}?project=own", {"name": "mine"})
    refused(403, "read-only", tenant.post, f"{VOLUMES}/mine?project=own", {"name": "mine", "project": "team"})
    refused(403, "read-only", tenant.patch, "/1.0/profiles/default?project=half", {"devices": {"data": DISK}})

    assert tenant.request("GET", f"{VOLUMES}/data/files?project=team&path=/f").body == b"kept"
    assert tenant.request("GET", f"/1.0/images/{fingerprint}/export?project=team").code == 200
    tenant.patch("/1.0/instances/c1?project=team", {"devices": {"data": DISK | {"readonly": "true"}}})
    tenant.patch("/1.0/storage-pools/default/volumes/container/c1?project=team", {"description": "its own"})
    admin.patch("/1.0/instances/c1?project=team", {"devices": {"data": DISK}})
    tenant.patch("/1.0/instances/c1?project=team", {"description": "keeps its disk"})
    holder(member, "both", None, ("team", "default")).client(member).delete("/1.0/profiles/p?project=team")


def check_claimed_fingerprint(member, tenant):
    server = ImageServer(member.host, member.test.dir)
    fingerprint = server.offer("tiny", "20240101_0000", *split(busybox_image()))
    source = {"type": "image", "protocol": "simplestreams", "server": server.url, "alias": "tiny",
              "certificate": pathlib.Path(server.certificate).read_text(encoding="ascii")}
    member.rest.post("/1.0/images", {"source": source | {"alias": fingerprint}})
    files = dict(server.files)
    server.files |= {path: bytes(len(data)) for path, data in files.items() if path.endswith("root.tar.xz")}
    refused((400, 500), "", tenant.post, "/1.0/images?project=own", {"source": source})
    assert tenant.get("/1.0/images?project=own") == []
    server.files |= files
    tenant.post("/1.0/images?project=own", {"source": source})
    assert tenant.get(f"/1.0/images/{fingerprint}?project=own")


@test(240)
def shared_objects_are_read_only():
    needs_covey("LXD lets tenants change them")
    cluster = Cluster(1)
    member = cluster[1]
    for name, config in (("team", SHARING), ("own", {}), ("half", {"features.storage.volumes": "false"})):
        member.rest.post("/1.0/projects", {"name": name, "config": config})
    tenant = holder(member, "tenant", None, ("team", "own", "half")).client(member)
    check_read_only(member, tenant, cluster.import_image())
    check_claimed_fingerprint(member, tenant)


main()
