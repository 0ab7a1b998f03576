"""`covey admin migrate-from` brings an application from Incus. Debian 12's Incus cannot pull images from registries, so
the test adds the file that later versions keep beside the root directory."""
import pathlib

from harness import main, needs_covey, test, wait_until
from host_cluster import HostCluster, run_inside
from oci_images import runtime_config
from peer_daemons import PeerDaemon


@test(300, cost="long")
def migrate_oci():
    needs_covey("Incus is the source")
    hosts = HostCluster(1)
    member, incus = hosts[1], PeerDaemon("incus", beside=hosts.add(start=False)).start().listen().import_image()
    incus.client("init", "-q", "busybox", "app")
    pathlib.Path(incus.dir, "storage-pools/default/containers/app/config.json").write_text(
        runtime_config(["sh", "-c", "echo $GREETING; exec sleep 1000"], ["GREETING=hello"], "/mnt"), encoding="utf-8")
    incus.client("image", "set-property", "busybox", "type", "oci")
    member.covey("remote", "add", "incus", incus.client("config", "trust", "add", "covey").stdout.split()[-1])
    assert "Pull it from there again" in member.admin("migrate-from", "incus", "--yes").stdout
    assert member.rest.get("/1.0/instances/app")["config"]["volatile.container.oci"] == "true"
    member.covey("start", "app")
    wait_until(lambda: "hello" in member.covey("console", "app", "--show-log").stdout, 60, "the program's output")
    assert run_inside(member, "app", "echo $GREETING; pwd") == "hello\n/mnt\n"


main()
