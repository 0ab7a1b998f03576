"""Images while the member that has their files is down."""
import os

import harness
from background import SHORT_OFFLINE, speed_up
from harness import Cluster, Member, busybox_image, main, needs_covey, test, wait_until
from image_server import ImageServer, split
from leftovers import power_off
from oci_images import base_layer, shell
from oci_registry import Registry
from replicated import fails
from world_down import other_image

SECONDS = 90


def stored(member: Member) -> set[str]:
    return {name for name in os.listdir(os.path.join(member.dir, "images")) if len(name) == 64}


def start_server() -> tuple[ImageServer, bytes, bytes]:
    server = ImageServer("127.0.0.1", harness.CURRENT.dir)
    os.environ["SSL_CERT_FILE"] = server.certificate  # for the daemons and the client
    return server, *split(busybox_image())


@test(400, cost="long")
def images_of_a_member_that_is_down() -> None:
    """Each image has its only copy on node3."""
    needs_covey("it looks at files of each member")
    speed_up()
    server, meta, root = start_server()
    fingerprints = {name: server.offer(name, "20240101", meta + bytes(512 * number), root)
                    for number, name in enumerate(("cached", "copied", "refreshed", "gone"))}
    first, second, lost = Cluster(3, config=SHORT_OFFLINE | {"cluster.images_minimal_replica": "1"})
    with Registry() as registry:
        registry.push("app:1", [base_layer()], shell("true"))
        with open(registry.certificate, encoding="ascii") as file:
            application = {"type": "image", "protocol": "oci", "server": registry.url, "alias": "app:1",
                           "certificate": file.read()}
        first.covey("remote", "add", "far", server.url, "--protocol", "simplestreams")
        lost.covey("init", "far:cached", "before", "--target", lost.name)
        lost.rest.post(f"/1.0/instances?target={lost.name}", {"name": "app-before", "source": application})
        for name in ("copied", "refreshed", "gone"):
            lost.covey("image", "copy", f"far:{name}", "local:", "--alias", name)
        uploaded = other_image()
        lost.covey("image", "import", uploaded, "--alias", "uploaded")
        assert len(stored(lost)) == 6 and not stored(first) | stored(second)
        power_off(lost, silently=True)
        wait_until(lambda: first.members()[lost.name]["status"] == "Offline", SECONDS, "an offline member")
        first.rest.post("/1.0/instances", {"name": "app", "source": application})

    first.covey("init", "far:cached", "cached")
    server.offer("copied", "20240201", meta + bytes(8192), root)
    first.covey("init", "copied", "copied")
    assert first.rest.get("/1.0/instances/copied")["config"]["volatile.base_image"] == fingerprints["copied"]

    newer = server.offer("refreshed", "20240201", meta + bytes(16384), root)
    first.covey("image", "refresh", "refreshed")
    listed = {one["fingerprint"] for one in first.rest.get("/1.0/images?recursion=1")}
    assert newer in listed and fingerprints["refreshed"] not in listed, listed

    del server.files["/images/gone/20240101/root.tar.xz"]
    assert "start the member node3" in fails(first, "downloading it again failed", "init", "gone", "refused")
    fails(first, "or import the same file again", "init", "uploaded", "refused")
    assert "/1.0/instances/refused" not in first.rest.get("/1.0/instances")
    fails(first, "this import has restored it", "image", "import", uploaded)
    first.covey("init", "uploaded", "uploaded")

    # A cached image gets its copies without the hourly synchronization.
    first.rest.patch("/1.0", {"config": {"cluster.images_minimal_replica": "3"}})
    wait_until(lambda: newer in stored(first) & stored(second), SECONDS, "the synchronization for the new setting")
    wait_until(lambda: not first.rest.get("/1.0/operations?all-projects=true").get("running"), SECONDS, "its end")
    late = server.offer("late", "20240101", meta + bytes(32768), root)
    first.covey("init", "far:late", "late", "--target", first.name)
    wait_until(lambda: late in stored(second), SECONDS, "a copy of the cached image")


main()
