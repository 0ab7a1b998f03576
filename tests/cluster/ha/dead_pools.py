"""An instance fails over from a member that is online, but has lost the pool of its root or of its volume."""
import contextlib
import fcntl
import os
import shutil
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import leftovers
import machines
from crashes import allow_crashes, crash_at, wait_for_crash
from faults import advised_commands
from harness import Cluster, Member, main, needs_covey, test, wait_until
from moving import create_pool
from replicated import (HEALING, SECONDS, create, fails, locations, replicas, settle, shell, start_cluster,
                        wait_for_updates)

SHUT_DOWN, WITHOUT_FLUSH = 0x8004587D, b"\2\0\0\0"  # an ioctl of XFS, and its argument
FREEZE, THAW = 0xC0045877, 0xC0045878


def start(config: dict[str, str]) -> tuple[Cluster, Member, Member]:
    """Returns the cluster, its leader, and the member that is to lose a pool."""
    needs_covey("LXD has no replicas")
    cluster = start_cluster(config)
    leader = cluster.leader()
    return cluster, leader, next(one for one in cluster if one is not leader)


def create_disk_pool(cluster: Cluster) -> None:
    """The pool `data`, in a directory of each member that stands for its disk."""
    for member in cluster:
        os.mkdir(disk_of(member))
        cluster[1].covey("storage", "create", "data", "dir", f"source={disk_of(member)}", "--target", member.name)
    cluster[1].covey("storage", "create", "data", "dir")


def disk_of(member: Member) -> str:
    return os.path.join(member.test.dir, f"{member.name}-disk")


def unplug(member: Member) -> None:
    os.rename(disk_of(member), disk_of(member) + "-away")


def plug_in(member: Member) -> None:
    os.rename(disk_of(member) + "-away", disk_of(member))


def shut_down_xfs(member: Member) -> None:
    pool = os.open(f"{member.dir}/storage-pools/data", os.O_RDONLY)
    fcntl.ioctl(pool, SHUT_DOWN, WITHOUT_FLUSH)
    os.close(pool)


@contextlib.contextmanager
def frozen_pool(member: Member) -> Iterator[None]:
    """Whoever writes to it waits, and cannot be killed."""
    pool = os.open(f"{member.dir}/storage-pools/data", os.O_RDONLY)
    fcntl.ioctl(pool, FREEZE)
    try:
        yield
    finally:
        fcntl.ioctl(pool, THAW)
        os.close(pool)


def doctor(member: Member) -> str:
    return " ".join(member.covey("doctor", "--details", check=False).stdout.split())


def launch(home: Member, name: str, *options: str, note: str = "/note") -> None:
    """Its replicas have "sent" in the note, and its own member "unsent"."""
    create(home, name, *options)
    home.covey("start", name)
    shell(home, name, f"echo sent >{note}; sync {note}")
    settle(home)
    home.covey("replica", "update", name)
    wait_for_updates(home)
    shell(home, name, f"echo unsent >{note}; sync {note}")


def reboot_without_disk(cluster: Cluster, home: Member) -> None:
    leftovers.kill_host_processes(home)
    unplug(home)
    home.start()
    cluster.wait_online(SECONDS)


def pool_problem(member: Member, text: str = "", check: str = "pool-unavailable") -> dict:
    def find() -> list[dict]:
        return [one for one in member.rest.get("/1.0/cluster/problems")
                if one["check"] == check and text in one["fix"]]
    return wait_until(find, SECONDS, f"a report of the pool with {text!r}", every=1)[0]


def wait_for_failover(member: Member, home: Member, *names: str) -> None:
    wait_until(lambda: all(locations(member, "Running").get(name, home.name) != home.name for name in names),
               SECONDS, f"the failover of {names}", every=0.5)


def pid_of(member: Member, name: str) -> int:
    return member.rest.get(f"/1.0/instances/{name}/state")["pid"]


def pull(member: Member, path: str) -> str:
    return member.covey("file", "pull", path, "-").stdout.strip()


@test(400, cost="long")
def pool_that_is_dead_at_boot_causes_a_failover() -> None:
    cluster, leader, home = start({"cluster.healing_threshold": "600"})
    create_disk_pool(cluster)
    launch(home, "db", "--storage", "data")
    launch(home, "app", "--volume", "data/files:/files", note="/files/note")
    launch(home, "web")
    reboot_without_disk(cluster, home)
    problem = pool_problem(leader, "and fails over at")
    assert "Instance app has replicas on" in problem["fix"] and "--recreate" not in problem["fix"], problem
    wait_until(lambda: "web" in locations(leader, "Running"), SECONDS, "the start of web")
    web = pid_of(leader, "web")

    leader.rest.patch("/1.0", {"config": HEALING})
    wait_for_failover(leader, home, "db", "app")
    assert shell(leader, "db", "cat /note") == shell(leader, "app", "cat /files/note") == "sent"
    assert leader.members()[home.name]["status"] == "Online"
    assert pid_of(leader, "web") == web and shell(leader, "web", "cat /note") == "unsent"
    pool_problem(leader, "--recreate")
    report = doctor(leader)
    assert "If its disk comes back, copy what you need from volume files-lost." in report, report
    assert "file pull app-lost/PATH" in report and "volume file pull" not in report, report
    assert "Do likewise for db" in report, report
    assert "file pull" not in pool_problem(leader, "comes back, copy what you need from db-lost", "failover")["fix"]

    plug_in(home)
    assert pull(leader, "db-lost/note") == "unsent"
    assert leader.covey("storage", "volume", "file", "pull", "data", "files-lost/note", "-").stdout == "unsent\n"
    wait_until(lambda: "volume file pull data files-lost/PATH" in doctor(leader), SECONDS, "the advice", every=2)
    leader.covey("cluster", "restore", home.name, "--force", seconds=SECONDS)
    assert locations(leader, "Running") == dict.fromkeys(("db", "app", "web"), home.name)


@test(400, cost="long")
def pool_that_is_late_at_boot_loses_nothing() -> None:
    cluster, leader, home = start({"cluster.healing_threshold": "600"})
    create_disk_pool(cluster)
    launch(home, "db", "--storage", "data")
    reboot_without_disk(cluster, home)
    pool_problem(leader, "and fails over at")
    plug_in(home)
    wait_until(lambda: locations(leader, "Running") == {"db": home.name}, SECONDS, "the start of db")
    assert shell(leader, "db", "cat /note") == "unsent"

    # A running instance keeps its files without the pool's directory. The stopped one shows that the time has passed.
    create(home, "idle", "--storage", "data")
    settle(leader)
    unplug(home)
    leader.rest.patch("/1.0", {"config": HEALING})
    pool_problem(leader)
    wait_until(lambda: "idle-lost" in locations(leader), SECONDS, "the failover of the stopped instance")
    assert locations(leader, "Running") == {"db": home.name} and "db-lost" not in locations(leader)
    plug_in(home)


@test(400, cost="long")
def pool_that_fails_under_running_instances_causes_a_failover() -> None:
    cluster, leader, home = start(HEALING)
    create_pool(cluster, "data", "xfs", "400MiB")
    launch(home, "db", "--storage", "data")
    launch(home, "app", "--volume", "data/files:/files", note="/files/note")
    launch(home, "crashed", "--storage", "data")
    launch(home, "web")
    pids = {name: pid_of(leader, name) for name in ("db", "app", "crashed", "web")}
    shut_down_xfs(home)
    os.kill(pids["crashed"], signal.SIGKILL)
    pool_problem(leader, "Instance db has replicas")
    wait_for_failover(leader, home, "db", "app")
    # It starts on its own member if the pool has been mounted again before its turn.
    wait_until(lambda: "crashed" in locations(leader, "Running"), SECONDS, "the start of the crashed instance")
    assert not any(os.path.exists(f"/proc/{pids[name]}/ns/net") for name in ("db", "app"))
    assert shell(leader, "db", "cat /note") == shell(leader, "app", "cat /files/note") == "sent"
    assert pid_of(leader, "web") == pids["web"] and leader.members()[home.name]["status"] == "Online"
    assert pull(leader, "db-lost/note") == "unsent"


@test(600, cost="long")
def pool_that_hangs_causes_a_failover_of_what_can_be_stopped() -> None:
    cluster, leader, home = start(HEALING)
    create_pool(cluster, "data", "xfs", "400MiB")
    launch(home, "db", "--storage", "data")
    launch(home, "app", "--volume", "data/files:/files", note="/files/note")
    launch(home, "writer", "--storage", "data")
    launch(home, "web")
    shell(home, "writer", "setsid sh -c 'while sleep 0.2; do echo more >/log; done' </dev/null >/dev/null 2>&1 &")
    pids = {name: pid_of(leader, name) for name in ("db", "app", "writer", "web")}
    with ThreadPoolExecutor() as threads, frozen_pool(home):
        update = threads.submit(leader.covey, "replica", "update", "db", check=False, seconds=3 * SECONDS)
        pool_problem(leader, "Instance writer has replicas", "pool-write")
        wait_for_failover(leader, home, "db", "app")
        assert update.result().returncode != 0
        assert not any(os.path.exists(f"/proc/{pids[name]}/ns/net") for name in ("db", "app"))
        assert shell(leader, "db", "cat /note") == shell(leader, "app", "cat /files/note") == "sent"

        pool_problem(leader, f"cannot fail over, because {home.name} could not stop it", "pool-write")
        report = doctor(leader)
        assert f"cut the power of {home.name}" in report and "promote writer" not in report, report
        assert "you need from volume files-lost" in report and "volume file pull" not in report, report
        assert locations(home)["writer"] == home.name and "writer-lost" not in locations(home)
        assert pid_of(leader, "web") == pids["web"] and shell(leader, "web", "cat /note") == "unsent"
        leader.covey("replica", "update", "web")
        leader.rest.patch("/1.0", {"config": {"cluster.healing_threshold": "600"}})
        wait_until(lambda: not leader.rest.get("/1.0/operations?all-projects=true").get("running"), SECONDS,
                   "the end of the last attempt", every=1)
    wait_until(lambda: pid_of(leader, "writer") not in (0, -1, pids["writer"]), SECONDS, "a new start", every=1)
    assert locations(leader, "Running")["writer"] == home.name and shell(leader, "writer", "cat /note") == "unsent"
    assert pull(leader, "db-lost/note") == "unsent"


@test(400, cost="long")
def dead_pool_without_healing_is_left_by_its_advice() -> None:
    cluster, leader, home = start({"cluster.offline_threshold": "10"})
    create_disk_pool(cluster)
    launch(home, "db", "--storage", "data", "--volume", "data/files:/files")
    reboot_without_disk(cluster, home)
    problem = pool_problem(leader, "cluster.healing_threshold is not set")
    for command in "doctor", "status":
        report = leader.covey(command, check=False).stdout
        assert "covey replica promote db" in report, report
    fails(leader, '"covey replica promote db"', "cluster", "evacuate", home.name, "--force")
    leader.covey(*advised_commands(problem, ends="pool-unavailable")[-1], "--force", seconds=SECONDS)
    assert shell(leader, "db", "cat /note") == "sent"

    leader.covey("cluster", "evacuate", home.name, "--force")
    fails(leader, f'"covey cluster restore {home.name}"', "move", "db", "--stateless", "--target", home.name)
    leftovers.power_off(home)
    wait_until(lambda: "is offline" in fails(leader, "", "delete", "db-lost"), SECONDS, "an offline member", every=2)
    assert "give-up" not in fails(leader, f"cluster remove --force --host-is-off {home.name}", "delete", "db-lost")
    home.start()
    wait_until(lambda: leader.covey("delete", "db-lost", check=False).returncode == 0, SECONDS, "the deletion", every=2)
    leader.covey("storage", "volume", "delete", "data", "files-lost")
    assert list(locations(leader)) == ["db"]
    plug_in(home)
    wait_until(lambda: all(name[0] == "." for name in os.listdir(f"{disk_of(home)}/containers")), SECONDS,
               "the removal of the deleted copy", every=1)


@test(400, cost="long")
def empty_new_pool_replaces_no_replica() -> None:
    cluster, leader, home = start({})
    create_disk_pool(cluster)
    launch(home, "db", "--storage", "data")
    launch(home, "app", "--volume", "data/files:/files", note="/files/note")
    reboot_without_disk(cluster, home)
    shutil.rmtree(disk_of(home) + "-away")
    os.mkdir(disk_of(home))
    leader.covey("storage", "create", "data", "dir", f"source={disk_of(home)}", "--recreate", "--target", home.name)
    for name in "db", "app":
        for command in ("start", name), ("replica", "update", name):
            assert leader.covey(*command, check=False).returncode != 0, command
    leader.rest.patch("/1.0", {"config": HEALING})
    wait_for_failover(leader, home, "db", "app")
    assert shell(leader, "db", "cat /note") == shell(leader, "app", "cat /files/note") == "sent"
    leader.covey("delete", "db-lost", "app-lost")
    leader.covey("storage", "volume", "delete", "data", "files-lost")


@test(400, cost="long")
def replica_of_lost_data_outlives_its_use() -> None:
    """The instance no longer needs the replica, or one of its volumes, but no other copy has that data."""
    cluster, leader, home = start({})
    create_disk_pool(cluster)
    launch(home, "db", "--storage", "data", "-c", "replica.members=1")
    launch(home, "app", "--volume", "data/files:/files", "-c", "replica.members=1", note="/files/note")
    reboot_without_disk(cluster, home)

    fails(leader, "that its member may have lost", "rebuild", "--empty", "db")
    leader.covey("config", "set", "db", "replica.members=0")
    wait_until(lambda: not replicas(leader, "db"), SECONDS, "the end of the unwanted replica")
    assert pull(leader, "db-lost2/note") == "sent"

    leader.covey("storage", "volume", "detach", "data", "files", "app")
    for _ in range(2):
        leader.covey("replica", "update", "app")
    assert leader.covey("storage", "volume", "file", "pull", "data", "files-lost2/note", "-").stdout == "sent\n"
    assert sorted(locations(leader)) == ["app", "app-lost2", "db", "db-lost2"], locations(leader)
    assert [one["usable"] for one in replicas(leader, "app").values()] == [True]


@test(400, cost="long")
def deletion_of_lost_data_spares_its_replica() -> None:
    cluster, leader, home = start({})
    create_disk_pool(cluster)
    launch(home, "db", "--storage", "data", "-c", "replica.members=1")
    launch(home, "app", "--volume", "data/files:/files", "--volume", "default/sound:/sound", "-c", "replica.members=1",
           note="/files/note")
    reboot_without_disk(cluster, home)
    os.mkdir(disk_of(home))
    leader.covey("storage", "create", "data", "dir", f"source={disk_of(home)}", "--recreate", "--target", home.name)
    fails(leader, "that its member may have lost", "delete", "--force", "db")
    assert replicas(leader, "db")

    delete = "storage", "volume", "delete", "data", "files"
    fails(leader, "still in use", *delete)
    leader.covey("storage", "volume", "detach", "default", "sound", "app")
    leader.covey("storage", "volume", "delete", "default", "sound")
    leader.covey("storage", "volume", "detach", "data", "files", "app")
    fails(leader, '"covey replica update app"', *delete)
    leader.covey("replica", "update", "app")
    leader.covey(*delete)
    assert leader.covey("storage", "volume", "file", "pull", "data", "files-lost2/note", "-").stdout == "sent\n"


@test(400, cost="long")
def damaged_instance_is_promoted_on_an_online_member() -> None:
    """The leader dies between the stop and the switch."""
    cluster, leader, home = start({"cluster.healing_threshold": "600"})
    for member in cluster:
        allow_crashes(member).restart()
    cluster.wait_online(SECONDS)
    leader = cluster.leader()
    home = next(one for one in cluster if one is not leader)
    launch(home, "db")
    launch(home, "web")
    pids = {name: pid_of(leader, name) for name in ("db", "web")}
    target, = (one for one in cluster if one not in (leader, home))
    plan = leader.covey("replica", "promote", "db", "--dry-run").stdout
    assert f"{home.name} is online" in plan and "last heard" not in plan and pid_of(leader, "db") == pids["db"], plan

    crash_at(leader, "takeover:stopped")
    home.covey("replica", "promote", "db", "--target", target.name, "--force", check=False, seconds=SECONDS)
    wait_for_crash(leader)
    assert not os.path.exists(f"/proc/{pids['db']}/ns/net")
    wait_for_failover(home, home, "db")
    assert shell(home, "db", "cat /note") == "sent" and pull(home, "db-lost/note") == "unsent"
    leader.start()
    home.restart()
    cluster.wait_online(SECONDS)
    settle(home)
    assert locations(home, "Running") == {"db": target.name, "web": home.name} and pid_of(home, "web") == pids["web"]


@test(900, cost="long", needs="machine")
def machine_fails_over_from_a_failed_pool() -> None:
    cluster, leader, home = start(HEALING)
    create_pool(cluster, "data", "xfs")
    machines.prepare(cluster)
    machines.launch(leader, "v1", "--target", home.name, "--storage", "data", "-d", "root,size=256MiB",
                    "-c", "replica.members=1", "-c", "replica.schedule=0 0 1 1 *")
    machines.shell(leader, "v1", "echo sent >/note; sync")
    settle(leader)
    leader.covey("replica", "update", "v1", seconds=300)
    qemu = pid_of(leader, "v1")
    shut_down_xfs(home)
    pool_problem(leader, "Instance v1 has a replica")
    wait_for_failover(leader, home, "v1")
    assert not os.path.exists(f"/proc/{qemu}/ns/net")
    machines.wait_for_agent(leader, "v1")
    assert machines.shell(leader, "v1", "cat /note") == "sent"


main()
