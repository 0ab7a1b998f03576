"""Creates objects with as few fields as possible in projects with different features, and records their defaults."""
from differential_servers import ROOT_DISK
from differential_values import NO_ADDRESSES, REFUSED
from harness import RestError, busybox_image

FEATURES = ("features.images", "features.profiles", "features.storage.volumes")
# The configuration with which each project is created.
PROJECTS = {
    "unset": {},
    "shared": dict.fromkeys(FEATURES, "false"),
    "own-profiles": {"features.images": "false", "features.profiles": "yes", "features.storage.volumes": "off"},
    "own-images": {"features.images": "1", "features.profiles": "false", "backups.compression_algorithm": "none",
                   "images.compression_algorithm": "none"},
    "restricted": {"restricted": "true", "features.networks": "true"},
}
GZIP = b"\x1f\x8b"
VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def observations(rest, project, image):
    """Yields pairs of a description and a function. Later functions use the objects that earlier ones create."""
    def url(path):
        return f"{path}?project={project}"

    def create(path, body, *fields):
        rest.post(url(path), body)
        record = rest.get(url(f"{path}/{body['name']}"))
        return {field: record[field] for field in fields}

    def instance(name, source, **fields):
        return create("/1.0/instances", {"name": name, "source": source, **fields}, "profiles", "project", "ephemeral")

    def in_default(path, body):
        """Whether the project `default` has the object that was created in this project."""
        rest.post(url(path), body | {"name": project})
        return rest.request("GET", f"{path}/{project}").code == 200

    def image_defaults(fingerprint):
        record = rest.get(url(f"/1.0/images/{fingerprint}"))
        return {field: record[field] for field in ("profiles", "public", "auto_update", "cached")}

    def upload():
        with open(busybox_image(), "rb") as file:
            rest.post(url("/1.0/images"), file.read())

    def launch_with_image_profiles(name, profiles):
        rest.put(url(f"/1.0/images/{image}"), {"profiles": profiles})
        try:
            return instance(name, from_image, devices=ROOT_DISK), rest.get(f"/1.0/images/{image}")["profiles"]
        finally:
            rest.put(url(f"/1.0/images/{image}"), {"profiles": ["default"]})

    def is_compressed(path):
        reply = rest.request("GET", url(f"{path}/export"))
        assert reply.code == 200, (path, reply.body)
        return reply.body.startswith(GZIP)

    def backup(owner):
        rest.post(url(f"{owner}/backups"), {"name": project})
        return is_compressed(f"{owner}/backups/{project}")

    def publish():
        operation = rest.post(url("/1.0/images"), {"source": {"type": "instance", "name": "a"},
                                                   "properties": {"project": project}})
        fingerprint = operation["metadata"]["fingerprint"]
        return is_compressed(f"/1.0/images/{fingerprint}"), image_defaults(fingerprint)

    from_image = {"type": "image", "fingerprint": image}
    yield "features", lambda: {key: value for key, value in rest.get(f"/1.0/projects/{project}")["config"].items()
                               if key != "features.storage.buckets"}
    yield "default profile", lambda: rest.get(url("/1.0/profiles/default"))["devices"]
    yield "profile in default", lambda: in_default("/1.0/profiles", {})
    yield "volume in default", lambda: in_default(VOLUMES, {})
    yield "ACL in default", lambda: in_default("/1.0/network-acls", {})
    yield "bridge visible", lambda: rest.request("GET", url("/1.0/networks/shared")).code
    yield "image visible", lambda: rest.request("GET", url(f"/1.0/images/{image}")).code
    if rest.request("GET", url(f"/1.0/images/{image}")).code != 200:
        upload()
    yield "image", lambda: image_defaults(image)
    yield "alias in default", lambda: in_default("/1.0/images/aliases", {"target": image})
    yield "instance without a root disk", lambda: instance("bare", {"type": "none"})
    yield "instance", lambda: instance("a", from_image, devices=ROOT_DISK)
    yield "instance without profiles", lambda: instance("b", from_image, devices=ROOT_DISK, profiles=[])
    yield "profiles of the image", lambda: launch_with_image_profiles("c", [project])
    yield "image without profiles", lambda: launch_with_image_profiles("d", [])
    yield "copy from default", lambda: instance("e", {"type": "copy", "source": "origin", "project": "default"})
    yield "copy in the project", lambda: instance("f", {"type": "copy", "source": "a"})
    yield "snapshot", lambda: create("/1.0/instances/a/snapshots", {"name": "s"}, "profiles")
    yield "backup is compressed", lambda: backup("/1.0/instances/a")
    yield "volume backup is compressed", lambda: backup(f"{VOLUMES}/{project}")
    yield "published image", publish


def outcomes(server):
    """Maps the label of each case to its outcome and the server's explanation. Needs the image in `default`."""
    rest = server.rest
    image = rest.get("/1.0/images")[0].rsplit("/", 1)[1]
    rest.put(f"/1.0/images/{image}", {"profiles": ["default"]})
    rest.post("/1.0/networks", {"name": "shared", "config": NO_ADDRESSES})
    rest.post("/1.0/instances", {"name": "origin", "source": {"type": "none"}, "devices": ROOT_DISK})
    found = {}
    for project, config in PROJECTS.items():
        rest.post("/1.0/projects", {"name": project, "config": config})
        for what, observe in observations(rest, project, image):
            try:
                found[f"default in {project}: {what}"] = observe(), ""
            except RestError as error:
                found[f"default in {project}: {what}"] = REFUSED, error.text
    rest.post("/1.0/projects", {"name": "emptied"})
    rest.put("/1.0/projects/emptied", {"config": {}})
    found["default in emptied: image visible"] = rest.request("GET", f"/1.0/images/{image}?project=emptied").code, ""
    return found
