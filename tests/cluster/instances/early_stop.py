"""A clean stop that arrives before the container's init handles any signal."""
import os

from harness import Cluster, main, needs_covey, test

INIT = """#!/bin/sh
sleep 2
trap 'touch /mnt/halted; exit' PWR
while :; do sleep 600 & wait; done
"""


@test(180)
def stop_reaches_a_booting_init():
    needs_covey("LXD sends the signal once")
    cluster = Cluster(1)
    cluster.import_image()
    rest, share = cluster[1].rest, f"{cluster[1].dir}.share"
    os.mkdir(share)
    os.chmod(share, 0o777)
    with open(f"{share}/init", "w", encoding="ascii") as file:
        file.write(INIT)
    os.chmod(f"{share}/init", 0o755)
    rest.post("/1.0/instances", {
        "name": "c1", "source": {"type": "image", "alias": "busybox"}, "config": {"raw.lxc": "lxc.init.cmd=/mnt/init"},
        "devices": {"share": {"type": "disk", "source": share, "path": "/mnt"}}})
    rest.put("/1.0/instances/c1/state", {"action": "start"})
    rest.put("/1.0/instances/c1/state", {"action": "stop", "timeout": 25})
    assert os.path.exists(f"{share}/halted")


main()
