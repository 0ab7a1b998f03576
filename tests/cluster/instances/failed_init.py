"""An init that exits with an error has crashed; one that exits with 0 has powered off."""
from harness import Cluster, main, needs_covey, test, wait_until


@test(180)
def init_exits_with_error():
    needs_covey("LXD does not report crashes")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    for name, program in ("clean", "true"), ("failed", "false"):
        member.covey("launch", "busybox", name, "-c", f"raw.lxc=lxc.init.cmd=/bin/{program}")

    def report():
        return member.admin("doctor", check=False).stdout
    wait_until(lambda: "Its init process exited with status 1" in report(), 60, "the doctor to report the exit")
    assert "Instance clean" not in report()

    script = b"#!/bin/sh\n[ -e /ran ] && exec /sbin/init\ntouch /ran\nexit 3\n"
    member.rest.post("/1.0/instances/failed/files?path=/once", script)
    member.covey("config", "set", "failed", "raw.lxc=lxc.init.cmd=/bin/sh /once", "boot.autorestart=true",
                 "boot.autorestart.condition=on-failure")
    member.covey("start", "failed")
    wait_until(lambda: member.covey("exec", "failed", "--", "cat", "/proc/1/comm", check=False).stdout == "init\n", 60,
               "a restart after the failure")


main()
