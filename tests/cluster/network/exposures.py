"""What `covey expose` does can be listed, seen on the instance, and undone."""
import json

from background import speed_up
from faults import run_fix
from grants import holder
from harness import Member, main, needs_covey, refused, test, wait_until
from namespaces import inside
from overlay_cluster import NAME, PORT, SECONDS, OverlayCluster
from published import answers, serve
from replicated import fails

ADDRESS, SECOND, OWN = "192.0.2.50", "192.0.2.51", "192.0.2.11"
BALANCERS = f"/1.0/networks/{NAME}/load-balancers"


def exposed(member: Member, query: str = "") -> set[str]:
    return {f"{one['listen_address']}:{one['listen_port']} {one['instance']}"
            for one in member.rest.get(f"/1.0/exposures?{query}")}


def expose(member: Member, address: str, port: int, *instances: str, project: str = "default") -> None:
    member.rest.post(f"/1.0/exposures?project={project}", {
        "instances": instances, "listen_address": address, "ports": [{"listen_port": port, "target_port": PORT}]})


def check_refusals(member: Member) -> None:
    said = fails(member, "cannot be a failover address", "expose", "web", "--address", OWN, "--port", "80")
    assert 'set "failover"' not in said and "choose a free address" in said, said
    fails(member, 'Instance "wep" not found', "expose", "wep", "--address", ADDRESS, "--port", "80")
    refused(400, "from 1 to 65535", expose, member, ADDRESS, 0, "web")
    refused(400, "instance or a listen address", member.rest.post, "/1.0/exposures/undo", {})
    assert member.rest.get(BALANCERS) == []


def check_views(member: Member) -> None:
    endpoint = f"{ADDRESS}:{PORT}"
    assert endpoint in member.covey("list").stdout and "EXPOSED" not in member.covey("list", "idle").stdout
    assert member.covey("list", "-f", "csv", "-c", "nE").stdout == f"idle,\nweb,{endpoint}\n"
    assert ADDRESS not in member.covey("list", "-f", "csv").stdout + member.covey("list", "-f", "json").stdout
    row = f"{endpoint},web,{PORT},{NAME},online\n"
    wait_until(lambda: member.covey("expose", "list", "-f", "csv").stdout == row, SECONDS, "a healthy port")
    assert f"Exposed:\n  {endpoint} leads to port {PORT} (online)\n" in member.covey("info", "web").stdout
    assert json.loads(member.covey("expose", "list", "idle", "-f", "json").stdout) == []


def check_tenant(member: Member) -> None:
    """Of an administrator's load balancer, a tenant sees only the health of its own backends. An operator of the
    network's project sees substitutes for the names of the others, and cannot store them."""
    tenant, url = holder(member, "tenant", None, ("team",)).client(member), f"{BALANCERS}/{ADDRESS}"
    owner = holder(member, "owner", None, ("default",)).client(member)
    stored, shown = member.rest.get(url), owner.get(url)
    names = [f"web:{PORT}", "backend-2"]
    assert [one["name"] for one in shown["backends"]] == names, shown
    assert [one["target_backend"][0] for one in shown["ports"]] == names, shown
    assert sorted(owner.get(f"{url}/state")["backend_health"]) == sorted(names)
    assert tenant.get(f"{BALANCERS}?project=team") == []
    refused(404, "not found", tenant.get, f"{url}?project=team")
    assert list(tenant.get(f"{url}/state?project=team")["backend_health"]) == [f"shop:{PORT}"]
    refused(403, "not authorized", tenant.put, f"{url}?project=team", shown)
    refused(403, "not authorized", tenant.post, "/1.0/exposures/undo?project=team", {"instances": ["shop"]})
    refused(403, "not authorized", owner.put, url, shown)
    assert member.rest.get(url) == stored and stored["backends"][0]["name"] == f"web:{PORT}"

    # The backend keeps its name when it gets another target.
    for target in (shown["backends"][1]["target_address"], "team/shop"):
        first, second = stored["backends"]
        member.rest.patch(url, {"backends": [first | {"target_address": target}, second]})
        for path in (f"{url}/state", "/1.0/exposures", "/1.0/instance-ports"):
            text = json.dumps(tenant.get(f"{path}?project=team"))
            assert "backend-1" in text and "web" not in text, (path, text)
    member.rest.put(url, stored)


def check_projects(member: Member) -> None:
    """Another project has an instance at the same address, and one with the name of the exposed instance. That one has
    no NIC."""
    member.rest.post("/1.0/projects", {"name": "team", "config": {"features.profiles": "false"}})
    member.covey("init", "--empty", "shop", "--project", "team")
    expose(member, ADDRESS, 82, "shop", project="team")
    assert exposed(member, "project=team") == {f"{ADDRESS}:82 shop"}
    assert exposed(member, "all-projects=true") - exposed(member) == {f"{ADDRESS}:82 shop"}
    with inside(member):
        check_tenant(member)
    member.covey("init", "--empty", "web", "--project", "team", "--no-profiles", "--storage", "default")
    assert exposed(member, "project=team&instance=web") == set()
    assert "Exposed" not in member.covey("info", "web", "--project", "team").stdout
    fails(member, '"web" is not exposed', "unexpose", "web", "--project", "team")
    member.covey("unexpose", "--address", ADDRESS, "--project", "team")
    assert exposed(member, "all-projects=true") == exposed(member) == {f"{ADDRESS}:{PORT} web"}


def check_partial_undo(member: Member) -> None:
    expose(member, ADDRESS, 81, "web", "idle")
    expose(member, SECOND, 81, "idle")
    before = exposed(member)
    fails(member, '"wep" is not exposed', "unexpose", "idle", "wep")
    fails(member, "Port 99 does not lead to idle", "unexpose", "idle", "--port", "81", "--port", "99")
    fails(member, f"Port 81 of {SECOND} does not lead to web", "unexpose", "web", "--address", SECOND, "--port", "81")
    fails(member, f"Port 99 is not exposed at {SECOND}", "unexpose", "--address", SECOND, "--port", "99")
    assert exposed(member) == before
    member.covey("unexpose", "web", "--port", "81")
    assert before - exposed(member) == {f"{ADDRESS}:81 web"}

    member.covey("delete", "idle", "--keep-ports")
    assert "instance deleted" in member.covey("expose", "list", "idle").stdout
    said = member.covey("unexpose", "idle").stdout
    assert f"{SECOND} is free" in said and f"{ADDRESS} is free" not in said, said
    assert [one["name"] for one in member.rest.get(f"{BALANCERS}/{ADDRESS}")["backends"]] == [f"web:{PORT}"]


@test(300, cost="long")
def exposures_are_shown_and_undone() -> None:
    needs_covey("LXD has no exposures")
    cluster = OverlayCluster(1)
    member = cluster[1]
    cluster.outside.run("ip", "addr", "add", "192.0.2.200/24", "dev", "bridge0")
    member.shell("ip", "addr", "add", f"{OWN}/24", "dev", "eth0")
    cluster.create_overlay()
    web = cluster.launch("web", member)
    serve(web)
    member.covey("init", "--empty", "idle")
    check_refusals(member)

    member.covey("expose", "web", "--address", ADDRESS, "--port", str(PORT))
    wait_until(lambda: answers(cluster.outside, ADDRESS), SECONDS, "the service")
    check_views(member)
    check_projects(member)
    check_partial_undo(member)
    wait_until(lambda: answers(cluster.outside, ADDRESS), SECONDS, "the remaining port")

    member.rest.post(BALANCERS, {
        "listen_address": SECOND, "backends": [{"name": "by-address", "target_address": web.ipv4}],
        "ports": [{"protocol": "tcp", "listen_port": "80,90", "target_backend": ["by-address"]}]})
    assert f"{SECOND}:80,90 web" in exposed(member, "instance=web")
    member.covey("unexpose", "web")
    assert member.rest.get(BALANCERS) == [] and not answers(cluster.outside, ADDRESS)


@test(200)
def acls_decide_whether_a_port_is_reachable() -> None:
    """Each report is compared with what a client experiences."""
    needs_covey("LXD has no exposures")
    speed_up(5)
    cluster = OverlayCluster(1)
    member = cluster[1]
    cluster.outside.run("ip", "addr", "add", "192.0.2.200/24", "dev", "bridge0")
    member.shell("ip", "addr", "add", f"{OWN}/24", "dev", "eth0")
    cluster.create_overlay()
    serve(cluster.launch("web", member))

    def findings() -> list[dict]:
        return [one for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "backend"]

    def expect(health: str, is_answered: bool) -> None:
        wait_until(lambda: answers(cluster.outside, ADDRESS) == is_answered, SECONDS, f"a port that is {health}")
        assert member.covey("expose", "list", "-f", "csv").stdout.endswith(f",{health}\n")
        assert f"leads to port {PORT} ({health})" in member.covey("info", "web").stdout
        port, = member.rest.get(f"{BALANCERS}/{ADDRESS}/state")["backend_health"][f"web:{PORT}"]["ports"]
        assert health.startswith(port["status"]), port
        wait_until(lambda: bool(findings()) != is_answered, SECONDS, "the doctor's finding", every=0.5)

    blocked, rule = "blocked: ACLs admit no client from outside", ("network", "acl", "rule", "add", "guard", "ingress")
    member.covey("network", "acl", "create", "guard")
    member.covey("network", "set", NAME, "security.acls=guard")
    assert f"web ({blocked})" in member.covey("expose", "web", "--address", ADDRESS, "--port", str(PORT)).stdout
    expect(blocked, False)
    run_fix(member, findings()[0], ends="backend")
    wait_until(lambda: ",online" in member.covey("expose", "list", "-f", "csv").stdout, SECONDS, "the first probe")
    expect("online", True)
    member.covey(*rule, "action=drop", "source=198.51.100.0/24")
    expect("online: ACLs admit only some clients", True)
    member.covey(*rule, "action=reject", "protocol=tcp")
    expect(blocked, False)
    assert "A rule of the ACL guard" in findings()[0]["description"]

    member.covey("network", "unset", NAME, "security.acls")
    expect("online", True)
    member.covey("network", "acl", "create", "own")
    member.covey("config", "device", "override", "web", "eth0", "security.acls=own")
    expect(blocked, False)
    run_fix(member, findings()[0], ends="backend")
    wait_until(lambda: ",online" in member.covey("expose", "list", "-f", "csv").stdout, SECONDS, "the next probe")
    expect("online", True)
    member.covey("profile", "create", "guarded")
    member.covey("profile", "device", "add", "guarded", "eth0", "nic", f"network={NAME}", "security.acls=guard")
    member.covey("profile", "add", "web", "guarded")
    expect("online", True)  # The instance's own device overrides it.
    member.covey("config", "device", "remove", "web", "eth0")
    expect(blocked, False)


main()
