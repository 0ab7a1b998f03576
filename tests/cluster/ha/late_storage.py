"""A member gets its lease back before its storage answers again, as after a partition with Ceph."""
import contextlib
import pathlib
import subprocess
import time

import harness
from harness import Cluster, main, needs_covey, test, wait_until
from replicated import HEALING, SECONDS, create, shell

HANG_SECONDS = 12


@contextlib.contextmanager
def file_system(path):
    path.mkdir()
    subprocess.run(["mkfs.ext4", "-q", f"{path}.img", "8M"], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", f"{path}.img", path], check=True)
    path.chmod(0o777)
    try:
        yield path
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", path], check=False, capture_output=True)
        subprocess.run(["umount", "--lazy", path], check=True)


@test(300, cost="long")
def fenced_instance_restarts_after_its_storage():
    """The killed container cannot exit while its write hangs, and its first start then fails."""
    needs_covey("LXD has no leases")
    cluster = Cluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    leader.covey("cluster", "set", leader.name, "scheduler.instance=manual")  # no replica, and therefore no failover
    leader.rest.patch("/1.0", {"config": HEALING})
    needed, log = pathlib.Path(harness.CURRENT.dir, "needed"), pathlib.Path(host.logfile)
    needed.mkdir()
    with file_system(pathlib.Path(harness.CURRENT.dir, "disk")) as disk:
        create(host, "c1", "-c", "boot.autostart=false", count=1)
        for path in (disk, needed):
            host.covey("config", "device", "add", "c1", path.name, "disk", f"source={path}", f"path=/{path.name}")
        host.covey("start", "c1")
        pid = host.rest.get("/1.0/instances/c1/state")["pid"]
        subprocess.run(["fsfreeze", "--freeze", disk], check=True)
        shell(host, "c1", "setsid touch /disk/file </dev/null >/dev/null 2>&1 &")
        host.kill()
        wait_until(lambda: not pathlib.Path(f"/proc/{pid}/cmdline").read_bytes(), SECONDS, "the kill", every=0.5)
        host.start()
        wait_until(lambda: "replicas.killed" in log.read_text(), SECONDS, "the new lease", every=0.5)
        time.sleep(HANG_SECONDS)
        needed.rmdir()
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)
        wait_until(lambda: "Starting instance" in pathlib.Path(leader.logfile).read_text() + log.read_text(), SECONDS,
                   "a start that fails", every=0.5)
        needed.mkdir()
        wait_until(lambda: host.rest.get("/1.0/instances/c1/state")["pid"] not in (0, -1, pid), SECONDS, "the restart",
                   every=0.5)
        host.covey("stop", "--force", "c1")


main()
