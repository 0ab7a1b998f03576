#!/usr/bin/python3
"""For tests/vm/run: a member loses power at many points, and must come back with everything that it acknowledged.

One run of the clients in power_clients.py is recorded (write_log.py). The first client runs alone, so that no other
request flushes its data for it. Then others run at once. For each chosen point of the log, a member starts on the disk
as it was there. Each client's objects must be as after its last response, or as after the request that followed.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import glob
import mmap
import os
import pathlib
import random
import subprocess
import sys
import uuid

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
sys.dont_write_bytecode = True
import power_clients  # noqa: E402
import rest  # noqa: E402
import write_log  # noqa: E402
from harness import wait_until  # noqa: E402
from write_log import run  # noqa: E402

MOUNT = "/tmp/disk"
STATE = f"{MOUNT}/covey"
CONTROL = f"{MOUNT}/control"
DAEMON_LOG = "/tmp/covey.log"
WRITE_LOG, REPLAYED, DISK = "/run/writes", "/run/replayed", "/run/disk-under-test"
BOOT_ID = "/run/boot_id"
COVEY = os.path.join(os.environ["COVEY_PREFIX"], "bin", "covey")
WAIT_SECONDS = 300


def replace_boot_id():
    """Each start must look like a new boot. Otherwise the member concludes that its containers shut themselves down."""
    os.mkdir("/run/proc")
    run("mount", "-t", "proc", "proc", "/run/proc")  # containers can mount /proc only if one copy is uncovered
    pathlib.Path(BOOT_ID).touch()
    run("mount", "--bind", BOOT_ID, "/proc/sys/kernel/random/boot_id")


@contextlib.contextmanager
def member_on(device, *options):
    """The long commit interval keeps ext4 from saving what the member forgets to flush."""
    run("mount", "-t", "ext4", "-o", ",".join(["commit=3600", "noinit_itable", *options]), device, MOUNT)
    pathlib.Path(BOOT_ID).write_text(f"{uuid.uuid4()}\n", encoding="ascii")
    pathlib.Path(DAEMON_LOG).write_bytes(b"")
    daemon = subprocess.Popen([f"{COVEY}d", "--dir", STATE, "--group", "root", "--logfile", DAEMON_LOG])
    try:
        run(COVEY, "--dir", STATE, "admin", "waitready", "--timeout", str(WAIT_SECONDS))
        yield rest.Client(unix=f"{STATE}/unix.socket", timeout=WAIT_SECONDS)
        run(COVEY, "--dir", STATE, "admin", "shutdown", "--force")
        assert daemon.wait(WAIT_SECONDS) == 0
        release_disk()
    except BaseException:
        print(run("tail", "-n", "30", DAEMON_LOG), flush=True)
        raise


def release_disk():
    """Undoes what a reboot would: mounts, active logical volumes and the loop devices of pools."""
    for target in reversed(run("findmnt", "--submounts", "--list", "--noheadings", "-o", "TARGET", MOUNT).split()[1:]):
        run("umount", target)
    for path in glob.glob(f"{STATE}/disks/*.img"):
        for loop in run("losetup", "--noheadings", "--output", "NAME", "--associated", path).split():
            run("vgchange", "--activate", "n", "--devices", loop)
            run("losetup", "--detach", loop)
    wait_until(lambda: subprocess.run(["umount", MOUNT], check=False).returncode == 0, WAIT_SECONDS, "the unmount")


def write_control(text):
    """Overwrites the control file on the disk itself, but without a flush."""
    descriptor = os.open(CONTROL, os.O_WRONLY | os.O_CREAT | os.O_DIRECT)
    with mmap.mmap(-1, mmap.PAGESIZE) as block:
        block.write(text.encode())
        os.write(descriptor, block)
    os.close(descriptor)


def read_control():
    return pathlib.Path(CONTROL).read_bytes().rstrip(b"\0").decode()


def mark_response(client):
    text = f"{client.name}:{len(client.history) - 1}"
    write_control(text)
    write_log.mark(text)


def record(driver, pool_config, concurrent_clients):
    """Returns the clients, with their histories."""
    image = power_clients.make_image()
    pathlib.Path("/proc/sys/vm/dirty_writeback_centisecs").write_text("0", encoding="ascii")
    with write_log.recording(WRITE_LOG, DISK) as device:
        run("mkfs.ext4", "-q", "-m", "0", "-E", "nodiscard,lazy_itable_init,lazy_journal_init", device)
        run("mount", device, MOUNT)
        write_control("")
        run("umount", MOUNT)
        write_log.mark("formatted")
        with member_on(device) as api:
            first, *others = [power_clients.Client(f"c{number}", api, mark_response)
                              for number in range(1 + concurrent_clients)]
            power_clients.set_up(first, driver, pool_config, image)
            power_clients.work(first, image)
            with concurrent.futures.ThreadPoolExecutor(len(others) or 1) as pool:
                list(pool.map(lambda client: power_clients.work(client, image), others))
    return [first, *others]


def allowed_states(client, marks):
    count = sum(text.startswith(f"{client.name}:") for text in marks)
    return [state for _, state in client.history[count:count + 2]]


def differences(expected, found):
    for key in sorted(expected.keys() | found.keys()):
        a, b = expected.get(key), found.get(key)
        if isinstance(a, dict) and isinstance(b, dict):
            yield from (f"{key}: {line}" for line in differences(a, b))
        elif a != b:
            yield f"{key}: expected {a}, found {b}"


def compare(found, clients, marks, prefix=""):
    """Returns the differences from the closest allowed state, for the keys that begin with `prefix`."""
    lines = []
    known = set()
    for client in clients:
        keys = {key for _, state in client.history for key in state if key.startswith(prefix)}
        known |= keys
        lines += min((list(differences({key: state[key] for key in keys & state.keys()},
                                       {key: found[key] for key in keys & found.keys()}))
                      for state in allowed_states(client, marks)), key=len)
    return lines + [f"{key}: no client created it" for key in found.keys() - known]


def has_leftovers(found):
    """Whether the disk has more volumes or backups than the objects need. observe() adds one backup to each object."""
    volumes = [path for path in glob.glob(f"{STATE}/storage-pools/default/*/*")
               if os.path.isdir(f"{path}/rootfs") and not os.path.islink(path) and "/images/" not in path]
    backups = [path for path in glob.glob(f"{STATE}/backups/*") if os.path.isfile(path)]
    owners = [key for key in found if key.startswith(("instance ", "volume "))]
    return (len(volumes) > len(owners)
            or len(backups) > sum(key.startswith("backup ") for key in found) + sum("/" not in key for key in owners))


def check_member(api, clients, marks):
    """Returns what is wrong after the member has finished the interrupted operations and started its instances."""
    try:
        wait_until(lambda: not {"running", "pending"} & api.get("/1.0/operations").keys(), WAIT_SECONDS,
                   "the interrupted operations end")
        wait_until(lambda: not compare(power_clients.observe_statuses(api), clients, marks, "status "), WAIT_SECONDS,
                   "instances have their status")
        found = power_clients.observe(api)
        wait_until(lambda: not has_leftovers(found), WAIT_SECONDS, "no volume or backup is left over")
    except (AssertionError, rest.RestError) as error:
        return [str(error), run("tail", "-n", "10", DAEMON_LOG)]
    return compare(found, clients, marks)


def choose_points(entries, first, options):
    """Returns lengths of the log: just after responses to the first client, and at random."""
    marks = {entry.mark: index + 1 for index, entry in enumerate(entries) if entry.mark}
    steps = {marks[f"{first.name}:{number}"]: step for number, (step, _) in enumerate(first.history) if number > 0}
    unknown = set(options.after or ()) - set(steps.values())
    assert not unknown, f"no step is called {unknown}"
    points = {length: f"after '{step}'" for length, step in steps.items() if not options.after or step in options.after}
    anywhere = random.sample(range(marks["formatted"], len(entries)), options.random)
    return sorted(({length: "at a random point" for length in anywhere} | points).items())


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("driver")
    parser.add_argument("config", nargs="*", metavar="KEY=VALUE", help="the pool's configuration")
    parser.add_argument("--after", action="append", metavar="STEP", help="check this step (default: every step)")
    parser.add_argument("--random", type=int, default=0, metavar="N", help="also check N random points")
    parser.add_argument("--clients", type=int, default=0, metavar="N", help="run N more clients at once")
    options = parser.parse_args()
    os.mkdir(MOUNT)
    replace_boot_id()
    clients = record(options.driver, dict(pair.split("=", 1) for pair in options.config), options.clients)
    entries = write_log.read_entries(WRITE_LOG)
    write_log.create_sparse(REPLAYED)
    counts = collections.Counter()
    replayed = 0
    for length, name in choose_points(entries, clients[0], options):
        write_log.replay(WRITE_LOG, entries[replayed:length], REPLAYED)
        replayed = length
        run("cp", "--sparse=auto", REPLAYED, DISK)
        marks = [entry.mark for entry in entries[:length] if entry.mark]
        with member_on(DISK, "loop") as api:
            counts["controls lost"] += entries[length - 1].mark == marks[-1] and read_control() != marks[-1]
            problems = check_member(api, clients, marks)
        os.unlink(DISK)
        counts["failed" if problems else "passed"] += 1
        print(f"{'FAIL' if problems else 'ok  '} entry {length} of {len(entries)}, {name}", *problems, sep="\n     ",
              flush=True)
    print(f"{counts['passed']} power losses survived, {counts['failed']} not; "
          f"the unflushed control write was lost in {counts['controls lost']}")
    return 0 if counts["controls lost"] and not counts["failed"] else 1


if __name__ == "__main__":
    sys.exit(main())
