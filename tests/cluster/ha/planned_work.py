"""Planned work kills no guest, and a forced removal runs no instance twice."""
import concurrent.futures

from background import speed_up
from hanging_guests import make_hang
from harness import Cluster, Member, main, needs_covey, test, wait_until
from leftovers import power_off
from lost_hosts import NO_HEALING, launch, start
from replicated import SECONDS, fails, locations, shell

FAREWELL = """echo '::shutdown:/bin/sh -c "sleep {}; echo clean >/root/farewell"' >>/etc/inittab; kill -HUP 1"""


def create_cluster(*names: str) -> Cluster:
    needs_covey("LXD kills the guest")
    cluster = Cluster(2)
    cluster.import_image()
    for name in names:
        cluster[1].covey("launch", "busybox", name, "--target", "node2")
    return cluster


def pid(member: Member, name: str) -> int:
    return int(member.rest.get(f"/1.0/instances/{name}/state")["pid"])


def farewell(member: Member, name: str) -> str:
    return str(member.covey("file", "pull", f"{name}/root/farewell", "-", check=False).stdout)


@test(300, cost="slow")
def planned_work_leaves_a_hanging_guest_running() -> None:
    speed_up(10)  # the ten minutes become one
    commands = {"moved": ("move", "moved", "--target", "node1", "--stateless"),
                "restored": ("restore", "restored", "before"),
                "evacuated": ("cluster", "evacuate", "node1", "--force")}
    first, _ = create_cluster("moved", "restored")
    first.covey("launch", "busybox", "evacuated", "--target", "node1")
    first.covey("launch", "busybox", "slow", "--target", "node2")
    shell(first, "slow", FAREWELL.format(35))
    for name in "restored", "slow":
        first.covey("snapshot", name, "before")
    for name in commands:
        make_hang(first, name)
    before = locations(first), {name: pid(first, name) for name in commands}

    def run(command: tuple[str, ...]) -> str:
        result = first.covey(*command, check=False, seconds=2 * SECONDS)
        return f"{result.returncode} {result.stderr}"

    def await_request(name: str) -> None:
        wait_until(lambda: "sleep 100000" in shell(first, name, "ps"), SECONDS, f"the shutdown of {name}")
    with concurrent.futures.ThreadPoolExecutor(len(commands)) as pool:
        results = {}
        for name, command in commands.items():  # the move must begin before its target is evacuated
            results[name] = pool.submit(run, command)
            await_request(name)
        first.covey("publish", "slow", "--force", "--alias", "slow", seconds=SECONDS)
    for name, result in results.items():
        assert result.result().startswith("1 ") and f'"{name}" has not shut down' in result.result(), result.result()
    assert (locations(first), {name: pid(first, name) for name in commands}) == before
    assert first.members()["node1"]["status"] == "Online" and farewell(first, "slow") == "clean\n"

    first.covey("config", "set", "moved", "boot.host_shutdown_timeout=1")
    first.covey(*commands["moved"])
    assert locations(first, "Running")["moved"] == "node1"


@test(200)
def planned_work_lets_a_paused_guest_shut_down() -> None:
    first, _ = create_cluster("moved", "published")
    for name in "moved", "published":
        shell(first, name, FAREWELL.format(0))
        first.covey("pause", name)
    first.covey("cluster", "set", "node2", "scheduler.instance=manual")
    first.covey("publish", "published", "--force", "--alias", "published")
    first.covey("cluster", "evacuate", "node2", "--force")
    assert locations(first, "Frozen") == {"moved": "node1"}
    first.covey("resume", "moved")
    first.covey("init", "published", "copy")
    assert farewell(first, "moved") == farewell(first, "copy") == "clean\n"


@test(200)
def forced_removal_needs_a_host_that_is_off() -> None:
    first, _, home = start(NO_HEALING)
    launch(home, "db", count=1)
    remove = ("cluster", "remove", "--force", home.name)
    fails(first, "its host is not off", *remove, "--host-is-off", "--yes")
    home.kill()  # only the daemon
    fails(first, "Instance db may still be running", *remove, "--yes")
    assert "by force?" not in fails(first, "--host-is-off", *remove, stdin="yes\n")
    refusal = first.lxc(*remove, "--yes", check=False).stderr
    assert locations(first) == {"db": home.name} and home.name in first.members()

    power_off(home)
    first.lxc("query", "-X", "DELETE", refusal.split('"')[1], seconds=SECONDS)
    wait_until(lambda: "db" in locations(first, "Running"), SECONDS, "the failover")


main()
