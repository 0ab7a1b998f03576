"""Instances that accept a loss of seconds: their updates, what those leave out, and what is reported."""
import concurrent.futures
import contextlib
import json
import mmap
import pathlib
import re
import secrets
import subprocess
import time
from collections.abc import Iterator

import machines
from faults import follow_fix
from harness import Cluster, Member, main, test, volumes_in, wait_until
from held_jobs import Lab
from leftovers import power_off
from moving import create_pool
from replicated import HEALING, SECONDS, create, fails, locations, problems, replicas, shell, start_cluster

NOT_CHEAP = "btrfs, ZFS or XFS"
ROUTINE = "@routine"


def protect(member: Member, name: str) -> str:
    return member.covey("protect", name, "--no-backups", "--max-loss", "5s", "--yes", seconds=SECONDS).stdout


def start_protected(kind: str) -> tuple[Cluster, Member]:
    cluster = start_cluster({})
    home = cluster[3]
    create_pool(cluster, "fast", kind, "400MiB")
    create(home, "db", "--storage", "fast", count=0)
    home.covey("start", "db")
    shell(home, "db", "echo old >/file")
    said = protect(home, "db")
    assert "within 5 s of a change" in said and "a day if it keeps changing" in said, said
    return cluster, home


def roots(member: Member) -> list[pathlib.Path]:
    directory = pathlib.Path(member.dir, "storage-pools/fast/containers")
    return sorted({(directory / name).resolve() for name in volumes_in(directory) if name[0] != "."})


def await_copy(holder: Member, text: str) -> None:
    def has_arrived() -> bool:
        try:
            return any((root / "rootfs/file").read_text() == text + "\n" for root in roots(holder))
        except FileNotFoundError:  # an update has replaced it
            return False
    wait_until(has_arrived, SECONDS, f"a replica with {text}")


def host_loss(member: Member) -> dict:
    return member.rest.get("/1.0/instances/db/protection")["host_loss"]


def replica_dates(member: Member) -> set[str]:
    return {one["taken_at"] for one in replicas(member, "db").values()}


def await_idle_checks(home: Member) -> None:
    """Three checks in a row have found the instance unchanged, and none has given the replicas another date."""
    dates, checks, loss = set(), 0, 0

    def has_three() -> bool:
        nonlocal dates, checks, loss
        previous, loss = loss, int(host_loss(home).get("data_loss_seconds", 0))
        now = replica_dates(home)
        checks = checks + (loss < previous) if now == dates else 0
        dates = now
        return checks == 3
    wait_until(has_three, 2 * SECONDS, "three checks without a write", every=0.5)


def doctor(member: Member) -> str:
    return " ".join(member.covey("doctor", check=False).stdout.split())


def count_history(member: Member) -> int:
    return int(member.admin("sql", "global", "SELECT count(*) FROM operations_history").stdout.split("|")[3])


def check_updates_between_minutes(kind: str) -> None:

    cluster, home = start_protected(kind)
    holder, events = cluster[2], cluster[1].events("operation")
    source, history, began = roots(home)[0] / "rootfs/file", count_history(home), time.monotonic()
    words = [f"{number:03}" for number in range(8)]
    for word in words:
        source.write_text(word + "\n")
        await_copy(holder, word)
    others = 2 + (time.monotonic() - began) // 60  # the updates of minutes, and the first one
    assert others < len(words), "the changes have only arrived with the updates of each minute"
    assert count_history(home) - history <= others
    assert len({one["metadata"]["id"] for one in events.events}) <= others
    events.close()
    assert not [one for one in json.loads(home.covey("audit", "--format", "json").stdout) if one["address"] == ROUTINE]

    await_idle_checks(home)
    with source.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        for word in ("one", "two"):
            memory[:3] = word.encode()
            await_copy(holder, word)
            await_idle_checks(home)
    assert holder.covey("replica", "verify", "db").stdout.count(": equal\n") == 2


@test(600, cost="long")
def short_loss_on_xfs() -> None:
    check_updates_between_minutes("xfs")


@test(600, cost="long")
def short_loss_on_btrfs() -> None:
    check_updates_between_minutes("btrfs")


@test(600, cost="long")
def commands_work_between_frequent_updates() -> None:
    cluster, home = start_protected("xfs")
    dates: set[str] = set()
    while len(dates) < 6:
        shell(home, "db", "date >>/file")
        home.covey("file", "push", "-", "db/pushed", stdin="text")
        assert home.rest.get("/1.0/instances/db/state")["status"] == "Running"
        home.covey("config", "set", "db", f"limits.processes={500 + len(dates)}")
        home.covey("snapshot", "create", "db", "brief")
        home.covey("snapshot", "delete", "db", "brief")
        dates.add(max(replica_dates(home)))
    for commands in (["pause", "start"], ["restart --force"], ["replica update"],
                     [f"move --stateless --target {cluster[2].name}"]):
        shell(home, "db", "date >>/file")
        for command in commands:
            home.covey(*command.split(), "db", seconds=SECONDS)
    shell(home, "db", "echo new >/file")
    await_copy(cluster[1], "new")

    home.covey("config", "set", "db", "replica.schedule=@never")
    assert "only on request" in host_loss(home)["summary"]


@test(600, cost="long")
def slow_link_slows_updates_and_is_reported() -> None:
    cluster, home = start_protected("xfs")
    change_mib, link_mbit = 8, 16
    sending_seconds = change_mib * 8 // link_mbit  # at least, for the first replica
    subprocess.run(f"tc qdisc add dev lo root tbf rate {link_mbit}mbit burst 256kb latency 50ms".split(), check=True)
    home.covey("exec", "db", "--", "setsid", "sh", "-c",
               f"while dd if=/dev/urandom of=/table bs=1M count={change_mib} conv=notrunc; do sleep 1; done "
               "</dev/null >/dev/null 2>&1 &")

    def reported_seconds() -> int:
        found = re.findall(r"lose up to (\d+) s of its changes instead of 5 s", " ".join(problems(home, "replica")))
        return int(found[0]) if found else 0
    # A change waits for the update that has just missed it, for a rest that is as long, and for its own update.
    wait_until(lambda: reported_seconds() >= 3 * sending_seconds, 3 * SECONDS, "the doctor's report", every=1)
    wait_until(lambda: "do not keep up" in doctor(home), SECONDS, "the doctor's text", every=1)

    def shows_loss() -> bool:
        shown = " ".join(home.covey("info", "db").stdout.split())
        found = re.findall(r"within 5 s of a change, but that has lately taken up to (\d+) (s|min)", shown)
        return any(unit == "min" or int(amount) >= 3 * sending_seconds for amount, unit in found)
    wait_until(shows_loss, SECONDS, "the loss in `covey info`", every=1)
    shell(home, "db", "echo late >/file")
    await_copy(cluster[2], "late")

    subprocess.run("tc qdisc del dev lo root".split(), check=True)
    home.covey("restart", "--force", "db")
    wait_until(lambda: not problems(home, "replica"), 2 * SECONDS, "the end of the report", every=1)


@test(900, cost="long")
def slow_member_does_not_delay_the_other_replica() -> None:
    lab = Lab("btrfs")
    fast, home, slow = lab.cluster
    fast.covey("cluster", "unset", fast.name, "scheduler.instance")
    create(home, "db", "--volume", "pool/files:/files", count=0)
    home.covey("start", "db")
    protect(home, "db")

    def date_on(member: Member) -> str:
        return replicas(fast, "db")[member.name]["taken_at"]

    def count_streams(kind: str = "") -> int:
        return len(re.findall(rf" stream\.sent bytes=\d+ {kind}", pathlib.Path(home.logfile).read_text("utf-8")))

    def check_pace() -> None:
        changes, began = 5, time.monotonic()
        for _ in range(changes):
            before = date_on(fast)
            shell(home, "db", "date >>/file; date >>/files/file")
            wait_until(lambda: date_on(fast) != before, SECONDS, "the update of the fast replica")
        assert 2 + (time.monotonic() - began) // 60 < changes, "the changes have only arrived with each minute"

    def await_equal_replicas() -> None:
        wait_until(lambda: len(replica_dates(fast)) == 1, 2 * SECONDS, "the slow replica's catching up")
        assert fast.covey("replica", "verify", "db").stdout.count(": equal\n") == 4

    await_idle_checks(fast)
    whole = count_streams("difference=0")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        with lab.slow_link():
            sent = lab.sent_to_target()
            shell(home, "db", "head -c 60000000 /dev/urandom >/large")  # for eight minutes
            wait_until(lambda: lab.sent_to_target() > sent + 150000, SECONDS, "the slow transfer")
            old = date_on(slow)
            check_pace()
            await_idle_checks(fast)  # so the slow member causes no snapshots
            before = date_on(fast)
            update = threads.submit(fast.covey, "replica", "update", "db", seconds=4 * SECONDS)
            wait_until(lambda: date_on(fast) != before, SECONDS, "the requested update of the fast replica")
            assert date_on(slow) == old and not update.done()
        update.result()
    assert date_on(slow) > before
    await_equal_replicas()
    assert count_streams("difference=0") == whole

    lab.cluster.cut_between([home], [slow])
    check_pace()
    wait_until(lambda: f'Instance "db": Failed to update the replica on {slow.name}' in doctor(fast), 2 * SECONDS,
               "the doctor's report", every=1)
    check_pace()
    lab.cluster.heal()
    await_equal_replicas()


@contextlib.contextmanager
def frozen_pool(member: Member) -> Iterator[None]:
    pool = f"{member.dir}/storage-pools/fast"
    assert pathlib.Path(pool).resolve().is_mount()
    subprocess.run(["fsfreeze", "--freeze", pool], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", pool], check=True)


@test(900, cost="long")
def hung_pool_of_one_replica_spares_the_other() -> None:
    cluster, home = start_protected("xfs")
    hung, healthy = cluster[1], cluster[2]
    source = roots(home)[0] / "rootfs/file"
    with frozen_pool(hung):
        for word in (f"{number:03}" for number in range(8)):
            source.write_text(word + "\n")
            await_copy(healthy, word)
        found = replicas(home, "db")
        assert found[healthy.name]["usable"] and not found[hung.name].get("usable"), found
        fails(home, f"Failed to update the replica on {hung.name}", "replica", "update", "db")
        wait_until(lambda: len(roots(healthy)) <= 2, SECONDS, "the removal of the former replicas")
        await_idle_checks(home)

        with frozen_pool(healthy):
            source.write_text("last\n")
            wait_until(lambda: "of its changes instead of 5 s" in doctor(home), SECONDS, "the doctor's report", every=1)
            wait_until(lambda: not replicas(home, "db")[healthy.name].get("usable"), SECONDS, "the second fault",
                       every=1)
            assert "of its changes instead of 5 s" in doctor(home), doctor(home)
    for holder in hung, healthy:
        await_copy(holder, "last")
    wait_until(lambda: all(one.get("usable") for one in replicas(home, "db").values()), SECONDS, "usable replicas")
    assert home.covey("replica", "verify", "db").stdout.count(": equal\n") == 2


def has_on_disk(holder: Member, text: str) -> bool:
    try:
        for root in roots(holder):
            with (root / "rootfs/root.img").open("rb") as file, \
                    mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as disk:
                if disk.find(text.encode()) >= 0:
                    return True
    except FileNotFoundError:  # an update has replaced it
        pass
    return False


@test(900, cost="long", needs="machine")
def short_loss_of_a_machine() -> None:
    cluster = start_cluster({})
    holder, home = cluster[2], cluster[3]
    machines.prepare(cluster)
    create_pool(cluster, "fast", "xfs", "1GiB")
    machines.launch(home, "db", "--target", home.name, "--storage", "fast", "-d", "root,size=256MiB")
    assert "within 5 s of a change" in protect(home, "db")
    words, began = [secrets.token_hex() for _ in range(5)], time.monotonic()
    for word in words:
        machines.shell(home, "db", f"echo {word} >>/file; sync")
        wait_until(lambda: has_on_disk(holder, word), SECONDS, f"a replica with {word}", every=1)
    assert 2 + (time.monotonic() - began) // 60 < len(words), "the changes have only arrived with each minute"
    assert holder.covey("replica", "verify", "db", seconds=SECONDS).stdout.count(": equal\n") == 2

    holder.covey("config", "set", *(f"{key}={value}" for key, value in HEALING.items()))
    power_off(home)
    wait_until(lambda: locations(holder, "Running").get("db", home.name) != home.name, 2 * SECONDS, "the failover")
    machines.wait_for_agent(holder, "db")
    assert machines.shell(holder, "db", "cat /file").split() == words


@test(400, cost="slow")
def short_loss_needs_a_pool_with_differences() -> None:
    home = start_cluster({})[3]
    create(home, "db", count=0)
    command = ("protect", "db", "--no-backups", "--yes")
    fails(home, NOT_CHEAP, *command, "--max-loss", "5s")
    fails(home, NOT_CHEAP, *command, "--replica-schedule", "@within 59s")
    fails(home, "--max-loss: must be between 5 and 86400", *command, "--max-loss", "4s")
    fails(home, "--max-loss: cannot be combined with --replica-schedule", *command, "--max-loss", "5min",
          "--replica-schedule", "@hourly")
    assert "within 90 s of a change" in home.covey(*command, "--max-loss", "1m30s", "--dry-run").stdout
    fails(home, "from 5s to 24h", "config", "set", "db", "replica.schedule=@within 1s")
    assert not replicas(home, "db")

    assert "within 5 min of a change" in home.covey(*command, "--max-loss", "5min", seconds=SECONDS).stdout
    home.covey("config", "set", "db", "replica.schedule=@within 5s")
    said = wait_until(lambda: problems(home, "replica"), SECONDS, "the doctor's report", every=1)[0]
    assert "instead of 5 s" in said and NOT_CHEAP in said, said
    assert NOT_CHEAP in host_loss(home)["summary"]
    assert "less often" in home.covey("config", "set", "db", "replica.schedule=@within 90s").stderr
    assert not problems(home, "replica")
    home.covey("config", "set", "db", "replica.schedule=@within 5s")
    follow_fix(home, "--yes", ends="replica", does="protect", about="instead of 5 s", DURATION="5min")


main()
