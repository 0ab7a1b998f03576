"""Clusters with replicated instances whose replicas are only updated on request or for a repair."""
from background import speed_up
from harness import Cluster, Member, wait_until

SECONDS = 90
HEALING = {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}


def start_cluster(config: dict[str, str], count: int = 3) -> Cluster:
    speed_up(4)
    cluster = Cluster(count, config=config)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    cluster.import_image()
    return cluster


def create(member: Member, name: str, *options: str, count: int = 2) -> None:
    member.covey("init", "busybox", name, "--target", member.name, "-c", f"replica.members={count}",
                 "-c", "replica.schedule=0 0 1 1 *", "-c", "boot.host_shutdown_timeout=1", *options)


def replicas(member: Member, name: str) -> dict[str, dict]:
    return {one["location"]: one for one in member.rest.get(f"/1.0/instances/{name}/replicas")}


def settle(member: Member) -> str:
    """Waits for all repairs, and returns the warnings of `cluster wait`."""
    return member.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS).stderr


def wait_for_updates(member: Member) -> None:
    """An automatic update may have been requested together with the test's own. It then runs afterwards, and would
    send whatever the test changes next."""
    def are_running() -> bool:
        listed = member.rest.get("/1.0/operations?recursion=1&all-projects=true")
        return any(one["description"] == "Replicating instance"
                   for status in ("pending", "running") for one in listed.get(status, []))
    wait_until(lambda: not are_running(), 2 * SECONDS, "the end of all replica updates")


def shell(member: Member, name: str, command: str) -> str:
    return member.covey("exec", name, "--", "sh", "-c", command).stdout.strip()


def fails(member: Member, text: str, *command: str, stdin: str = "") -> str:
    """Returns all that the command has printed."""
    result = member.covey(*command, check=False, stdin=stdin)
    assert result.returncode != 0 and text in result.stderr, result
    return result.stdout + result.stderr


def problems(member: Member, check: str) -> list[str]:
    return [one["description"] for one in member.rest.get("/1.0/cluster/problems") if one["check"] == check]


def forecast(member: Member, lost: Member) -> dict[str, dict]:
    return {one["name"]: one for one in member.rest.get(f"/1.0/cluster/what-if?members={lost.name}")["instances"]}


def locations(member: Member, status: str | None = None) -> dict[str, str]:
    return {one["name"]: one["location"] for one in member.rest.get("/1.0/instances?recursion=1")
            if status in (None, one["status"])}
