"""PostgreSQL commits all the time on a Ceph that covey has set up, through reboots, a failed disk, partitions and the
loss of its host. All timers are the defaults. ceph_setup.py has the details of the commands."""
import contextlib
import http.client
import itertools
import pathlib
import subprocess
import threading
import time

import harness
from ceph_hosts import (SECONDS, CephHosts, change, current_doctor, obstacles, osds, problems, status, stored_markers,
                        wait_for_state)
from harness import RestError, main, test, wait_until
from host_cluster import run_inside
from oci_registry import Registry
from service_images import PGDATA, postgres_directory, postgres_image

COMMIT_PAUSE_SECONDS = 0.5
OLD, NEW = "written-on-the-old-host", "written-on-the-new-host"


def psql(pid):
    """Connects to the socket of one run of the instance, so that neither covey nor a partition is in between."""
    return [f"{postgres_directory()}/bin/psql", "--host", f"/proc/{pid}/root/run/postgresql", "--username", "postgres",
            "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set", "ON_ERROR_STOP=1"]


class Client:
    """Commits to every run of the instance until that run ends, so an abandoned run could still acknowledge commits."""

    def __init__(self, lab):
        self.lab, self.numbers, self.acknowledged = lab, itertools.count(), []  # of (number, PID, time)
        self.sessions, self.ended = {}, threading.Event()
        threading.Thread(target=self.follow, daemon=True).start()

    def follow(self):
        while not self.ended.wait(2):
            with contextlib.suppress(OSError, RestError, http.client.HTTPException, ValueError, StopIteration):
                member = next(one for one in self.lab.running() if (f"port{one.index}", "*") not in self.lab.cuts)
                pid = 0 if self.is_recent() else member.rest.get("/1.0/instances/db/state", timeout=10)["pid"]
                if pid > 0 and not (pid in self.sessions and self.sessions[pid].is_alive()):
                    self.sessions[pid] = threading.Thread(target=self.commit, args=(pid,), daemon=True)
                    self.sessions[pid].start()

    def is_recent(self):
        return self.acknowledged and time.monotonic() - self.acknowledged[-1][2] < 2

    def commit(self, pid):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        with contextlib.suppress(BrokenPipeError), subprocess.Popen(psql(pid), text=True, **pipes) as session:
            while not self.ended.wait(COMMIT_PAUSE_SECONDS):
                number = next(self.numbers)
                print(f"INSERT INTO commits VALUES ({number}) RETURNING number;", file=session.stdin, flush=True)
                if session.stdout.readline() != f"{number}\n":
                    break
                self.acknowledged.append((number, pid, time.monotonic()))

    def check(self):
        """Waits for new commits, and finds all acknowledged ones in the database. Returns the PID of its init."""
        def find_lost():
            known = list(self.acknowledged)
            result = subprocess.run([*psql(known[-1][1]), "--command", "SELECT number FROM commits"], check=False,
                                    capture_output=True, text=True, timeout=SECONDS)
            return result.returncode == 0 and (known, {one[0] for one in known} - set(map(int, result.stdout.split())))
        before = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > before + 2, SECONDS, "commits", every=0.5)
        known, lost = wait_until(find_lost, SECONDS, "the table", every=2)
        assert not lost, f"acknowledged commits are lost: {sorted(lost)}"
        runs = [pid for pid, _ in itertools.groupby(one[1] for one in known)]
        assert len(runs) == len(set(runs)), f"an earlier run has acknowledged a commit after a later one: {runs}"
        return runs[-1]

    def longest_pause(self, since):
        times = [since] + [one[2] for one in self.acknowledged if one[2] > since]
        return max(later - earlier for earlier, later in itertools.pairwise(times))


def location(member):
    return member.rest.get("/1.0/instances/db")["location"]


def protection(member):
    return member.rest.get("/1.0/instances/db/protection", timeout=120)


def complaints(member):
    return {(one["check"], one["description"]) for one in problems(member)}


def doctor_names(member, seconds, *texts):
    def check():
        said = " ".join(f"{one['description']} {one['fix']}" for one in problems(member))
        if not all(text in said for text in texts):
            raise ValueError(said)
        return True
    wait_until(check, seconds, f"the doctor to say {texts}", every=5)


def recover(lab):
    """Everything is as before the fault. Failover would give the member its instances back only after five minutes."""
    def is_ready():
        if obstacles(lab[1]) == ["node2 has not been restored since it failed"]:
            lab[1].covey("cluster", "restore", "node2", "--force", seconds=SECONDS)
        if remaining := obstacles(lab[1]) or complaints(lab[1]) - lab.usual_complaints:
            raise ValueError(remaining)
        return True
    wait_until(is_ready, 300, "the cluster to recover, and the doctor to agree", every=10)
    assert status(lab[1])["state"] == "Healthy"
    pid = lab.client.check()
    print(f"  {len(lab.client.acknowledged)} commits; longest pause {lab.client.longest_pause(lab.since):.0f} s")
    lab.since = time.monotonic()
    return pid


def database_is_launched(lab):
    lab.form_with_ceph(config={"cluster.shutdown_action": "evacuate", "images.auto_update_interval": "0"})
    wait_for_state(lab[1], "Healthy")
    lab[1].covey("storage", "set", "ceph", "volume.size=300MiB")
    layers, config = postgres_image("CREATE TABLE commits (number int PRIMARY KEY);")
    config["Healthcheck"]["Interval"] = 10_000_000_000
    with Registry(lab[1].host, place=lab[1]) as registry:
        registry.push("postgres:1", layers, config, compression="zstd")
        registry.add_remote(lab[1], "hub")
        lab[1].covey("launch", "hub:postgres:1", "db", "--env", "POSTGRES_PASSWORD=secret", "--target", "node2",
                     "--volume", f"pgdata:{PGDATA}", "--wait", seconds=SECONDS)
    run_inside(lab[1], "db", "sync -f / " + PGDATA)  # the entry point does not sync the new database
    assert len(lab[2].mapped_images()) == 2, "the root disk and the volume are not both on Ceph"
    lab.client, lab.since = Client(lab), time.monotonic()
    lab.client.check()


def database_is_protected(lab):
    before = protection(lab[1])
    assert before["host_loss"]["outcome"] == "manual" and "pool would keep its data" in before["host_loss"]["summary"]
    assert before["total_loss"]["summary"].startswith("All its data would be lost"), before
    target = pathlib.Path(harness.CURRENT.dir, "backups")
    target.mkdir()
    lab[1].covey("backup", "target", "add", "offsite", str(target), stdin="")
    said = lab[1].covey("protect", "db", "--yes", seconds=SECONDS).stdout
    print(said)
    assert "needs no replicas" in said and "lose no data that it has synced" in said, said
    after = protection(lab[1])
    assert [after["host_loss"][key] for key in ("outcome", "data_loss_seconds", "downtime_seconds")] == \
        ["automatic", 0, 60], after
    assert "Its backup in offsite" in after["total_loss"]["summary"] and not after["warnings"], after
    lab.usual_complaints = {one for one in complaints(lab[1]) if one[0] not in ("ceph", "member", "instance", "pool")}
    print(f"  about the test host: {lab.usual_complaints}")
    recover(lab)


def every_host_reboots(lab):
    for host in lab:
        other = lab[host.index % 3 + 1]
        host.stop_covey()
        host.halt()
        lab.client.check()
        doctor_names(other, 60, f"Ceph's daemons on {host.name} are down")
        wait_for_state(other, "Degraded")
        host.power_on()
        other.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=SECONDS)
        assert status(other)["state"] == "Healthy", "cluster wait has returned too early"
    recover(lab)


def disk_fails_and_is_replaced(lab):
    (osd,) = osds(lab[1], lab[3])
    pid = lab.client.check()
    lab[3].disks[0].fail()
    doctor_names(lab[1], 60, f"covey ceph replace {osd}")
    lab.client.check()
    wait_until(lambda: "Ceph would stop serving" in protection(lab[1])["host_loss"]["summary"], 30,
               "the report that no failover is possible", every=5)
    change(lab[1], "replace", osd, lab[3].plug().id, "--yes")
    assert recover(lab) == pid, "the database has restarted"
    assert protection(lab[1])["host_loss"]["outcome"] == "automatic"


@contextlib.contextmanager
def partition(lab, seconds):
    """Cuts off the host of the database."""
    assert location(lab[1]) == "node2"
    lab.cut(lab[2])
    end = threading.Timer(seconds, lab.heal)
    end.daemon = True
    end.start()
    yield
    end.join()


def partition_of_15_s(lab):
    pid = lab.client.check()
    with partition(lab, 15):
        pass
    assert recover(lab) == pid, "the database has restarted"


def partition_of_60_s(lab):
    """The link returns at about the time of the failover."""
    with partition(lab, 60):
        doctor_names(lab[1], 55, "Ceph's daemons on node2 are down")
    lab.client.check()
    if location(lab[1]) != "node2":
        wait_until(lambda: len(lab[2].mapped_images()) < 2, SECONDS, "node2 to unmap the fenced volume", every=5)
    recover(lab)
    if location(lab[1]) != "node2":  # the member returned during the failover, so it was not evacuated
        lab[1].covey("move", "db", "--target", "node2", "--stateless", seconds=SECONDS)
        recover(lab)


def write_markers(marker):
    """Overwrites one block of the root disk and one of the volume, side by side."""
    return "".join(f"yes {marker} | dd of={directory}/marker bs=4096 count=1 iflag=fullblock oflag=direct "
                   "conv=notrunc,fsync & " for directory in ("/root", PGDATA)) + "wait"


def partition_of_300_s(lab):
    """The old host's writes of a marker wait for the link, while the new host overwrites that marker."""
    images = lab[2].mapped_images()
    run_inside(lab[1], "db", f"{write_markers(OLD)}; setsid sh -c 'while :; do {write_markers(OLD)}; sleep 0.3; done' "
                             "</dev/null >/dev/null 2>&1 &")
    assert stored_markers(lab[1], images, (OLD, NEW)) == {OLD}
    pid = lab.client.check()
    with partition(lab, 300):
        wait_until(lambda: location(lab[1]) != "node2", 200, "the failover", every=5)
        assert lab.client.check() != pid
        run_inside(lab[1], "db", write_markers(NEW))
        doctor_names(lab[1], 60, "Ceph's daemons on node2 are down")
        assert lab.cuts, "the partition has ended too early"
    recover(lab)
    assert stored_markers(lab[1], images, (OLD, NEW)) == {NEW}, "a write of the old host has landed"


def host_loses_power_and_is_replaced(lab):
    """The new host has the name, the address and the disk of the old one."""
    assert location(lab[1]) == "node2"
    lab[2].power_off()
    doctor_names(lab[1], 90, "covey ceph remove-host node2")
    lab.client.check()
    assert location(lab[1]) != "node2"
    change(lab[1], "remove-host", "node2", "--yes")
    lab[1].covey("cluster", "remove", "node2", "--force", "--host-is-off", "--yes", seconds=SECONDS)
    assert "cannot survive the loss of a host" in current_doctor(lab)
    lab.client.check()
    lab[2].reinstall()
    lab.form_with_ceph([lab[2]], wipe=True)
    recover(lab)
    assert sorted(one["member"] for one in status(lab[1])["monitors"]) == ["node1", "node2", "node3"]
    lab[1].covey("move", "db", "--target", "node2", "--stateless", seconds=SECONDS)
    recover(lab)


STEPS = [database_is_launched, database_is_protected, every_host_reboots, disk_fails_and_is_replaced, partition_of_15_s,
         partition_of_60_s, partition_of_300_s, host_loses_power_and_is_replaced]


@test(3600, alone=True, cost="long", needs="ceph")
def postgres_on_ceph_loses_no_commit():
    """During a partition, `sync` in any other test would wait for the file systems of the host that is cut off."""
    with CephHosts(3, modules=True) as lab:
        for host in lab:
            host.path("/var/log/ceph/rbd-fuse").mkdir()  # see tests/vm/rbd
        lab.run_steps(STEPS)
        lab.client.ended.set()


main()
