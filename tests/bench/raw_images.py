"""The part `ceph-machines` of tests/bench/run: the traffic of a live move on Ceph, and the cost of a guest's write.

Both figures are counts, so they do not depend on the host's speed. The part runs this file again beside a new Ceph
cluster, in a network namespace whose loopback device carries the traffic of all members and of Ceph."""
import argparse
import json
import os
import socket
import subprocess
import sys
import time
from typing import Any, Callable

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.append(os.path.join(HERE, "..", "lib"))
import ceph_machines  # noqa: E402
import harness  # noqa: E402
import machines  # noqa: E402
from ceph_machines import POOL, SECONDS, query  # noqa: E402
from live_moves import sql  # noqa: E402
from loads import FAILURES, begin_test, end_test  # noqa: E402

MIB = 1 << 20
GROWTH_MAX = 1.1  # of the traffic; the guest's memory changes too
OPERATIONS_RATIO_MAX = 1.1
WRITES = 200
LARGE_GIB, DATA_MIB = 64, 256
RESULT = "result: "
FIND_DISK = "d=/dev/$(grep -lx 65536 /sys/block/sd*/size | cut -d/ -f4)"  # by its 32 MiB
# Each write is followed by a flush.
WRITE_LOOP = ("i=0; while [ $i -lt {count} ] && dd if=/bin/busybox of=$d bs=4096 count=1 seek=$((i * 7)) "
              "oflag=direct conv=fsync 2>/dev/null; do i=$((i + 1)); done")


def loopback_bytes() -> int:
    with open("/proc/net/dev", encoding="ascii") as file:
        return next(int(line.split()[1]) for line in file if line.split()[0] == "lo:")


def osd_operations() -> int:
    return int(query("ceph", "tell", "osd.0", "perf", "dump")["osd"]["op"])


def operations_per_write(run: Callable[[str], Any]) -> float:
    """The first round allocates the objects."""
    run(f"{FIND_DISK}; {WRITE_LOOP.format(count=WRITES)}")
    before = osd_operations()
    run(f"{FIND_DISK}; {WRITE_LOOP.format(count=WRITES)}")
    operations = osd_operations() - before
    assert operations >= WRITES, f"{WRITES} writes caused only {operations} operations"
    return operations / WRITES


def plain_operations() -> float:
    """The same guest on a plain QEMU, with an image that has Ceph's default features."""
    subprocess.run(["rbd", "create", "--size", "32M", f"{POOL}/plain"], check=True)
    ours, theirs = socket.socketpair()
    command = ["qemu-system-x86_64", "-machine", "q35,graphics=off", "-m", "256M", "-accel", "tcg", "-cpu",
               "max,la57=off", "-nic", "none", "-display", "none", "-device", "virtio-scsi-pci",
               "-chardev", f"socket,id=serial,fd={theirs.fileno()}", "-serial", "chardev:serial",
               "-drive", f"if=none,id=root,format=raw,snapshot=on,file={machines.image_file('disk.raw')}",
               "-device", "scsi-hd,drive=root,bootindex=0",
               "-drive", f"if=none,id=data,format=raw,cache=none,file=rbd:{POOL}/plain",
               "-device", "scsi-hd,drive=data"]
    ours.settimeout(SECONDS)
    with ours, theirs, subprocess.Popen(command, pass_fds=[theirs.fileno()]) as qemu:
        console = ours.makefile("r", encoding="utf-8", errors="replace")

        def run(script: str) -> None:
            for character in f"{script}; echo fini''shed\n":  # the guest's serial port drops a burst
                ours.sendall(character.encode())
                time.sleep(0.005)
            next(line for line in console if "finished" in line)
        try:
            next(line for line in console if machines.BOOTED in line)
            return operations_per_write(run)
        finally:
            qemu.terminate()


def move_bytes(cluster: harness.Cluster) -> int:
    """From the request until the machine runs on the other member."""
    asked = cluster[1]
    target = next(one for one in cluster if one.name != asked.rest.get("/1.0/instances/v1")["location"])
    before = loopback_bytes()
    asked.rest.post(f"/1.0/instances/v1?target={target.name}", {"migration": True}, timeout=SECONDS)
    traffic = loopback_bytes() - before
    harness.wait_until(lambda: not sql(asked, "SELECT id FROM volume_copies"), SECONDS, "the move's end", every=1)
    return traffic


def measure() -> dict[str, float]:
    cluster = harness.Cluster(2)
    asked = cluster[1]
    ceph_machines.create_pool(cluster)
    asked.covey("storage", "volume", "create", POOL, "data", "--type=block", "size=32MiB")
    machines.init(asked, "v1", "--storage", POOL, "-d", "root,size=512MiB")
    asked.covey("storage", "volume", "attach", POOL, "data", "v1")
    asked.covey("start", "v1", seconds=SECONDS)
    machines.wait_for_agent(asked, "v1")
    figures = {"covey": operations_per_write(lambda script: machines.shell(asked, "v1", script, seconds=SECONDS))}
    disk = machines.shell(asked, "v1", f"{FIND_DISK}; basename $d")
    figures["small"] = move_bytes(cluster)
    asked.covey("config", "device", "set", "v1", "root", f"size={LARGE_GIB}GiB", seconds=SECONDS)
    asked.covey("storage", "volume", "set", POOL, "data", f"size={LARGE_GIB}GiB", seconds=SECONDS)
    machines.shell(asked, "v1", f"echo 1 >/sys/block/{disk}/device/rescan; for i in $(seq {DATA_MIB}); do "
                                f"dd if=/bin/busybox of=/dev/{disk} bs=1M seek=$i count=1 conv=sync oflag=direct "
                                "2>/dev/null || exit; done", seconds=SECONDS)
    figures["large"] = move_bytes(cluster)
    asked.covey("stop", "v1", "--force", seconds=SECONDS)
    return figures | {"plain": plain_operations()}


def ceph_machines_part(kind: str, _: argparse.Namespace) -> dict[str, tuple[float, str, bool]]:
    """on Ceph: a live move's traffic with small and large disks, and OSD operations per write beside plain QEMU"""
    if kind != "covey":
        return {}
    scripts = [os.path.join(HERE, "..", "vm", name) for name in ("with-ceph", "with-rbd-fuse")]
    output = subprocess.run([*scripts, sys.executable, __file__], check=True, stdout=subprocess.PIPE, text=True).stdout
    figures = json.loads(output.rpartition(RESULT)[2])
    growth, ratio = figures["large"] / figures["small"], figures["covey"] / figures["plain"]
    if growth > GROWTH_MAX:
        FAILURES.append(f"A live move on Ceph has {growth:.2f} times the traffic with large disks")
    if ratio > OPERATIONS_RATIO_MAX:
        FAILURES.append(f"A flushed write causes {ratio:.2f} times the OSD operations of plain QEMU")
    return {"live move on Ceph, traffic with disks of 0.5 GiB": (figures["small"] / MIB, "MiB", False),
            f"live move on Ceph, with {2 * LARGE_GIB} GiB and {DATA_MIB} MiB more data": (growth, "times", False),
            "OSD operations per flushed write, plain QEMU": (figures["plain"], "", False),
            "OSD operations per flushed write, covey": (ratio, "times", False)}


PARTS = {"ceph-machines": ceph_machines_part}

if __name__ == "__main__":
    begin_test("covey", "ceph")
    try:
        print(RESULT + json.dumps(measure()))
    finally:
        end_test()
