"""Pulling images from OCI registries: formats, authentication, the cache, and what a bad registry can cause."""
import concurrent.futures
import hashlib
import json
import os
import pathlib
import stat
import struct
import subprocess
import tarfile

import harness
from harness import Cluster, main, on_host, refused, test
from image_server import ImageServer
from oci_images import ARCHITECTURE, base_layer, directory, entry, layer, link, shell
from oci_registry import DOCKER, Front, Registry, digest

PASSWORD = "s3cr@t/word"
CREDENTIALS = f"alice:{PASSWORD}"
NET_RAW = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0).decode("latin-1")
SMALL = layer(entry("small", "small"))


def tree_layers():
    lower = layer(directory("opaque"), entry("opaque/old", "old"), directory("gone"), entry("gone/file"),
                  entry("deleted"), entry("becomes-directory"), directory("becomes-file"), entry("becomes-file/x"),
                  directory("usr"), directory("usr/lib"), link("lib", "usr/lib"), entry("changed", "first"),
                  entry("owned", "x", uid=1000, gid=1001, mode=0o4750), entry("pipe", kind=tarfile.FIFOTYPE),
                  entry("ping", "x", pax_headers={"SCHILY.xattr.security.capability": NET_RAW,
                                                  "SCHILY.xattr.user.note": "kept"}),
                  entry("one", "shared"), link("two", "one", tarfile.LNKTYPE, mode=0o644), entry("näme " + "x" * 150))
    upper = layer(directory("opaque"), entry("opaque/new", "new"), entry("opaque/.wh..wh..opq"), entry(".wh.gone"),
                  entry(".wh.deleted"), directory("becomes-directory", mode=0o700), entry("becomes-file", "file"),
                  entry("lib/through-link", "x"), entry("changed", "second"),
                  link("three", "one", tarfile.LNKTYPE, mode=0o644))
    return [base_layer(), lower, upper]


def describe_tree(root):
    """The owners are relative to that of the root, and capabilities are without the ID of their user namespace."""
    base, found = os.lstat(root), {}
    for path in pathlib.Path(root).rglob("*"):
        info = path.lstat()
        attributes = {name: os.getxattr(path, name, follow_symlinks=False)[4 * name.startswith("security."):20]
                      for name in os.listxattr(path, follow_symlinks=False)}
        content = os.readlink(path) if path.is_symlink() else None
        if stat.S_ISREG(info.st_mode):
            content = digest(path.read_bytes()), info.st_nlink, int(info.st_mtime)
        found[str(path.relative_to(root))] = (oct(info.st_mode), info.st_uid - base.st_uid, info.st_gid - base.st_gid,
                                              content, attributes)
    return found


def image_of(member, name, project="default"):
    return member.rest.get(f"/1.0/instances/{name}?project={project}")["config"]["volatile.base_image"]


def fails(member, text, *arguments):
    result = member.covey(*arguments, check=False)
    assert result.returncode != 0 and text in result.stderr and "s3cr" not in result.stderr, (arguments, result.stderr)


def check_formats(member, registry):
    config, layers = shell("true") | {"User": "app"}, tree_layers()
    plain = registry.push("demo/tree:gzip", layers, config)
    other = registry.push("demo/tree:other", [SMALL], config, architecture="s390x")
    zstd = registry.push("demo/tree:zstd", layers, config, compression="zstd")
    docker = registry.push("demo/tree:docker", layers, config, DOCKER)
    registry.push_index("demo/tree:index", {"unknown/unknown": other, "linux/s390x": other,
                                            f"linux/{ARCHITECTURE}": zstd})
    registry.push_index("demo/tree:list", {f"linux/{ARCHITECTURE}": docker}, DOCKER)
    registry.push_index("demo/tree:foreign", {"linux/s390x": other})
    work = harness.CURRENT.dir
    subprocess.run(["skopeo", "copy", "-q", "--src-tls-verify=false",
                    f"docker://{registry.host}:{registry.port}/demo/tree:gzip", f"oci:{work}/layout:tree"], check=True)
    subprocess.run(["umoci", "unpack", "--image", f"{work}/layout:tree", f"{work}/bundle"], check=True)
    expected = describe_tree(f"{work}/bundle/rootfs")
    assert "security.capability" in expected["ping"][4] and "opaque/old" not in expected
    for tag in ("gzip", "index", "list"):
        member.covey("init", f"plain:demo/tree:{tag}", tag)
        found = describe_tree(on_host(f"{member.dir}/storage-pools/default/containers/{tag}/rootfs"))
        assert found == expected, (tag, [(name, found.get(name), expected.get(name)) for name in found | expected
                                         if found.get(name) != expected.get(name)])
    fails(member, "not available for Linux on", "init", "plain:demo/tree:foreign", "bad")

    fingerprint = image_of(member, "gzip")
    exported = member.rest.request("GET", f"/1.0/images/{fingerprint}/export").body
    assert hashlib.sha256(exported).hexdigest() == fingerprint
    properties = member.rest.get(f"/1.0/images/{fingerprint}")["properties"]
    assert properties.items() >= {"type": "oci", "id": "demo/tree:gzip", "oci.digest": plain["digest"],
                                  "oci.uid": "1000", "oci.entrypoint": "/bin/sh -c true"}.items(), properties
    member.covey("init", f"plain:demo/tree:other@{plain['digest']}", "pinned")
    assert image_of(member, "pinned") == fingerprint
    assert member.covey("list", "pinned", "-c", "t", "-f", "csv").stdout == "CONTAINER (APP)\n"


def check_incus_client(member, registry):
    """This version cannot add such a remote, but uses one."""
    config = pathlib.Path(harness.CURRENT.dir, "incus")
    (config / "servercerts").mkdir(parents=True)
    (config / "servercerts/hub.crt").write_bytes(pathlib.Path(registry.certificate).read_bytes())
    (config / "config.yml").write_text(json.dumps(
        {"default-remote": "local", "remotes": {"hub": {"addr": registry.url, "protocol": "oci", "public": True}}}))
    member.run(["incus", "create", "hub:demo/tree:gzip", "by-incus"], stdin="",
               env={"INCUS_SOCKET": f"{member.dir}/unix.socket", "INCUS_CONF": str(config)})
    assert image_of(member, "by-incus") == image_of(member, "gzip")


def check_tokens_and_cache(member, registry, front):
    registry.push("library/small:latest", [SMALL], shell("first"))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: member.covey("init", "public:small", name), ("first", "twin", "triplet")))
    assert len({path for path, _ in front.blobs.requests}) == 2 and not any(dict(front.blobs.requests).values())
    assert min(sum(path == one for path, _ in front.blobs.requests) for one in dict(front.blobs.requests)) == 1
    first = image_of(member, "first")

    registry.push("library/small:latest", [SMALL], shell("second"))
    member.covey("init", "public:small", "cached")
    assert image_of(member, "cached") == first
    member.covey("rebuild", "public:small", "cached")
    second = image_of(member, "cached")
    assert second != first, "the same layers with another command are another image"
    assert "refreshed" in member.covey("image", "refresh", first).stdout
    assert f"/1.0/images/{first}" not in member.rest.get("/1.0/images")
    assert "up to date" in member.covey("image", "refresh", second).stdout

    for status, text in ((429, "try again in 60 s"), (503, "is unavailable")):
        front.fault = lambda path, body, status=status: (status, {"Retry-After": "60"}, b"")
        fails(member, text, "init", "public:small:new", "bad")
        fails(member, f"name it by its fingerprint {second[:12]}", "rebuild", "public:small", "first")
        member.covey("init", "public:small", f"during{status}")
        assert image_of(member, f"during{status}") == second
    member.covey("rebuild", second[:12], "first")
    front.fault = None


def check_bad_images(member, registry, front):
    def stored():
        return (member.rest.get("/1.0/images"), member.rest.get("/1.0/instances"),
                sorted(os.listdir(f"{member.dir}/images")))
    before, outside = stored(), pathlib.Path(harness.CURRENT.dir, "outside")
    outside.mkdir()
    member.covey("config", "set", "images.max_unpacked_size=5MiB")
    for tag, text, layers, fields in (
            ("link", "through the symbolic link", [layer(link("out", str(outside)), entry("out/file", "x"))], {}),
            ("lower", "through the symbolic link", [layer(link("out", "../../..")), layer(entry("out/file"))], {}),
            ("dots", "Failed to unpack layer 1", [layer(entry("../file", "x"))], {}),
            ("large", "images.max_unpacked_size", [layer(entry("zeros", bytes(6 << 20)))], {}),
            ("content", "Wrong digest", [SMALL], {"rootfs": {"type": "layers", "diff_ids": [digest(b"other")]}})):
        registry.push(f"demo/bad:{tag}", layers, shell("true"), **fields)
        fails(member, text, "init", f"public:demo/bad:{tag}", "bad")
    good = registry.push("demo/bad:good", [layer(entry("good"))], shell("true"))
    for damaged in (b'{"architecture"', b"\x1f\x8b"):  # A verified configuration is not downloaded again.
        front.blobs.fault = lambda path, body, start=damaged: body.startswith(start) and (200, {}, body[:-1] + b"?")
        fails(member, "Wrong digest", "init", "public:demo/bad:good", "bad")
    front.blobs.fault, front.fault = None, lambda path, body: (200, {}, body + b" ")
    fails(member, "Wrong digest", "init", f"public:demo/bad@{good['digest']}", "bad")
    front.fault = None
    fails(member, "not found in the registry", "init", "public:demo/bad:missing", "bad")
    fails(member, "Invalid image name", "init", "public:Demo", "bad")
    member.rest.patch("/1.0", {"config": {"vm.emulation": "true"}})  # without KVM, placement might refuse first
    fails(member, "only run as a container", "init", "public:small", "bad", "--vm")
    member.covey("remote", "add", "untrusted", registry.url, "--protocol=oci")
    fails(member, "certificate", "init", "untrusted:demo/bad:good", "bad")
    assert stored() == before and not list(outside.iterdir()), (stored(), before)


def check_private_images(member, registry, front, locked):
    """The project "guest" shares the images of the default project."""
    events, guest = member.events("operation,lifecycle,logging"), ("--project", "guest")
    member.covey("project", "create", "guest", "-c", "features.images=false", "-c", "features.profiles=false")
    for server, url, name in ((locked, locked.url, "basic"), (registry, front.url, "bearer")):
        server.push("private/app:1", [SMALL], shell(name))
        server.add_remote(member, name, url, CREDENTIALS)
        server.add_remote(member, f"{name}-wrong", url, "alice:s3cr-wrong")
        server.add_remote(member, f"{name}-none", url)
        fails(member, "password is wrong", "init", f"{name}-wrong:private/app:1", "bad")
        member.covey("init", f"{name}:private/app:1", name)
        fails(member, "password is wrong", "init", f"{name}-wrong:private/app:1", "bad", *guest)
        fails(member, "needs credentials", "init", f"{name}-none:private/app:1", "bad", *guest)
    fingerprint = image_of(member, "basic")
    member.covey("image", "alias", "create", "secret", fingerprint)
    member.covey("init", "--empty", "empty", *guest)
    for arguments in (("init", fingerprint, "bad"), ("init", "secret", "bad"), ("rebuild", fingerprint, "empty"),
                      ("image", "export", fingerprint, harness.CURRENT.dir)):
        fails(member, "The image is private", *arguments, *guest)
    path = f"/1.0/images/{fingerprint}"
    refused(403, "The image is private", member.rest.patch, f"{path}?project=guest", {"public": True})
    refused(403, "The image is private", member.rest.post, f"{path}/secret?project=guest")

    registry.push("demo/copy:1", [SMALL], shell("basic"))  # another registry has the manifest, but not the layers
    front.blobs.fault = lambda path, body: body.startswith(b"\x1f\x8b") and (404, {}, b"")
    fails(member, "Failed to download layer 1", "init", "public:demo/copy:1", "bad", *guest)
    front.blobs.fault = None
    member.covey("init", "basic:private/app:1", "allowed", *guest)
    assert image_of(member, "allowed", "guest") == fingerprint

    locked.push("private/app:1", [SMALL], shell("newer"))
    assert "refreshed" in member.covey("image", "refresh", fingerprint).stdout, "the credentials are stored"
    member.covey("init", "secret", "newer", *guest)
    shown = [member.rest.get(f"/1.0/{what}?recursion=1") for what in ("images", "instances", "operations")]
    shown += [events.matching(lambda event: True), member.covey("remote", "list", "-f", "json").stdout,
              member.covey("audit", "-f", "json").stdout, pathlib.Path(member.logfile).read_text(encoding="utf-8")]
    assert all("s3cr" not in json.dumps(one) for one in shown) and locked.url in json.dumps(shown[0])


def check_restrictions(member, registry):
    tenant = ("--project", "tenant")
    member.covey("project", "create", "tenant", "-c", "restricted=true")
    member.covey("image", "copy", "public:small", "local:", "--target-project", "tenant", "--alias", "small")
    member.covey("project", "set", "tenant", f"restricted.images.servers=other.test,{registry.host}:{registry.port}")
    fails(member, "restricted.images.servers", "init", "public:small", "bad", "-s", "default", *tenant)
    fails(member, "restricted.images.servers", "image", "copy", "public:small", "local:", "--target-project", "tenant")
    member.covey("init", "plain:small", "good", "-s", "default", *tenant)


def check_proxy(member, registry):
    """Only the proxy knows the name of this server, which has a copy of an image."""
    server = ImageServer(registry.host, harness.CURRENT.dir)
    path = "/v2/demo/proxied"
    manifest = registry.push("demo/proxied:1", [SMALL], shell("proxied"))
    text = registry.request("GET", f"{path}/manifests/1", headers={"Accept": manifest["mediaType"]})[2]
    server.files[f"{path}/manifests/1"] = text
    for blob in (json.loads(text)["config"], *json.loads(text)["layers"]):
        server.files[f"{path}/blobs/{blob['digest']}"] = registry.request("GET", f"{path}/blobs/{blob['digest']}")[2]
    member.covey("config", "set", f"core.proxy_https={server.proxy_url}")
    member.covey("remote", "add", "far", "https://images.test", "--protocol=oci", "--ca", server.certificate)
    member.covey("init", "far:demo/proxied:1", "proxied")


@test(300, cost="costly")
def application_pulls():
    member = Cluster(1)[1]
    with Registry() as registry, Registry(port=5001, credentials=CREDENTIALS) as locked:
        front = Front.start(registry, CREDENTIALS)
        registry.add_remote(member, "plain")
        registry.add_remote(member, "public", front.url)
        check_formats(member, registry)
        check_incus_client(member, registry)
        check_tokens_and_cache(member, registry, front)
        check_bad_images(member, registry, front)
        check_private_images(member, registry, front, locked)
        check_restrictions(member, registry)
        check_proxy(member, registry)


main()
