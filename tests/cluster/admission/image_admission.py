"""Every way of creating or changing an image is tried against every rule of the admission; images as people and their
tools write them; cached images and users' copies."""
import hashlib
import io
import json
import os
import tarfile
import urllib.parse

from harness import Cluster, RestError, main, needs_covey, refused, test, wait_until

from image_server import ImageServer

METADATA = "architecture: x86_64\ncreation_date: 1700000000\n"
KIB = 1024


def archive(files, mode="w:gz"):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode=mode) as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def image(size=KIB, metadata=METADATA):
    """A unified image with a unique fingerprint."""
    return archive({"metadata.yaml": metadata if isinstance(metadata, bytes) else metadata.encode(),
                    "rootfs/data": os.urandom(size)})


def upload(client, data, project="default", headers=None):
    headers = {"Content-Type": "application/octet-stream"} | (headers or {})
    client.post(f"/1.0/images?project={project}", data, headers=headers)
    return hashlib.sha256(data).hexdigest()


class Paths:
    """Each path brings an image of `size` bytes with `options` into the project `t`, or changes one there."""

    def __init__(self, member):
        self.member, self.rest = member, member.rest
        self.server = ImageServer(member.host, member.test.dir)
        self.serial = 0
        with open(self.server.certificate, encoding="ascii") as file:
            self.streams = {"type": "image", "protocol": "simplestreams", "server": self.server.url,
                            "certificate": file.read()}
        self.own = {"type": "image", "protocol": "incus", "server": f"https://{member.core_address}",
                    "certificate": member.certificate()}

    def offer(self, alias, size=KIB):
        self.serial += 1
        meta, root = archive({"metadata.yaml": METADATA.encode()}, "w:xz"), archive({"data": os.urandom(size)}, "w:xz")
        return self.server.offer(alias, f"20240101_{self.serial:04}", meta, root)

    def upload(self, options, size):
        headers = {"X-LXD-properties": urllib.parse.urlencode(options.get("properties", {}))}
        if "profiles" in options:
            headers["X-LXD-profiles"] = urllib.parse.urlencode([("profile", name) for name in options["profiles"]])
        upload(self.rest, image(size), "t", headers)

    def push(self, options, size):
        data = image(size)
        fingerprint = hashlib.sha256(data).hexdigest()
        source = {"mode": "push", "fingerprint": fingerprint}
        token = self.rest.post("/1.0/images?project=t", options | {"source": source}, wait=False)
        upload(self.rest, data, "t", {"X-LXD-secret": token["metadata"]["secret"], "X-LXD-fingerprint": fingerprint})

    def download(self, options, size):
        self.offer("download", size)
        self.rest.post("/1.0/images?project=t", options | {"source": self.streams | {"alias": "download"}})

    def copy(self, options, size):
        fingerprint = upload(self.rest, image(size), headers={"X-LXD-public": "1"})
        self.rest.post("/1.0/images?project=t", options | {"source": self.own | {"fingerprint": fingerprint}})

    def copy_again(self, options, _size):
        self.rest.post("/1.0/images?project=t", options | {"source": self.streams | {"fingerprint": self.kept()}})

    def publish(self, options, size):
        self.rest.post("/1.0/instances/c/files?project=t&path=/data", os.urandom(size))
        self.rest.post("/1.0/images?project=t", options | {"source": {"type": "instance", "name": "c"}})

    def refresh(self, _options, size):
        self.offer("kept", size)
        self.rest.post(f"/1.0/images/{self.kept()}/refresh?project=t")

    def update(self, options, _size):
        self.rest.patch(f"/1.0/images/{self.kept()}?project=t", options)

    def kept(self):
        return self.rest.get("/1.0/images/aliases/kept?project=t")["target"]

    def images(self, project="t"):
        return {one["fingerprint"]: one for one in self.rest.get(f"/1.0/images?recursion=1&project={project}")}


CREATING = {"upload", "push", "download", "copy", "publish"}
WITH_OPTIONS = CREATING | {"copy_again", "update"}
# Name, the paths on which a request can break the rule, options, bytes, the refusal. The project has 100 KiB left.
RULES = [
    ("properties", WITH_OPTIONS - {"upload"}, {"properties": {f"{i:x}": "x" for i in range(1025)}}, KIB,
     "more than 1024 properties"),
    ("profiles", WITH_OPTIONS - {"upload"}, {"profiles": ["default"] * 1025}, KIB, "more than 1024 profiles"),
    ("long property", WITH_OPTIONS, {"properties": {"a": "x" * 5000}}, KIB, "Invalid image property"),
    ("alias", WITH_OPTIONS - {"upload", "update"}, {"aliases": [{"name": "a\nb"}]}, KIB, "control characters"),
    ("expiry", WITH_OPTIONS - {"upload"}, {"expires_at": "1960-01-01T00:00:00Z"}, KIB, "expires_at"),
    ("unknown profile", WITH_OPTIONS, {"profiles": ["none"]}, KIB, 'Profile "none" does not exist'),
    ("images add up", CREATING, {}, 150 * KIB, "limits.disk"),
    ("newer version", {"refresh"}, {}, 350 * KIB, "limits.disk"),
]


def check_table(paths):
    rest = paths.rest
    rest.post("/1.0/projects", {"name": "t", "config": {"features.images": "true", "features.profiles": "true"}})
    rest.post("/1.0/profiles?project=t", {"name": "extra"})
    rest.post("/1.0/instances?project=t", {"name": "c", "source": paths.own | {
        "fingerprint": upload(rest, image(), headers={"X-LXD-public": "1"})},
        "devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": "100MiB"}}})
    paths.offer("kept", 200 * KIB)
    rest.post("/1.0/images?project=t", {"source": paths.streams | {"alias": "kept"}, "aliases": [{"name": "kept"}]})
    used = 100 * KIB * KIB + sum(one["size"] for one in paths.images().values())
    rest.patch("/1.0/projects/t", {"config": {"limits.disk": str(used + 100 * KIB)}})
    before = paths.images()
    wrong = []
    for name, concerned, options, size, text in RULES:
        for path in sorted(concerned):
            paths.server.seen.clear()
            try:
                getattr(paths, path)(options, size)
                wrong.append(f"{path} accepts {name}")
            except RestError as error:
                if text not in error.text:
                    wrong.append(f"{path}, {name}: {error.text}")
            if paths.images() != before or any(seen.endswith(".xz") for seen in paths.server.seen):
                wrong.append(f"{path}, {name}: something was downloaded or has changed")
                before = paths.images()
    assert not wrong, "\n".join(wrong)
    for path in sorted(WITH_OPTIONS):
        rest.patch(f"/1.0/images/{paths.kept()}?project=t", {"profiles": ["default"]})
        getattr(paths, path)({"profiles": ["extra"], "properties": {"path": path}}, KIB)
        profiles = [one["profiles"] for one in paths.images().values() if one["properties"].get("path") == path]
        assert profiles == [["extra"]], (path, profiles)
    paths.refresh({}, 200 * KIB)  # fits only because the previous version is deleted
    assert paths.kept() not in before


def check_copy_stays(paths):
    """A user has copied the newer version of a cached image: updating the cached one leaves the copy as it is."""
    source = paths.streams | {"alias": "rolling"}
    cached = paths.offer("rolling")
    paths.rest.post("/1.0/instances", {"name": "r", "source": source})
    second = paths.offer("rolling")
    paths.rest.post(f"/1.0/images/{cached}/refresh")
    assert paths.images("default")[second]["cached"] and paths.images("default")[second]["auto_update"]
    copied = paths.offer("rolling")
    paths.rest.post("/1.0/images", {"source": source})
    paths.rest.post(f"/1.0/images/{second}/refresh")
    images = paths.images("default")
    assert second not in images and not images[copied]["cached"] and not images[copied]["auto_update"], images[copied]


def check_metadata(paths):
    templates = ("templates:\n  /a:\n    when: &id001\n    - create\n    template: a.tpl\n    create_only: y\n"
                 "  /b: &b\n    when: *id001\n    template: a.tpl\n  /c:\n    <<: *b\n")
    head = "architecture: amd64\ncreation_date: "
    usual = "2023-11-14T22:13:20Z"
    dates = ("1700000000.0", "1700000000.734", "1.7e+09", "1_700_000_000", "0x6553F100", "'1700000000'",
             "!!int 1700000000")
    endings = ("expiry_date: -62135596800\n", "expiry_date: 0.0\n", "templates: []\n",
               "expiry_date: NULL\nproperties: Null\n", templates)
    cases = [(head + date + "\n", usual) for date in dates] + [(METADATA + ending, usual) for ending in endings]
    cases += [(METADATA.replace("\n", "\r\n").encode(encoding), usual) for encoding in ("utf-8-sig", "utf-16")]
    cases += [(json.dumps({"architecture": "x86_64", "creation_date": 1.7e9}), usual),
              (head + "202401311200\n", "8383-11-04T18:26:40Z")]
    for metadata, created in cases:
        shown = paths.rest.get(f"/1.0/images/{upload(paths.rest, image(metadata=metadata))}")
        assert shown["created_at"] == created and shown["expires_at"][:4] in ("0001", "1970"), (metadata, shown)
    laughs = "a0: &a0 [x, x]\n" + "".join(f"a{i}: &a{i} [*a{i - 1}, *a{i - 1}]\n" for i in range(1, 40))
    for metadata, text in ((head + "01/02/2024\n", '"01/02/2024"'), (head + "1700000000000\n", "seconds since 1970"),
                           (head + ".nan\n", "seconds since 1970"), (METADATA + laughs, "aliases expanded")):
        refused(400, text, upload, paths.rest, image(metadata=metadata))


def check_streams(paths):
    """Lists that scripts have written, and the name by which the downloader introduces itself."""
    server = paths.server
    meta = archive({"metadata.yaml": METADATA.encode()}, "w:xz")
    offered = [server.offer("odd", serial, meta, archive({"data": os.urandom(KIB)}, "w:xz"))
               for serial in ("20240131_9:30", "20240131_10:05", "20240130_23:59")]
    server.files |= {urllib.parse.quote(path): data for path, data in server.files.items()}
    product = server.products["odd"]
    product |= {"aliases": "odd, spaced ", "requirements": {"cgroup": "v2"}}
    for version in product["versions"].values():
        for item, convert in zip(version["items"].values(), (float, str)):
            item["size"] = convert(item["size"])
    index = json.loads(server.files["/streams/v1/index.json"])["index"]
    index = {"empty": {"datatype": "image-downloads", "path": "streams/v1/missing.json", "products": []}} | index
    agents = []

    def answer(handler):
        agents.append(handler.headers["User-Agent"])
        data = json.dumps({"index": index}).encode()
        handler.send_response(200)
        handler.send_header("Content-Length", str(len(data)))
        handler.end_headers()
        handler.wfile.write(data)
    server.files |= {"/streams/v1/index.json": answer,
                     "/streams/v1/images.json": json.dumps({"products": server.products}).encode()}
    paths.rest.post("/1.0/images", {"source": paths.streams | {"alias": "spaced"}})
    shown = paths.rest.get(f"/1.0/images/{offered[1]}")
    assert shown["created_at"] == "2024-01-31T10:05:00Z" and shown["properties"]["requirements.cgroup"] == "v2", shown
    assert agents == ["covey"], agents


@test(120)
def project_has_its_own_update_interval():
    """A daemon that has just started knows of no earlier update."""
    needs_covey("it restarts the daemon instead of waiting for an hour")
    member = Cluster(1, config={"images.auto_update_interval": "0"})[1]
    paths = Paths(member)
    member.covey("project", "create", "own", "-c", "images.auto_update_interval=1")
    first = paths.offer("rolling")
    for project in "default", "own":
        paths.rest.post(f"/1.0/images?project={project}",
                        {"source": paths.streams | {"alias": "rolling"}, "auto_update": True})
    second = paths.offer("rolling")
    member.restart()
    wait_until(lambda: set(paths.images("own")) == {second}, 60, "the update")
    assert set(paths.images("default")) == {first}
    paths.rest.get("/internal/testing/image-refresh")
    assert set(paths.images("default")) == {second}


@test(240)
def image_admission():
    needs_covey("rules that LXD does not have")
    paths = Paths(Cluster(1)[1])
    check_table(paths)
    check_copy_stays(paths)
    check_metadata(paths)
    check_streams(paths)


main()
