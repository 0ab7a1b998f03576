"""In a restricted project, images use up limits.disk for instances and volumes too."""
import io
import os
import tarfile

from harness import Cluster, main, needs_covey, refused, test

MIB = 1024 * 1024


def image(size):
    packed = io.BytesIO()
    files = {"metadata.yaml": b"architecture: x86_64\ncreation_date: 1700000000\n", "rootfs/data": os.urandom(size)}
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def root(size):
    return {"devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": size}}}


@test(120)
def images_count_against_the_disk_quota():
    needs_covey("LXD never adds up images")
    rest = Cluster(1)[1].rest
    volumes = "/1.0/storage-pools/default/volumes/custom"
    rest.post("/1.0/projects", {"name": "t", "config": {"restricted": "true", "limits.disk": "10MiB"}})
    rest.put("/1.0/profiles/default?project=t", root("2MiB"))
    rest.post("/1.0/images?project=t", image(4 * MIB), headers={"Content-Type": "application/octet-stream"})
    rest.post("/1.0/instances?project=t", {"name": "c", "source": {"type": "none"}})
    rest.post(f"{volumes}?project=t", {"name": "v", "config": {"size": "2MiB"}})

    # Each of these adds 2 MiB, which fits only if the image is not counted.
    growing = [(rest.post, "/1.0/instances", {"name": "d", "source": {"type": "none"}}),
               (rest.post, volumes, {"name": "w", "config": {"size": "2MiB"}}),
               (rest.patch, f"{volumes}/v", {"config": {"size": "4MiB"}}),
               (rest.patch, "/1.0/instances/c", root("4MiB")),
               (rest.patch, "/1.0/profiles/default", root("4MiB"))]
    for send, path, body in growing:
        refused(400, "images 4.0 MiB", send, f"{path}?project=t", body)

    # Other projects follow LXD, whose test suite relies on images not being counted.
    rest.patch("/1.0/projects/t", {"config": {"restricted": "false"}})
    rest.patch(f"{volumes}/v?project=t", {"config": {"size": "8MiB"}})

    # A project that is over its quota because of images stays usable.
    rest.patch("/1.0/projects/t", {"config": {"restricted": "true"}})
    rest.patch("/1.0/instances/c?project=t", {"config": {"user.note": "harmless"}})
    rest.patch(f"{volumes}/v?project=t", {"config": {"size": "6MiB"}})
    rest.delete(rest.get("/1.0/images?project=t")[0].split("?")[0] + "?project=t")
    rest.patch("/1.0/instances/c?project=t", root("4MiB"))


main()
