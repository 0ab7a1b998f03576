"""The part `machines` of tests/bench/run: how long a virtual machine takes to start, and what its supervisor costs."""
import argparse
import datetime
import os
import pathlib
import shutil
import statistics
import subprocess
import time
from typing import Optional

import harness
import machines
import prepare
from loads import FAILURES, begin_test, end_test
from moving import create_pool

POOL = "bench"
START_SECONDS_MAX = 0.3
BOOT_RATIO_MAX = 1.2
SUPERVISOR_MIB_MAX = 4
POLL_SECONDS = 0.05

Rows = dict[str, tuple[Optional[float], str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--machine-megabytes", type=prepare.positive(int), default=1000,
                        help="of data in the large image of the part machines")
    parser.add_argument("--machine-rounds", type=prepare.positive(int), default=5, help="of the part machines")
    parser.add_argument("--machine-kvm", action="store_true", help="use KVM instead of emulation")


def copy_disk() -> str:
    return str(shutil.copy(machines.image_file("disk.raw"), harness.CURRENT.dir))


def import_large_image(member: harness.Member, megabytes: int) -> None:
    raw = copy_disk()
    with open(raw, "ab") as file:
        for _ in range(megabytes):
            file.write(os.urandom(1 << 20))
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, f"{raw}.qcow2"], check=True)
    member.covey("image", "import", machines.image_file("metadata.tar.gz"), f"{raw}.qcow2", "--alias", "large")


def launch(member: harness.Member, image: str) -> tuple[float, int]:
    """Returns the seconds until QEMU's process was created, and its PID."""
    settings = [f"--config={key}={value}" for key, value in (machines.SMALL | machines.BIOS).items()]
    began = time.time()
    member.covey("launch", image, "v1", "--vm", "--storage", POOL, *settings, stdin="")
    state = member.rest.get("/1.0/instances/v1/state")
    return datetime.datetime.fromisoformat(state["started_at"]).timestamp() - began, state["pid"]


def time_start(member: harness.Member, image: str) -> float:
    seconds = launch(member, image)[0]
    member.covey("delete", "--force", "v1")
    return seconds


def proc_total(pid: int, name: str, prefix: str) -> int:
    lines = pathlib.Path(f"/proc/{pid}/{name}").read_text(encoding="utf-8").splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(prefix))


def time_first_exec(member: harness.Member) -> tuple[float, float]:
    """Returns the seconds from the launch, and the supervisor's private memory in MiB."""
    began = time.monotonic()
    pid = launch(member, "machine")[1]
    harness.wait_until(lambda: member.rest.get("/1.0/instances/v1/state")["processes"] > 0, machines.BOOT_SECONDS,
                       "the agent", every=POLL_SECONDS)
    machines.shell(member, "v1", "true")
    seconds = time.monotonic() - began
    private_kib = proc_total(proc_total(pid, "status", "PPid:"), "smaps_rollup", "Private_")
    member.covey("delete", "--force", "v1")
    return seconds, private_kib / 1024


def time_plain_qemu(kvm: bool) -> float:
    """Returns the seconds until the same guest has run a command from its serial console."""
    command = ["timeout", str(machines.BOOT_SECONDS), "qemu-system-x86_64", "-machine", "q35,graphics=off", "-m", "256",
               *(("-accel", "kvm", "-cpu", "host") if kvm else ("-accel", "tcg", "-cpu", "max,la57=off")),
               "-nic", "none", "-display", "none", "-serial", "stdio", "-device", "virtio-scsi-pci",
               "-drive", f"file={copy_disk()},format=raw,if=none,id=root", "-device", "scsi-hd,drive=root"]
    began = time.monotonic()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
                          bufsize=0) as qemu:
        assert qemu.stdin is not None and qemu.stdout is not None
        try:
            assert any(b"built-in shell" in line for line in qemu.stdout), "the guest did not boot"
            qemu.stdin.write(b"sh -c 'echo $((6 * 7))th'\n")
            assert any(b"42th" in line for line in qemu.stdout), "the guest did not answer"
            return time.monotonic() - began
        finally:
            qemu.terminate()


def measure(options: argparse.Namespace) -> Rows:
    cluster = harness.Cluster(1)
    member = cluster[1]
    if not options.machine_kvm:
        machines.allow_emulation(member)
    machines.import_image(member)
    import_large_image(member, options.machine_megabytes)
    create_pool(cluster, POOL, "btrfs", f"{options.machine_megabytes + 2000}MiB")
    # The first launch of an image converts it, and is left out.
    small, large = (statistics.median([time_start(member, image) for _ in range(options.machine_rounds + 1)][1:])
                    for image in ("machine", "large"))
    # The two alternate, because the host's speed varies.
    rounds = [(*time_first_exec(member), time_plain_qemu(options.machine_kvm)) for _ in range(options.machine_rounds)]
    ratio = statistics.median(ours / plain for ours, _, plain in rounds)
    private_mib = max(one[1] for one in rounds)
    for value, limit, what in ((max(small, large), START_SECONDS_MAX, "seconds from launch to QEMU's start"),
                               (ratio, BOOT_RATIO_MAX, "the time to the first exec, relative to plain QEMU"),
                               (private_mib, SUPERVISOR_MIB_MAX, "MiB of a supervisor")):
        if value > limit:
            FAILURES.append(f"{what}: {value:.2f} exceeds {limit}")
    return {"from launch to QEMU's start, btrfs": (small, "s", False),
            f"the same with {options.machine_megabytes} MiB more in the image": (large, "s", False),
            "from launch to the first exec": (statistics.median(one[0] for one in rounds), "s", False),
            "the same, relative to plain QEMU": (ratio, "times that", False),
            "private memory of a supervisor": (private_mib, "MiB", False)}


def part_machines(kind: str, options: argparse.Namespace) -> Rows:
    """the start of a virtual machine compared with a plain QEMU command, and the memory of its supervisor"""
    if kind != "covey":
        return {}
    begin_test(kind, "machines")
    try:
        return measure(options)
    finally:
        end_test()


PARTS = {"machines": part_machines}
