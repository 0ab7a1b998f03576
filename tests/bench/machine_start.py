"""The part `machines` of tests/bench/run: how long a virtual machine takes to start, and what its supervisor costs."""
import argparse
import datetime
import os
import pathlib
import shutil
import statistics
import subprocess
import time
from typing import NamedTuple, Optional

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
SHELL_BANNER = b"built-in shell"
COMMAND, ANSWER = "echo $((6 * 7))th", "42th"
EMULATED_CPU = "max,la57=off,erms=off"  # covey also removes these flags, which slow emulation down
FIRMWARE = {"bios": machines.SMALL | machines.BIOS, "secure-boot": machines.SECURE_BOOT}
OVMF = "/usr/share/OVMF/OVMF_{}_4M.ms.fd"

Rows = dict[str, tuple[Optional[float], str, bool]]


class Boot(NamedTuple):
    shell_seconds: float  # until the serial console has a shell; the guest then fetches and starts the agent
    exec_seconds: float
    supervisor_mib: float


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--machine-megabytes", type=prepare.positive(int), default=1000,
                        help="of data in the large image of the part machines")
    parser.add_argument("--machine-rounds", type=prepare.positive(int), default=5, help="of the part machines")
    parser.add_argument("--machine-firmware", choices=FIRMWARE, default="bios", help="of the part machines")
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


def launch(member: harness.Member, image: str, firmware: str = "bios") -> tuple[float, int]:
    """Returns the seconds until QEMU's process was created, and its PID."""
    settings = [f"--config={key}={value}" for key, value in FIRMWARE[firmware].items()]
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


def time_first_exec(member: harness.Member, firmware: str) -> Boot:
    began = time.monotonic()
    pid = launch(member, "machine", firmware)[1]
    # Unlike a request for the state, neither of these waits makes the guest do anything else.
    harness.wait_until(lambda: SHELL_BANNER in member.rest.request("GET", "/1.0/instances/v1/console").body,
                       machines.BOOT_SECONDS, "the shell", every=POLL_SECONDS)
    shell_seconds = time.monotonic() - began
    harness.wait_until(lambda: machines.shell(member, "v1", COMMAND, check=False) == ANSWER, machines.BOOT_SECONDS,
                       "the agent", every=0)
    seconds = time.monotonic() - began
    private_kib = proc_total(proc_total(pid, "status", "PPid:"), "smaps_rollup", "Private_")
    member.covey("delete", "--force", "v1")
    return Boot(shell_seconds, seconds, private_kib / 1024)


def firmware_options(firmware: str) -> list[str]:
    if firmware == "bios":
        return []
    variables = shutil.copy(OVMF.format("VARS"), harness.CURRENT.dir)
    return ["-machine", "smm=on", "-global", "driver=cfi.pflash01,property=secure,value=on",
            "-drive", f"if=pflash,format=raw,readonly=on,file={OVMF.format('CODE')}",
            "-drive", f"if=pflash,format=raw,file={variables}"]


def hardware_options(memory: str, like_covey: bool) -> list[str]:
    """Either only a SCSI controller, or also the devices of covey's board and its capacity for hot-plug."""
    if not like_covey:
        return ["-m", memory, "-device", "virtio-scsi-pci"]
    devices = [f"pcie-root-port,id=port{i},chassis={i},addr={1 + i // 8}.{i % 8},multifunction=on"
               + ("" if i == 3 else ",io-reserve=0") for i in range(10)]
    devices += ["virtio-balloon-pci,bus=port0,addr=0.0,multifunction=on", "virtio-rng-pci,bus=port0,addr=0.1",
                "qemu-xhci,bus=port0,addr=0.2,p2=8,p3=8", "usb-tablet", "virtio-serial-pci,bus=port0,addr=0.3",
                "virtio-scsi-pci,bus=port1", "virtio-vga,bus=port3"]
    return ["-nodefaults", "-m", f"{memory},slots=16,maxmem=16G", "-smp", "1,maxcpus=4",
            *(word for device in devices for word in ("-device", device))]


def time_plain_qemu(kvm: bool, firmware: str, like_covey: bool = False) -> float:
    """Returns the seconds until the same guest has run a command from its serial console."""
    command = ["timeout", str(machines.BOOT_SECONDS), "qemu-system-x86_64", "-machine", "q35,graphics=off",
               *(("-accel", "kvm", "-cpu", "host") if kvm else ("-accel", "tcg", "-cpu", EMULATED_CPU)),
               *firmware_options(firmware), "-nic", "none", "-display", "none", "-serial", "stdio",
               *hardware_options(FIRMWARE[firmware]["limits.memory"].removesuffix("iB"), like_covey),
               "-drive", f"file={copy_disk()},format=raw,if=none,id=root", "-device", "scsi-hd,drive=root,bootindex=0"]
    began = time.monotonic()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
                          bufsize=0) as qemu:
        assert qemu.stdin is not None and qemu.stdout is not None
        try:
            assert any(SHELL_BANNER in line for line in qemu.stdout), "the guest did not boot"
            qemu.stdin.write(f"sh -c '{COMMAND}'\n".encode())
            assert any(ANSWER.encode() in line for line in qemu.stdout), "the guest did not answer"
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
    # The three alternate, because the host's speed varies.
    kvm, firmware = options.machine_kvm, options.machine_firmware
    rounds = [(time_first_exec(member, firmware), time_plain_qemu(kvm, firmware),
               time_plain_qemu(kvm, firmware, like_covey=True)) for _ in range(options.machine_rounds)]
    ratios = [ours.exec_seconds / plain for ours, plain, _ in rounds]
    ratio = statistics.median(ours.exec_seconds / alike for ours, _, alike in rounds)
    private_mib = max(ours.supervisor_mib for ours, _, _ in rounds)
    for value, limit, what in ((max(small, large), START_SECONDS_MAX, "seconds from launch to QEMU's start"),
                               (ratio, BOOT_RATIO_MAX, "the first exec, relative to QEMU with the same devices"),
                               (private_mib, SUPERVISOR_MIB_MAX, "MiB of a supervisor")):
        if value > limit:
            FAILURES.append(f"{what}: {value:.2f} exceeds {limit}")
    return {"from launch to QEMU's start, btrfs": (small, "s", False),
            f"the same with {options.machine_megabytes} MiB more in the image": (large, "s", False),
            "from launch to the first exec": (statistics.median(boot.exec_seconds for boot, *_ in rounds), "s", False),
            "the same, relative to plain QEMU with covey's devices": (ratio, "times that", False),
            "the same, relative to plain QEMU with only a disk": (statistics.median(ratios), "times that", False),
            "the same, in the best round": (min(ratios), "times that", False),
            "the same, in the worst round": (max(ratios), "times that", False),
            "from launch to the shell on the console, relative to that QEMU":
                (statistics.median(ours.shell_seconds / plain for ours, plain, _ in rounds), "times that", False),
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
