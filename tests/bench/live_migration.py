"""The part `live-moves` of tests/bench/run: the pause of a live move, the rate of its disks, and the cost of holes.
The part `live-move-space` measures what a machine occupies afterwards.

QEMU's own trace gives the times at which the source stops the guest and the target lets it run. The peer is a migration
between two plain QEMUs with the same guest and default settings, over TCP. Like a live move, it mirrors the disk. It
runs once with the same virtual hardware, and once with only a disk, because each device takes time to load."""
import argparse
import contextlib
import json
import os
import random
import re
import shutil
import socket
import statistics
import subprocess
import time
from typing import Any, Generator, Iterator, Optional

import files
import harness
import machines
import prepare
from background import wait_for_background
from live_moves import sql
from loads import FAILURES, begin_test, end_test
from machine_space import MIB, resident_bytes
from moving import create_pool, sent_bytes

TRACE = ("-msg", "timestamp=on", "-trace", "vm_state_notify")
# With a round size of memory, the emulator can corrupt the guest.
BARE = ["-machine", "q35,graphics=off", "-m", "262152K", "-device", "virtio-scsi-pci"]
PAUSE_RATIO_MAX = 1.5
RATE_PERCENT_MIN = 70
GROWTH_MAX = 1.2
HOLES_GIB = 1024
SECONDS = 600

Rows = dict[str, tuple[Optional[float], str, bool]]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--live-megabytes", type=prepare.positive(int), default=1024,
                        help="of data on the large disk of the parts live-moves and live-move-space")
    parser.add_argument("--live-rounds", type=prepare.positive(int), default=5, help="of the part live-moves")


def last_change(trace: str, running: bool) -> float:
    return float(re.findall(rf"@([\d.]+):vm_state_notify running {int(running)}", trace)[-1])


# ---- plain QEMU ----

def free_port() -> dict[str, str]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return {"host": "127.0.0.1", "port": str(probe.getsockname()[1])}


def log_path(member: harness.Member, name: str) -> str:
    volume = os.path.basename(os.path.realpath(f"{member.dir}/storage-pools/default/containers/v1"))
    return f"{member.dir}/logs/{volume}/{name}"


def copy_hardware(member: harness.Member) -> list[str]:
    """Returns QEMU's options for the board of v1, without the back ends that the supervisor provides."""
    with open(log_path(member, "qemu.conf"), encoding="utf-8") as file:
        board = re.sub(r'backend = "socket"\s+fd = "\d+"', 'backend = "null"', file.read())
    path = os.path.join(harness.CURRENT.dir, "plain.conf")
    with open(path, "w", encoding="utf-8") as file:
        file.write(board.replace('"/share"', f'"{harness.CURRENT.dir}"'))
    with open(f"/proc/{member.rest.get('/1.0/instances/v1/state')['pid']}/cmdline", encoding="utf-8") as file:
        ports = [word for word in file.read().split("\0") if "pcie-root-port" in word]
    return ["-nodefaults", "-readconfig", path, *(word for port in ports for word in ("-device", port))]


class PlainQemu:
    def __init__(self, hardware: list[str], boots: bool) -> None:
        self.log = os.path.join(harness.CURRENT.dir, f"plain-{time.monotonic_ns()}")
        shutil.copy(machines.image_file("disk.raw"), f"{self.log}.raw")
        ours, theirs = socket.socketpair()
        command = ["timeout", str(SECONDS), "qemu-system-x86_64", *hardware, *TRACE,
                   "-accel", "tcg", "-cpu", "max,la57=off", "-nic", "none", "-display", "none",
                   "-serial", f"file:{self.log}.console",
                   "-blockdev", f"file,filename={self.log}.raw,node-name=root",
                   "-device", "scsi-hd,drive=root,bootindex=0",
                   "-chardev", f"socket,id=qmp,fd={theirs.fileno()}", "-mon", "chardev=qmp,mode=control",
                   *(() if boots else ("-S", "-incoming", "defer"))]
        with ours, theirs, open(self.log, "wb") as log:
            self.process = subprocess.Popen(command, stderr=log, pass_fds=[theirs.fileno()])
            self.monitor = ours.makefile("rw", encoding="utf-8")
        self.statuses: list[str] = []
        self.run("qmp_capabilities")
        self.enable("events")

    def receive(self) -> Any:
        message = json.loads(self.monitor.readline())
        self.statuses.append(message.get("data", {}).get("status"))
        assert "error" not in message and "failed" not in self.statuses, message
        return message

    def run(self, command: str, **arguments: Any) -> None:
        names = {name.replace("_", "-"): value for name, value in arguments.items()}
        print(json.dumps({"execute": command, "arguments": names}), file=self.monitor, flush=True)
        while "return" not in self.receive():
            pass

    def enable(self, capability: str) -> None:
        self.run("migrate-set-capabilities", capabilities=[{"capability": capability, "state": True}])

    def wait(self, status: str) -> None:
        """For a job or a migration."""
        while status not in self.statuses:
            self.receive()
        self.statuses.clear()

    def read(self, suffix: str = "") -> str:
        with open(self.log + suffix, encoding="utf-8", errors="replace") as file:
            return file.read()

    def close(self) -> None:
        self.process.terminate()
        self.process.wait()
        self.monitor.close()


def migrate_by_hand(source: PlainQemu, target: PlainQemu) -> float:
    disks = free_port()
    target.run("nbd-server-start", addr={"type": "inet", "data": disks})
    target.run("block-export-add", type="nbd", id="root", node_name="root", writable=True)
    uri = "tcp:{host}:{port}".format(**free_port())
    target.run("migrate-incoming", uri=uri)
    source.run("blockdev-add", driver="nbd", node_name="copy", export="root", server={"type": "inet", **disks})
    source.run("blockdev-mirror", job_id="copy", device="root", target="copy", sync="full", copy_mode="write-blocking")
    source.wait("ready")
    os.sync()
    source.enable("pause-before-switchover")
    source.run("migrate", uri=uri)
    source.wait("pre-switchover")
    source.run("block-job-cancel", device="copy")
    source.wait("concluded")
    source.run("migrate-continue", state="pre-switchover")
    target.wait("completed")
    target.run("nbd-server-stop")
    target.run("cont")
    return last_change(target.read(), True) - last_change(source.read(), False)


def plain_pauses(hardware: list[str]) -> Generator[float, None, None]:
    """Yields the seconds of one migration after another."""
    qemus = [PlainQemu(hardware, boots=True)]
    try:
        harness.wait_until(lambda: machines.BOOTED in qemus[0].read(".console"), machines.BOOT_SECONDS, "plain QEMU")
        while True:
            qemus.append(PlainQemu(hardware, boots=False))
            pause = migrate_by_hand(*qemus)
            qemus.pop(0).close()
            yield pause
    finally:
        for qemu in qemus:
            qemu.close()


# ---- covey ----

def move(cluster: harness.Cluster) -> tuple[float, float]:
    """Moves v1 between the two members that do not lead. Returns the seconds of the pause and of the whole move."""
    leader = cluster.leader()
    location = leader.rest.get("/1.0/instances/v1")["location"]
    source = next(one for one in cluster if one.name == location)
    target = next(one for one in cluster if one not in (source, leader))
    for member in cluster:
        wait_for_background(member)
    os.sync()
    with open(log_path(source, "qemu.log"), encoding="utf-8") as before:
        began = time.monotonic()
        leader.rest.post(f"/1.0/instances/v1?target={target.name}", {"migration": True}, timeout=SECONDS)
        seconds = time.monotonic() - began
        with open(log_path(target, "qemu.log"), encoding="utf-8") as after:
            pause = last_change(after.read(), True) - last_change(before.read(), False)
    machines.wait_for_agent(leader, "v1")
    return pause, seconds


@contextlib.contextmanager
def attached(cluster: harness.Cluster, size: str, data: Optional[str] = None) -> Iterator[None]:
    asked = cluster[1]
    member = next(one for one in cluster if one.name == asked.rest.get("/1.0/instances/v1")["location"])
    asked.covey("storage", "volume", "create", "default", "data", "--type", "block", f"size={size}",
                "--target", member.name)
    if data is not None:
        shutil.copyfile(data, f"{member.dir}/storage-pools/default/custom/default_data/root.img")
    asked.covey("config", "device", "add", "v1", "data", "disk", "pool=default", "source=data")
    yield
    asked.covey("config", "device", "remove", "v1", "data")
    asked.covey("storage", "volume", "delete", "default", "data")


def medians(rounds: list[tuple[float, ...]]) -> list[float]:
    return [statistics.median(column) for column in zip(*rounds)]


def measure(options: argparse.Namespace) -> Rows:
    cluster, rounds = harness.Cluster(3), range(options.live_rounds)
    machines.prepare(cluster)
    first = next(one for one in cluster if one is not cluster.leader())
    machines.launch(cluster[1], "v1", "--target", first.name, "-d", "root,size=256MiB",
                    config={"raw.qemu": " ".join(TRACE)})
    hardware = copy_hardware(first)
    with contextlib.closing(plain_pauses(hardware)) as plain, contextlib.closing(plain_pauses(BARE)) as bare:
        # They alternate, because the host's speed varies.
        plain_pause, bare_pause, pause, seconds = medians([(next(plain), next(bare), *move(cluster)) for _ in rounds])

    data, certificate = os.path.join(harness.CURRENT.dir, "data"), harness.client_certificate("plain")
    with open(data, "wb") as file:
        for _ in range(options.live_megabytes):
            file.write(os.urandom(1 << 20))
    with attached(cluster, f"{options.live_megabytes}MiB", data):
        full_pause, full_seconds, stream, flushed = medians([
            (*move(cluster), *(files.plain_stream(harness.CURRENT.dir, data, certificate, flushed=flush)
                               for flush in (False, True))) for _ in rounds])
    with attached(cluster, f"{HOLES_GIB}GiB"):
        holes_pause, holes_seconds = medians([move(cluster) for _ in rounds])

    disk_seconds = max(full_seconds - seconds, 1e-3)
    for value, what in ((pause, "a small disk"), (full_pause, "a full disk"), (holes_pause, "a large disk")):
        if value > PAUSE_RATIO_MAX * plain_pause:
            FAILURES.append(f"the pause with {what} is {value / plain_pause:.2f} times that of plain QEMU")
    if 100 * stream / disk_seconds < RATE_PERCENT_MIN:
        FAILURES.append(f"the disk travels at {100 * stream / disk_seconds:.0f} % of a plain TLS stream's rate")
    return {"pause of plain QEMU": (1000 * plain_pause, "ms", False),
            "the same with only a disk": (1000 * bare_pause, "ms", False),
            "pause of a live move": (1000 * pause, "ms", False),
            "the same, relative to plain QEMU": (pause / plain_pause, "times that", False),
            f"the same with {options.live_megabytes} MiB more data": (full_pause / plain_pause, "times that", False),
            f"the same with {HOLES_GIB} GiB of holes": (holes_pause / plain_pause, "times that", False),
            "whole live move": (seconds, "s", False),
            f"whole live move with {HOLES_GIB} GiB of holes": (holes_seconds, "s", False),
            "disk rate": (options.live_megabytes * (1 << 20) / 1e6 / disk_seconds, "MB/s", True),
            "disk rate: of a plain TLS stream": (100 * stream / disk_seconds, "%", True),
            "disk rate: of that stream, flushed to the disk": (100 * flushed / disk_seconds, "%", True)}


def part_live_moves(kind: str, options: argparse.Namespace) -> Rows:
    """the pause of a live move compared with plain QEMU, and its disk rate compared with a plain TLS stream"""
    if kind != "covey":
        return {}
    begin_test(kind, "live-moves")
    try:
        return measure(options)
    finally:
        end_test()


# ---- disk space and memory ----

def pool_bytes(member: harness.Member, pool: str) -> int:
    """Includes everything in the pool, once btrfs has freed the deleted volumes."""
    harness.wait_until(lambda: not sql(member, "SELECT id FROM volume_copies"), SECONDS, "the removal of volumes")
    path = f"{member.dir}/storage-pools/{pool}"
    subprocess.run(["btrfs", "filesystem", "sync", path], check=True)
    subprocess.run(["btrfs", "-q", "subvolume", "sync", path], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["btrfs", "filesystem", "sync", path], check=True)
    return int(member.rest.get(f"/1.0/storage-pools/{pool}/resources?target={member.name}")["space"]["used"])


def launch_with_history(member: harness.Member, megabytes: int) -> None:
    """The data lies behind the guest's file system. Each of three snapshots is followed by 1 % of scattered changes."""
    machines.init(member, "v1", "--target", member.name, "-s", "a", "-d", f"root,size={4 * megabytes + 256}MiB",
                  config={"limits.memory": "2GiB"})
    with open(f"{member.dir}/storage-pools/a/containers/v1/rootfs/root.img", "r+b", buffering=0) as disk:
        for index in range(megabytes):
            os.pwrite(disk.fileno(), os.urandom(MIB), (256 + index) * MIB)
        for _ in range(3):
            member.covey("snapshot", "v1")
            for block in random.sample(range(megabytes * 256), megabytes * 256 // 100):
                os.pwrite(disk.fileno(), os.urandom(4096), 256 * MIB + block * 4096)
    member.covey("start", "v1")
    machines.wait_for_agent(member, "v1")


def measure_space(options: argparse.Namespace) -> Rows:
    cluster = harness.Cluster(2)
    one, two, rows = cluster[1], cluster[2], {}
    machines.prepare(cluster)
    for pool in ("a", "b"):
        create_pool(cluster, pool, "btrfs", f"{4 * options.live_megabytes + 1024}MiB")
    launch_with_history(one, options.live_megabytes)
    space, memory = pool_bytes(one, "a"), resident_bytes(one, "v1")
    rows["disk space before"] = (space / MIB, "MiB", False)
    rows["resident memory before"] = (memory / MIB, "MiB", False)
    for what, member, pool in (("to another member", two, "a"), ("to another pool", two, "b"),
                               ("to a replica", one, "b")):
        if what == "to a replica":
            one.covey("config", "set", "v1", "replica.members=1", "replica.schedule=@yearly")
            harness.wait_until(lambda: one.rest.get("/1.0/instances/v1/replicas"), SECONDS, "the replica")
        sent = sent_bytes(cluster)
        one.covey("move", "v1", "--target", member.name, "--storage", pool, seconds=SECONDS)
        rows[f"{what}: sent"] = (100 * (sent_bytes(cluster) - sent) / space, "% of the disk space", False)
        for name, ratio in (("disk space", pool_bytes(member, pool) / space),
                            ("resident memory", resident_bytes(member, "v1") / memory)):
            rows[f"{what}: {name}"] = (ratio, "times that", False)
            if ratio > GROWTH_MAX:
                FAILURES.append(f"after a live move {what}, the {name} is {ratio:.2f} times what it was")
    return rows


def part_live_move_space(kind: str, options: argparse.Namespace) -> Rows:
    """the disk space and the resident memory of a machine before and after live moves"""
    if kind != "covey":
        return {}
    begin_test(kind, "live-move-space")
    try:
        return measure_space(options)
    finally:
        end_test()


PARTS = {"live-moves": part_live_moves, "live-move-space": part_live_move_space}
