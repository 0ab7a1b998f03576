"""`covey backup recover`: copies, replacements and faults; and backups whose surroundings have changed since."""
import json
import os
import re

from background import SHORT_OFFLINE, speed_up
from crashes import allow_crashes, crash_at, wait_for_crash, waiting_at
from harness import Cluster, main, refused, test, volumes_in, wait_until
from s3_server import S3Server

SECONDS = 90
RECOVER = "/1.0/backup-targets/off/recover"


def prepare(count, config=None):
    speed_up()
    cluster = Cluster(0, formed=False)
    for _ in range(count):
        allow_crashes(cluster.add(start=False)).start()
    server = S3Server(f"{cluster.prefix}.50")
    cluster.form(config=server.config("off") | {"backups.compression_algorithm": "lz4"} | (config or {}))
    cluster.import_image()
    return cluster, server


def create_web(member, *arguments):
    member.covey("storage", "volume", "create", "default", "data", "--target", member.name)
    member.covey("init", "busybox", "web", "--target", member.name, "-c", "boot.host_shutdown_timeout=1", *arguments)
    member.covey("storage", "volume", "attach", "default", "data", "web", "/data")
    member.covey("start", "web")
    write(member, "first")


def write(member, text, name="web"):
    member.covey("exec", name, "--", "sh", "-c", f"echo {text} >/root/a; echo {text} >/data/b", stdin="")


def holds(member, text, name="web"):
    found = member.covey("exec", name, "--", "cat", "/root/a", "/data/b", stdin="").stdout.split()
    assert found == [text, text], (name, found)


def recover(member, *arguments, fails=None):
    result = member.covey("backup", "recover", "off", *arguments, check=False)
    assert result.returncode == (1 if fails else 0) and (fails or "") in result.stderr, (arguments, result)
    return result


def check_no_leftovers(cluster, roots, volumes):
    def found():
        def count(directory):
            return sum(len(volumes_in(f"{member.dir}/storage-pools/default/{directory}")) for member in cluster)
        files = [name for member in cluster for _, _, names in os.walk(member.dir) for name in names
                 if name.startswith(".tmp-")]
        stand_ins = [name for member in cluster for _, names, links in os.walk(member.dir) for name in names + links
                     if name.startswith("recovery-")]
        return count("containers"), count("custom"), files, stand_ins
    try:
        wait_until(lambda: found() == (roots, volumes, [], []), SECONDS, "the removal of unused data", every=0.5)
    except AssertionError as error:
        raise AssertionError(found()) from error


def check_copy(member):
    recover(member, "web", fails="already exists")
    recover(member, "other", fails='no backup of instance "other"')
    recover(member, "web", "web2", "--in-place", fails='not of "web2"')
    recover(member, "web", "bad name", fails="name")
    recover(member, "web", "disk", "--disk", fails="virtual machine")
    refused(400, "key and source", member.rest.post, RECOVER, {})
    planned = re.search(r"volume default/(web2-\S+): new", recover(member, "web", "web2", "--dry-run").stdout)[1]
    assert member.rest.get("/1.0/instances") == ["/1.0/instances/web"]
    recover(member, "web", "web2", "--start")
    holds(member, "second", "web2")
    write(member, "copy", "web2")
    holds(member, "third")
    assert member.rest.get("/1.0/instances/web2/snapshots/early")["devices"]["data"]["source"] == planned
    recover(member, "default/data", "--in-place", fails="running instance")


def check_failed_restart(member):
    """After the stop, another instance attaches the volume to replace, and a disk of the original loses its source."""
    source = os.path.join(member.test.dir, "vanishing")
    os.mkdir(source)
    member.covey("config", "device", "add", "web", "host", "disk", f"source={source}", "path=/host")
    request = {"source": "web", "in_place": True}
    with waiting_at(member, "recover:stopped", lambda: member.rest.post(RECOVER, request, wait=False)) as operation:
        os.rmdir(source)
        member.covey("storage", "volume", "attach", "default", "data", "web2", "shared", "/shared")
    failure = wait_until(lambda: member.rest.get(f"/1.0/operations/{operation['id']}")["err"], SECONDS, "the failure")
    assert "has not started again" in failure, failure
    member.covey("config", "device", "remove", "web2", "shared")
    member.covey("config", "device", "remove", "web", "host")
    member.covey("start", "web")
    holds(member, "third")


def check_in_place(member, first_key):
    identity = member.rest.get("/1.0/instances/web")["config"]["volatile.uuid"]
    member.covey("snapshot", "web", "late")
    member.covey("delete", "web/early")
    member.covey("config", "set", "web", "user.new=yes", "security.protection.delete=true")
    recover(member, "web", "--in-place", fails="protected")
    member.covey("config", "unset", "web", "security.protection.delete")
    request = {"source": "web", "in_place": True}
    with waiting_at(member, "recover:filled", lambda: member.rest.post(RECOVER, request, wait=False)) as operation:
        holds(member, "third")
        member.rest.delete(f"/1.0/operations/{operation['id']}", wait=False)
    check_no_leftovers([member], 2, 2)
    holds(member, "third")
    recover(member, "web", "--in-place")
    holds(member, "second")
    config = member.rest.get("/1.0/instances/web")["config"]
    assert config["volatile.uuid"] == identity and "user.new" not in config, config
    assert [url.split("/")[-1] for url in member.rest.get("/1.0/instances/web/snapshots")] == ["early", "late"]
    assert member.covey("file", "pull", "web/root/a", "-").stdout == "second\n"
    recover(member, first_key, "--in-place")
    holds(member, "first")
    member.covey("restore", "web", "late")
    assert member.covey("file", "pull", "web/root/a", "-").stdout == "third\n"


def check_changed_surroundings(member, server):
    """The original, its profile and its network are gone, a project has a quota, and the volume has no backup."""
    member.covey("delete", "--force", "web", "web2")
    member.covey("network", "delete", "side")
    member.covey("profile", "delete", "small")
    recover(member, "web", fails="Volume default/data already exists")
    member.covey("project", "create", "tight", "-c", "limits.instances=0")
    recover(member, "web", "--target-project", "tight", "--dry-run", fails="maximum number")
    notes = recover(member, "web", "--keep-volumes").stderr
    assert "Profile small does not exist" in notes and "Network side is missing" in notes, notes
    web = member.rest.get("/1.0/instances/web")
    assert (web["profiles"], web["config"]["user.size"]) == (["default"], "small"), web
    assert sorted(web["devices"]) == ["data", "eth0"] and web["devices"]["data"]["source"] == "data", web
    for key in server.objects("/volume/"):
        member.covey("backup", "delete", "off", key)
    recover(member, "web", "web3", fails="Volume default/data has no backup")
    assert "data" not in member.rest.get("/1.0/instances/web3")["expanded_devices"]
    refused(400, "incomplete", member.rest.post, RECOVER, {"source": "web", "in_place": True})


def instance_key(server):
    return server.objects("/instance/")[-1]


@test(300, cost="costly")
def recover_from_backups():
    cluster, server = prepare(1)
    member = cluster[1]
    member.rest.post("/1.0/profiles", {"name": "small", "config": {"user.size": "small"}})
    member.covey("network", "create", "side", "ipv4.address=none", "ipv6.address=none")
    create_web(member, "-p", "default", "-p", "small", "--network", "side")
    member.covey("backup", "create", "off", "web")
    first_key = instance_key(server)
    member.covey("snapshot", "web", "early")
    write(member, "second")
    member.covey("backup", "create", "off", "web")
    write(member, "third")
    check_copy(member)
    check_failed_restart(member)
    check_in_place(member, first_key)
    check_changed_surroundings(member, server)
    check_no_leftovers(cluster, 2, 2)


def recover_with_crash(cluster, victim, point, request):
    asked = next(one for one in cluster if one is not victim)
    crash_at(victim, point)
    operation = asked.rest.post(RECOVER, request, wait=False)
    wait_for_crash(victim)
    victim.start()
    cluster.wait_online(SECONDS)
    asked.rest.wait(f"/1.0/operations/{operation['id']}")


def check_import(cluster, holder, key):
    asked = next(one for one in cluster if one is not holder)
    command = ("backup", "import", "off", key, "imported")
    assert "--share-volumes" in asked.covey(*command, check=False).stderr
    assert "existing volume default/data" in asked.covey(*command, "--share-volumes").stderr
    assert asked.rest.get("/1.0/instances/imported")["location"] == holder.name
    asked.covey("delete", "imported")


def other_than_leader(cluster, holder):
    """Returns the leader, after making sure that it is not the holder."""
    while cluster.leader() is holder:
        holder.restart()
        cluster.wait_online(SECONDS)
    return cluster.leader()


@test(600, cost="long")
def recover_with_faults():
    cluster, server = prepare(3, SHORT_OFFLINE)
    holder = next(member for member in cluster if member is not cluster.leader())
    create_web(holder)
    holder.covey("backup", "create", "off", "web")
    check_import(cluster, holder, instance_key(server))
    request = {"source": "web", "in_place": True}
    for point in ("recover:stopped", "recover:stored"):
        write(holder, "changed")
        recover_with_crash(cluster, other_than_leader(cluster, holder), point, request)
        holds(holder, "first")

    # The member dies with half of the data. A copy then goes elsewhere, and a replacement waits for the member.
    write(holder, "changed")
    leader = other_than_leader(cluster, holder)
    with waiting_at(leader, "recover:volumes", lambda: leader.rest.post(RECOVER, request, wait=False)) as operation:
        holder.kill()
    leader.rest.post(RECOVER, {"source": "web", "name": "web2", "start": True})
    assert leader.rest.get("/1.0/instances/web2")["location"] != holder.name
    holds(leader, "first", "web2")
    holder.start()
    plan = leader.rest.wait(f"/1.0/operations/{operation['id']}")["metadata"]["plan"]
    assert [one["action"] for one in plan["objects"]] == ["replace", "replace"], json.dumps(plan)
    holds(holder, "first")
    check_no_leftovers(cluster, 2, 2)

    holder.covey("stop", "--force", "web")
    holder.covey("storage", "volume", "detach", "default", "data", "web")
    holder.covey("storage", "volume", "rename", "default", "data", "former")
    holder.covey("storage", "volume", "create", "default", "data", "--target", holder.name)
    recover(holder, "web", "--in-place")
    volumes = holder.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1")
    users = {one["name"]: one["used_by"] for one in volumes if one["location"] == holder.name}
    assert (users["data"], users["former"], users["web-data"]) == ([], [], ["/1.0/instances/web"]), users


main()
