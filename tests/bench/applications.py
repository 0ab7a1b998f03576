"""Applications: pulling compared with skopeo and umoci, and launching compared with a small system container."""
import itertools
import os
import pathlib
import random
import shutil
import statistics
import subprocess
import time

import harness
import loads
import prepare
from host_cluster import HostCluster
from oci_images import base_layer, directory, entry, layer
from oci_registry import Registry

LAYERS = 4
LOG_LINES, LOG_LINE_BYTES, LOG_BATCHES = 10000, 100, 100
FILE_BYTES = 32 << 10
PULL_ROUNDS, LAUNCH_ROUNDS = 3, 15


def add_options(parser):
    parser.add_argument("--image-mib", type=prepare.positive(int), default=200,
                        help="the unpacked size of the image that the part applications pulls")


def make_layer(number, size):
    """Hexadecimal digits compress about as well as programs do."""
    generator = random.Random(number)
    return layer(directory(f"layer{number}"), *(entry(f"layer{number}/{i}", generator.randbytes(FILE_BYTES // 2).hex())
                                                for i in range(size // FILE_BYTES)))


def seconds_of(work):
    started = time.monotonic()
    work()
    return time.monotonic() - started


def pull_rows(member, registry, mib):
    registry.push("large:1", [make_layer(number, (mib << 20) // LAYERS) for number in range(LAYERS)], {"Cmd": ["x"]})
    work, rounds = os.path.join(harness.CURRENT.dir, "peer"), []

    def by_peer():
        member.run(["skopeo", "copy", "-q", "--src-tls-verify=false",
                    f"docker://{registry.host}:{registry.port}/large:1", f"oci:{work}/layout:1"])
        member.run(["umoci", "unpack", "--image", f"{work}/layout:1", f"{work}/bundle"])
    for _ in range(PULL_ROUNDS):
        os.mkdir(work)
        rounds.append((seconds_of(lambda: member.covey("init", "hub:large:1", "large")), seconds_of(by_peer)))
        shutil.rmtree(work)
        member.covey("delete", "large")
        member.rest.delete(*member.rest.get("/1.0/images"))
    own, peer = map(statistics.median, zip(*rounds))
    return {f"pulling and unpacking {mib} MiB": (own, "s", False),
            f"pulling and unpacking {mib} MiB with skopeo and umoci": (peer, "s", False),
            "pulling and unpacking, relative to skopeo and umoci (target: 100)": (100 * own / peer, "%", False)}


def launch_rows(member, registry):
    registry.push("small:1", [base_layer()], {"Cmd": ["sleep", "1000"]})
    member.covey("network", "create", "bench0", "ipv4.address=10.66.0.1/24", "ipv6.address=fd66::1/64")
    member.covey("image", "import", harness.busybox_image(), "--alias", "busybox")
    times = {"hub:small:1": [], "busybox": []}
    for _, image in itertools.product(range(LAUNCH_ROUNDS + 1), times):
        times[image].append(seconds_of(lambda image=image: member.covey("launch", image, "one", "-n", "bench0")))
        member.covey("delete", "--force", "one")
    member.covey("network", "delete", "bench0")
    application, system = (statistics.median(one[1:]) for one in times.values())  # the first launch fills the cache
    return {"launching a cached application": (1000 * application, "ms", False),
            "launching a small system container": (1000 * system, "ms", False),
            "launching an application, relative to that (target: 120)": (100 * application / system, "%", False)}


def log_rows(member):
    """The program writes 1 MB about every 0.1 s."""
    def resident_kib():
        return int(pathlib.Path(f"/proc/{member.process.pid}/status").read_text().split("VmRSS:")[1].split()[0])
    script = (f"busybox yes {'x' * (LOG_LINE_BYTES - 1)} | busybox head -n {LOG_LINES} >/batch; echo ready;"
              f"until test -e /go; do sleep 0.1; done; for i in $(seq {LOG_BATCHES});"
              "do sleep 0.09 & cat /batch; wait; done; echo end; exec sleep 1000")
    member.covey("launch", "hub:small:1", "loud", "-c", f"oci.cmd=sh -c '{script}'")
    with subprocess.Popen([harness.program("covey"), "logs", "loud", "--follow"], stdout=subprocess.PIPE,
                          env=member.environment()) as follower:
        follower.stdout.readline()
        member.covey("exec", "loud", "--", "touch", "/go")
        before, started = resident_kib(), time.monotonic()
        lines = sum(1 for _ in itertools.takewhile(lambda line: b"end" not in line, follower.stdout))
        seconds, grown = time.monotonic() - started, resident_kib() - before
        follower.kill()
    member.covey("delete", "--force", "loud")
    return {"following a log": (lines * LOG_LINE_BYTES / seconds / 1e6, "MB/s", True),
            "lines that the follower received (target: 100)": (100 * lines / LOG_LINES / LOG_BATCHES, "%", True),
            "the daemon's memory afterwards, relative to before": (100 + 100 * grown / before, "%", False)}


def part_applications(kind, options):
    """pulling an OCI image compared with skopeo and umoci, and launching it compared with a system container"""
    if kind == "lxd":
        return {}
    loads.begin_test(kind, "applications")
    try:
        member = HostCluster(1)[1]
        with Registry(place=member) as registry:
            registry.add_remote(member, "hub")
            rows = pull_rows(member, registry, options.image_mib) | launch_rows(member, registry)
            has_logs = "--tail" in member.covey("logs", "--help", check=False).stdout  # Version 0.2 lacks the command.
            return rows | (log_rows(member) if has_logs else {})
    finally:
        loads.end_test()


PARTS = {"applications": part_applications}
