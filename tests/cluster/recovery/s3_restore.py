"""A new cluster restores a whole service from a bucket, and keeps it quiet until the administrator confirms."""
import pathlib
import socket
import struct
import time

from background import speed_up, wait_for_background
from harness import Cluster, main, test, wait_until
from host_cluster import run_inside
from leftovers import power_off
from overlay_cluster import NAME, OUTSIDE, PORT, SECONDS, OverlayCluster
from s3_server import S3Server

NETWORK = f"/1.0/networks/{NAME}"
LISTEN = OUTSIDE.replace(".254", ".200")  # on the hosts' link
BALANCED = OUTSIDE.replace(".254", ".201")
USER = "/1.0/auth/identities/oidc/subject-1"
UNCONFIRMED = "Restore from backups is not confirmed"
DUE_MINUTE = int(time.time()) // 60 + 30  # of an hourly schedule, which is due only when the test sets the clock
RECORDS = ("/1.0/network-acls/web", "/1.0/projects/team", "/1.0/profiles/default", "/1.0/profiles/default?project=team",
           "/1.0/network-zones/example.org", "/1.0/network-zones/example.org/records/www", NETWORK,
           "/1.0/auth/groups/staff", "/1.0/auth/identity-provider-groups/ops", USER, f"{NETWORK}/forwards/{LISTEN}",
           f"{NETWORK}/load-balancers/{BALANCED}")


def form(members, config):
    members[0].bootstrap(config)
    for member in members[1:]:
        member.join(members[0])


def records(member):
    found = {url: member.rest.get(url) for url in RECORDS}
    for record in found.values():
        record.pop("used_by", None)
        record.pop("locations", None)
        record.get("config", {}).pop("overlay.id", None)
    return found


def statuses(member):
    return {one["name"]: one["status"] for one in member.rest.get("/1.0/instances?recursion=1&all-projects=true")}


def warnings(member):
    return [one["type"] for one in member.rest.get("/1.0/warnings?recursion=1") if one["status"] != "resolved"]


def fails(member, text, *arguments):
    result = member.covey("backup", *arguments, check=False)
    assert result.returncode == 1 and text in result.stderr, (arguments, result.stdout, result.stderr)


def connects(place, address):
    with place.socket(socket.SOCK_STREAM, address, 2) as client:
        return client.connect_ex((address, PORT)) == 0


def build_service(cluster):
    """Returns the address of the instance that the forward names."""
    old, rest = cluster[1], cluster[1].rest
    cluster.create_overlay()
    rest.post("/1.0/network-acls", {"name": "web", "egress": [{"action": "allow"}], "ingress": [
        {"action": "allow", "protocol": "tcp", "destination_port": str(PORT)}]})
    rest.post("/1.0/network-zones", {"name": "example.org"})
    rest.post("/1.0/network-zones/example.org/records", {"name": "www", "entries": [{"type": "A", "value": LISTEN}]})
    rest.patch(NETWORK, {"config": {"security.acls": "web", "dns.zone.forward": "example.org",
                                    "bgp.peers.top.address": OUTSIDE, "bgp.peers.top.asn": "65001"}})
    rest.post("/1.0/cluster/groups", {"name": "fast", "members": [cluster[2].name]})
    rest.post("/1.0/projects", {"name": "team", "config": {"features.images": "false"}})
    rest.put("/1.0/profiles/default?project=team", rest.get("/1.0/profiles/default") | {"description": "of the team"})
    old.covey("auth", "group", "create", "staff")
    old.covey("auth", "group", "permission", "add", "staff", "project", "team", "operator")
    rest.post("/1.0/auth/identity-provider-groups", {"name": "ops", "groups": ["staff"]})
    rest.patch(USER, {"groups": ["staff"], "issuer": "https://127.0.0.1/issuer", "name": "ann@example.org"})
    old.covey("auth", "identity", "block", "oidc/ann@example.org")
    old.covey("init", "busybox", "spare", "--project", "team", "-c", "boot.autostart=true")
    old.covey("project", "set", "team", "restricted=true", "restricted.backups=allow", "limits.instances=1")
    old.covey("storage", "volume", "create", "default", "data", "--target", cluster[2].name)
    cluster.create("first-name", cluster[2], devices={"data": {
        "type": "disk", "pool": "default", "source": "data", "path": "/data"}},
        config={"backups.schedule": f"{DUE_MINUTE % 60} * * * *", "backups.target": "off", "volumes.follow": "true"})
    cluster.start("first-name")
    run_inside(old, "first-name", "echo in the root >/root/a; echo in the volume >/data/b")
    old.covey("backup", "create", "off", "first-name")
    cluster.stop("first-name")
    old.covey("rename", "first-name", "web")
    address = cluster.start("web").ipv4
    rest.post(f"{NETWORK}/forwards", {"listen_address": LISTEN,
                                      "config": {"target_address": address, "failover": "true"}})
    rest.post(f"{NETWORK}/load-balancers", {
        "listen_address": BALANCED, "config": {"failover": "true"},
        "backends": [{"name": "first", "target_address": "web"}],
        "ports": [{"protocol": "tcp", "listen_port": str(PORT), "target_backend": ["first"]}]})
    cluster.create("cache", cluster[1])
    old.covey("config", "set", "core.timezone=Europe/Berlin")
    old.covey("backup", "create", "off", "spare", "--project", "team")
    return address


def check_refusals(new, server):
    new.rest.patch("/1.0", {"config": server.config("off", encryption_key="e" * 64)})
    fails(new, "another key", "restore", "off")
    new.rest.patch("/1.0", {"config": server.config("off")})
    fails(new, "No restore awaits", "confirm")
    fails(new, "no matching backup", "restore", "off", "--before", "2001-01-01T00:00:00Z")
    fails(new, "must be OLD=NEW", "restore", "off", "--member", "node1=node2")
    plan = new.covey("backup", "restore", "off", "--dry-run").stdout
    assert "instance cache: NO BACKUP" in plan and "instance web: backup of" in plan, plan
    assert new.rest.get("/1.0/projects") == ["/1.0/projects/default"]


def restore_with_interruptions(new, server):
    killed = new.covey("backup", "restore", "off", check=False, env={"COVEY_TEST_CRASH_AT": "restore:imported"})
    assert killed.returncode != 0 and list(statuses(new)) == ["spare"], killed
    fails(new, "incomplete", "confirm")
    for part, text in (("/first-name/", "Failed: instance web"), ("/data/", "It needs volume default/data")):
        key, = server.objects(part)
        whole = (server.bucket / key).read_bytes()
        server.put(key, whole[:-1])
        if part == "/data/":
            new.covey("storage", "volume", "delete", "default", "data")
        fails(new, text, "restore", "off")
        server.put(key, whole)
    fails(new, "no backup: 1", "restore", "off")


@test(600, cost="slow")
def restore_from_s3():
    speed_up(10)
    cluster = OverlayCluster(4, formed=False)
    server = S3Server(OUTSIDE, launcher=("nsenter", f"--net=/run/netns/{cluster.switch}"))
    old, new = cluster[1], cluster[3]
    form(cluster.members[:2], server.config("off"))
    address = build_service(cluster)
    before = records(old)
    fails(old, "has instances", "restore", "off")
    for member in cluster.members[:2]:
        power_off(member)
    cluster.cut(*cluster.members[:2])
    objects = server.objects()

    form(cluster.members[2:], {})
    new.lxc("network", "create", NAME, "bridge.mode=overlay")  # as `cluster form` does, with another subnet
    check_refusals(new, server)
    restore_with_interruptions(new, server)

    # Neither a boot nor a scheduled time changes anything yet.
    clock = pathlib.Path(new.test.dir, "clock")
    clock.write_bytes(struct.pack("q", DUE_MINUTE * 60 + 60 - int(time.time())))
    for member in cluster.members[2:]:
        member.admin("shutdown")
        member.expected_down = True
        wait_until(lambda: not member.alive(), SECONDS, "the shutdown")
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock}"
        member.start(wait=False)
    for member in cluster.members[2:]:
        member.admin("waitready")
    wait_until(lambda: UNCONFIRMED in warnings(new), SECONDS, "the reminder")
    wait_until(lambda: statuses(new) == {"web": "Stopped", "spare": "Stopped"}, SECONDS, "stopped instances")
    for member in cluster.members[2:]:
        wait_for_background(member)
    assert "Backing up" not in str(new.rest.get("/1.0/operations?recursion=1")) and server.objects() == objects
    assert new.rest.get(f"{NETWORK}/forwards") == new.rest.get(f"{NETWORK}/load-balancers") == []
    assert "bgp.peers.top.asn" not in new.rest.get(NETWORK)["config"]

    server.stop()
    new.covey("backup", "confirm")
    assert statuses(new) == {"web": "Running", "spare": "Stopped"}
    assert records(new) == before, (records(new), before)
    assert new.rest.get("/1.0")["config"]["core.timezone"] == "Europe/Berlin"
    web = new.rest.get("/1.0/instances/web")
    assert new.rest.get("/1.0/cluster/groups/fast")["members"] == [web["location"]] and list(web["devices"]) == ["data"]
    assert run_inside(new, "web", "cat /root/a /data/b") == "in the root\nin the volume\n"
    place = cluster.instance("web", new)
    assert place.ipv4 == address
    with place.socket(socket.SOCK_STREAM, address) as service:
        service.bind((address, PORT))
        service.listen()
        for published in (LISTEN, BALANCED):
            wait_until(lambda: connects(cluster.outside, published), SECONDS, f"an answer from {published}")
    wait_until(lambda: UNCONFIRMED not in warnings(new), SECONDS, "the end of the reminder")

    server.start()
    with clock.open("r+b") as file:
        file.write(struct.pack("q", DUE_MINUTE * 60 + 3660 - int(time.time())))
    wait_until(lambda: server.objects("/web/") and len(server.objects("/data/")) == 2, SECONDS, "scheduled backups")
    assert set(objects) < set(server.objects())
    fails(new, "several clusters", "restore", "off")


@test(300, cost="long")
def restore_after_changes():
    """The backups no longer fit the configuration, and two members' instances go to one."""
    cluster = Cluster(3, formed=False)
    server = S3Server(f"{cluster.prefix}.50")
    member, new = cluster[1], cluster[3]
    form(cluster.members[:2], server.config("off"))
    cluster.import_image()
    member.rest.post("/1.0/profiles", {"name": "small"})
    member.covey("storage", "volume", "create", "default", "cache", "--target", member.name)
    apart = ("-c", "placement.spread=member", "-c", "placement.spread.strict=true", "-c", "placement.spread.among=web")
    member.covey("init", "busybox", "web1", "--target", member.name, "-p", "default", "-p", "small", *apart)
    member.covey("init", "busybox", "web2", *apart)
    member.covey("storage", "volume", "attach", "default", "cache", "web1", "/cache")
    member.covey("storage", "volume", "create", "default", "logs", "--target", member.name)
    member.covey("storage", "volume", "attach", "default", "logs", "web1", "/logs")
    member.covey("backup", "create", "off", "web1", "web2")
    member.covey("storage", "volume", "rename", "default", "logs", "journal")
    member.covey("backup", "delete", "off", *server.objects("/cache/"))
    member.covey("profile", "rename", "small", "tiny")
    member.covey("backup", "create", "off", "--database")

    form([new], server.config("off"))
    new.covey("cluster", "evacuate", new.name, "--force", "--allow-stop")
    fails(new, "Would fail: instance web1: Cluster member is evacuated", "restore", "off", "--dry-run")
    new.covey("cluster", "restore", new.name, "--force")
    plan = new.covey("backup", "restore", "off", "--dry-run").stderr
    assert new.rest.get("/1.0/profiles") == ["/1.0/profiles/default"]
    done = new.covey("backup", "restore", "off", check=False)
    for text in ("web1: Profile small does not exist", "web2: The instance is placed against",
                 "Incomplete: instance web1: Volume default/cache"):
        assert text in plan and text in done.stderr, (text, plan, done.stderr)
    assert done.returncode == 1 and "Failed" not in done.stderr, done
    web1 = new.rest.get("/1.0/instances/web1")
    assert web1["profiles"] == ["default", "tiny"], web1
    assert {name: device["source"] for name, device in web1["devices"].items()} == {"logs": "journal"}, web1
    assert new.rest.get("/1.0/instances/web2")["config"]["placement.spread.strict"] == "true"
    new.covey("backup", "confirm")
    new.covey("start", "web1", "web2")


main()
