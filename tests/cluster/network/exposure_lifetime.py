"""The ports that lead to an instance end with it, unless they are kept for the next one of its name and project."""
import concurrent.futures

from crashes import waiting_at
from exact_copies import sql
from harness import Member, main, needs_covey, test, wait_until
from overlay_cluster import NAME, OverlayCluster

ADDRESS, FORWARD = "192.0.2.50", "198.51.100.2"
BALANCERS, FORWARDS = (f"/1.0/networks/{NAME}/{kind}" for kind in ("load-balancers", "forwards"))
SHARING = {"features.profiles": "false", "features.images": "false"}


def run(member: Member, *lines: str) -> None:
    for line in lines:
        member.covey(*line.split(), stdin="")


def expose(member: Member, port: int, *instances: str, project: str = "default") -> None:
    member.rest.post(f"/1.0/exposures?project={project}", {
        "instances": instances, "listen_address": ADDRESS, "ports": [{"listen_port": port, "target_port": 80}]})


def exposed(member: Member) -> list[str]:
    """Ends with ? if the port leads to no address."""
    addresses = dict(sql(member, "SELECT replace(key, 'default/', ''), value ->> 'address'"
                                 " FROM networks_load_balancers, json_each(content, '$.targets')"))
    found = [(one["listen_port"], f"{one['project']}/{one['instance']}".removeprefix("default/"))
             for one in member.rest.get("/1.0/exposures?all-projects=true")]
    return sorted(f"{port} {name}{'' if addresses[name] else '?'}" for port, name in found)


def start(count: int) -> OverlayCluster:
    needs_covey("LXD has no exposures")
    cluster = OverlayCluster(count)
    for member in cluster:
        member.shell("ip", "addr", "add", f"192.0.2.{10 + member.index}/24", "dev", "eth0")
    cluster.create_overlay()
    return cluster


def check_withdrawal(member: Member) -> None:
    run(member, "init --empty web", "init --empty other")
    expose(member, 80, "web", "other")
    expose(member, 81, "web")
    member.rest.post(FORWARDS, {"listen_address": FORWARD, "config": {"target_address": "web"}, "ports": [
        {"protocol": "tcp", "listen_port": "23", "target_address": "default/other"}]})
    member.lxc("delete", "web")
    run(member, "init --empty web")
    assert exposed(member) == ["80 other"], exposed(member)
    forward = member.rest.get(f"{FORWARDS}/{FORWARD}")
    assert (forward["config"], [one["target_address"] for one in forward["ports"]]) == ({}, ["other"]), forward
    run(member, "delete other")
    assert member.rest.get(BALANCERS) == [] and member.rest.get(f"{FORWARDS}/{FORWARD}")["ports"] == []


def check_address_is_free_at_once(member: Member) -> None:
    """The host gives up the address of a deleted instance's last port in the background."""
    run(member, "init --empty former")
    expose(member, 80, "former")
    wait_until(lambda: f" {ADDRESS}/32 " in member.shell("ip", "addr"), 60, "the host to take the address")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(member, "forwards:pending", lambda: run(member, "delete former")):
            exposing = pool.submit(expose, member, 80, "web")
            concurrent.futures.wait([exposing], timeout=0.5)
        exposing.result()
    assert exposed(member) == ["80 web"]


def check_keeping(member: Member) -> None:
    run(member, "rebuild busybox web", "delete web --keep-ports")
    assert exposed(member) == ["80 web?"]
    failed = member.covey("launch", "busybox", "web", "-c", "raw.lxc=lxc.hook.pre-start=/bin/false", check=False)
    assert failed.returncode != 0 and "80 web" in exposed(member)[0], failed
    member.covey("delete", "web", "--keep-ports", check=False)

    run(member, "init --empty next", "rename next web")
    assert exposed(member) == ["80 web"]
    run(member, "rename web shop", "init --empty web")
    assert exposed(member) == ["80 shop"]
    run(member, "delete shop --keep-ports", "launch busybox shop --ephemeral", "restart shop --force",
        "delete shop --force --keep-ports", "launch busybox shop --ephemeral")
    assert exposed(member) == ["80 shop"]
    run(member, "stop shop --force")
    assert exposed(member) == []


def check_projects(member: Member) -> None:
    member.rest.post("/1.0/projects", {"name": "one", "config": SHARING})
    expose(member, 80, "web")
    run(member, "move web --target-project one", "delete web --keep-ports --project one", "project rename one two")
    member.rest.post("/1.0/projects", {"name": "one", "config": SHARING})
    run(member, "init --empty web --project one")
    assert exposed(member) == ["80 two/web?"], exposed(member)
    run(member, "project delete two", "delete web --project one")
    assert member.rest.get(BALANCERS) == []


def check_upgraded(member: Member) -> None:
    """The upgrade has found a target whose instance was already deleted."""
    run(member, "init --empty web")
    expose(member, 80, "web")
    run(member, "delete web --keep-ports")
    sql(member, "UPDATE networks_targets SET passes_on = 0")
    run(member, "init --empty web")
    assert member.rest.get(BALANCERS) == [] == sql(member, "SELECT * FROM networks_targets")


@test(300)
def ports_end_with_their_instance() -> None:
    member = start(1)[1]
    check_withdrawal(member)
    check_address_is_free_at_once(member)
    check_keeping(member)
    check_projects(member)
    check_upgraded(member)


@test(300, cost="costly")
def ports_end_with_a_removed_member() -> None:
    cluster = start(3)
    first, lost = cluster[1], cluster[3]
    run(first, f"init --empty web --target {lost.name}", f"init --empty db --target {first.name}")
    expose(first, 80, "web", "db")
    lost.kill()
    run(first, f"cluster remove {lost.name} --force --yes --host-is-off", "init --empty web")
    assert exposed(first) == ["80 db"], exposed(first)


main()
