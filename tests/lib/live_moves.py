"""A running virtual machine for the scenarios of live moves, and an observer that proves that it never runs twice."""
import contextlib
import glob
import threading

import guest_checker
import machines
from harness import volumes_in, wait_until

SECONDS = 180
RUNNING_TICKS = 5  # of a virtual CPU's time; loading a state costs less


def qemu_pid(member, name):
    """The machine's QEMU on this member, or None. This needs no daemon."""
    with contextlib.suppress(OSError, ValueError):
        with open(f"{member.dir}/containers/{name}/machine.lock", encoding="ascii") as file:
            pid = int(file.read())
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return pid if f"guest={name},".encode() in file.read() else None
    return None


def _guest_ticks(pid):
    ticks = 0
    for path in glob.glob(f"/proc/{pid}/task/*/stat"):
        with contextlib.suppress(OSError), open(path, encoding="utf-8") as file:
            thread, _, fields = file.read().rpartition(")")
            ticks += int(fields.split()[11]) if "CPU" in thread else 0
    return ticks


def _start_time(pid):
    """In clock ticks since the boot, or 0 if the process has exited."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", encoding="utf-8") as file:
        return int(file.read().rpartition(")")[2].split()[19])
    return 0


@contextlib.contextmanager
def never_twice(cluster, name):
    """Fails if a QEMU executes the guest after a later one has begun to."""
    order, ticks, superseded, ended = [], {}, {}, threading.Event()

    def observe():
        while not ended.wait(0.1):
            pids = [pid for member in cluster if (pid := qemu_pid(member, name))]
            order.extend(sorted(set(pids) - set(order), key=_start_time))  # one sample can find source and target
            later_runs = False
            for pid in reversed(order):
                ticks[pid] = max(ticks.get(pid, 0), _guest_ticks(pid) if pid in pids else 0)
                if later_runs:
                    superseded.setdefault(pid, ticks[pid])
                later_runs = later_runs or ticks[pid] >= RUNNING_TICKS
    observer = threading.Thread(target=observe)
    observer.start()
    try:
        yield
    finally:
        ended.set()
        observer.join()
    assert any(count >= RUNNING_TICKS for count in ticks.values()), "the observer has seen no guest"
    assert all(ticks[pid] - then < RUNNING_TICKS for pid, then in superseded.items()), (order, ticks, superseded)


def sql(member, query):
    return member.rest.post("/internal/sql", {"database": "global", "query": query})["Results"][0]["rows"]


def scribble(machine, disk):
    """Keeps overwriting and discarding parts of the disk's first 16 MiB, with sizes from 512 bytes to 1.5 MiB."""
    machines.shell(machine.asked(), machine.name, f"""setsid sh -c 'while [ ! -e /run/enough ]; do
        dd if=/bin/busybox of={disk} bs=$((RANDOM % 3000 + 1))b count=1 seek=$((RANDOM % 9)) oflag=direct
        dd if=/dev/urandom of={disk} bs=512 count=9 seek=$((RANDOM % 32000)) oflag=direct
        blkdiscard -o $((RANDOM % 250))K -l 64K {disk}; echo >>/run/rounds
        done' </dev/null >/dev/null 2>&1 &""")
    wait_until(lambda: int(machines.shell(machine.asked(), machine.name, "cat /run/rounds | wc -l")) > 2, SECONDS,
               "writes to the disk")


class Traveller:
    """A machine in which guest_checker verifies the memory, the root disk and the disks of the given devices."""

    def __init__(self, cluster, name, devices=()):
        self.cluster, self.name, self.devices, self.url = cluster, name, devices, f"/1.0/instances/{name}"
        self.boot = None
        guest_checker.install(self.asked(), name)
        self.start_checker()

    def asked(self):
        return self.cluster.running()[0]

    def find_disk(self, device):
        found = machines.shell(self.asked(), self.name, f"grep -l lxd_{device} /sys/block/*/device/vpd_pg80")
        return f"/dev/{found.split('/')[3]}"

    def start_checker(self):
        guest_checker.start(self.asked(), self.name, [guest_checker.ROOT_FILE, *map(self.find_disk, self.devices)])
        self.boot = machines.boot_id(self.asked(), self.name)

    def get(self):
        return self.asked().rest.get(self.url)

    def member(self):
        location = self.get()["location"]
        return next(one for one in self.cluster if one.name == location)

    def other(self, *excluded):
        """A member that does not have the machine."""
        here = self.member()
        return next(one for one in self.cluster if one is not here and one not in excluded)

    def move(self, target, asked=None, **options):
        return (asked or self.asked()).rest.post(f"{self.url}?target={target.name}", {"migration": True},
                                                 timeout=SECONDS, **options)

    def expect(self, member):
        """The same guest runs on this member, and has seen no error."""
        wait_until(lambda: (self.get()["location"], self.get()["status"]) == (member.name, "Running"), SECONDS,
                   f"{self.name} to run on {member.name}")
        report = guest_checker.verify(self.asked(), self.name)
        assert machines.boot_id(self.asked(), self.name) == self.boot
        return report

    def expect_nothing_left(self, pool="default"):
        """Only the instance's member has a QEMU and a root volume. No other instance may use the pool."""
        wait_until(lambda: not sql(self.asked(), "SELECT id FROM live_moves UNION SELECT id FROM volume_copies"),
                   SECONDS, "the end of all live moves and copies", every=0.3)
        here = self.member()
        assert not [one.name for one in self.cluster if one is not here and qemu_pid(one, self.name)]

        def roots():
            return [len(volumes_in(f"{one.dir}/storage-pools/{pool}/containers")) for one in self.cluster]
        wait_until(lambda: roots() == [int(one is here) for one in self.cluster], SECONDS, "one root volume")
