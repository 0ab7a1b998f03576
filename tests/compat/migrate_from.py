"""`covey admin migrate-from`, with Debian's real LXD and Incus daemons as the source."""
import fcntl
import os
import re
import signal
import subprocess

import harness
from guide_blocks import follows_guide, take
from harness import client_certificate, main, needs_covey, program, test, wait_until
from host_cluster import HostCluster
from peer_daemons import PeerDaemon

ROOT_DISK = {"root": {"path": "/", "pool": "default", "type": "disk"}}
IDENTITY = ("volatile.uuid", "volatile.cloud-init.instance-id", "volatile.eth0.hwaddr")
# Appends to a file in the root and then to one on the volume until it is stopped, so an outdated copy shows.
WRITER = "while :; do echo x >>/root/log; echo x >>/data/log; sleep 0.2; done"
LISTS = ("projects", "profiles", "networks", "network-acls", "images", "certificates", "instances",
         "storage-pools/default/volumes")


def start_servers(kind, members, driver="dir"):
    """Returns the source, which has a host of its own, the destination's members, and all hosts. `driver` is that of
    the source and of a standalone destination."""
    needs_covey("the other server is the source")
    cluster = HostCluster(members, formed=False)
    source = PeerDaemon(kind, beside=cluster.add(start=False)).start(wait=False)
    destination = cluster.members[:members]
    if members == 1:
        pool = {"name": "default", "driver": driver, "config": {} if driver == "dir" else {"size": "1GiB"}}
        cluster[1].preseed({"config": {"core.https_address": cluster[1].address}, "storage_pools": [pool],
                            "profiles": [{"name": "default", "devices": ROOT_DISK}]})
    else:
        cluster[1].bootstrap()
        for member in destination[1:]:
            member.join(cluster[1])
    source.wait_ready(driver).listen().import_image()
    return source, destination, cluster


def add_remote(source, member):
    arguments = ["--name", "covey"] if source.kind == "lxd" else ["covey"]
    member.covey("remote", "add", "old", source.client("config", "trust", "add", *arguments).stdout.split()[-1])


def migrate(member, *flags, **options):
    return member.admin("migrate-from", "old", "--yes", *flags, seconds=240, **options)


def refusals(member, *flags):
    """Returns the problems of a plan that must be refused, by object."""
    result = migrate(member, *flags, check=False)
    assert result.returncode == 1 and "nothing was changed" in result.stderr, result
    return dict(re.findall(r"^  REFUSE +(\S+).*\n((?: +Problem: .*\n)+)", result.stdout, re.MULTILINE))


def contents(server):
    return {name: sorted(server.rest.get(f"/1.0/{name}") or []) for name in LISTS}


def instance(server, name, project="default"):
    return server.rest.get(f"/1.0/instances/{name}?project={project}")


def shell(run, name, script, *flags):
    return run("exec", name, *flags, "--", "sh", "-ec", script).stdout.strip()


def launch(source, name, *flags):
    """Starts a container that shuts down when asked."""
    source.client("launch", "-q", "busybox", name, "-c", "raw.lxc=lxc.signal.halt=SIGUSR2", *flags)


def launch_writer(source, name, volume, *flags):
    launch(source, name, *flags)
    source.client("storage", "volume", "create", "default", volume)
    source.client("storage", "volume", "attach", "default", volume, name, "/data")
    shell(source.client, name, f"echo '{WRITER}' >/root/writer; setsid sh /root/writer >/dev/null 2>&1 </dev/null &")
    wait_until(lambda: shell(source.client, name, "cat /data/log || true"), 60, "the writer")


def check_writer(source, member, name, volume):
    """The copy has everything that the original wrote up to its end."""
    pool = f"/proc/{source.process.pid}/root{source.dir}/storage-pools/default"
    for original, copy in ((f"{pool}/containers/{name}/rootfs/root/log", "/root/log"),
                           (f"{pool}/custom/default_{volume}/log", "/data/log")):
        assert int(shell(member.covey, name, f"wc -c <{copy}")) == os.path.getsize(original), copy


def check_moved(source, member, name, status, project="default", autostart=None):
    old, new = instance(source, name, project), instance(member, name, project)
    assert (old["status"], old["config"]["boot.autostart"]) == ("Stopped", "false"), old
    assert (new["status"], new["config"].get("boot.autostart")) == (status, autostart), new
    for key in IDENTITY:
        assert new["config"].get(key) == old["config"].get(key), (key, old["config"], new["config"])
    assert new["created_at"][:19] == old["created_at"][:19] and new["profiles"] == old["profiles"], (old, new)
    marks = {key: value for key, value in new["config"].items() if key.startswith("user.migrate-from.")}
    assert len(marks) == 2 and marks["user.migrate-from.state"] == "done", marks
    return new


def populate(source):
    """Gives the source one object of every kind."""
    source.rest.post("/1.0/network-acls", {"name": "open", "ingress": [{"action": "allow", "state": "enabled"}],
                                           "egress": [{"action": "allow", "state": "enabled"}]})
    source.client("network", "zone", "create", "example.test", "dns.nameservers=ns.example.test")
    source.rest.post("/1.0/network-zones/example.test/records",
                     {"name": "ns", "entries": [{"type": "A", "value": "192.0.2.53", "ttl": 60}]})
    source.client("project", "create", "lab", "-c", "features.networks=true")  # Incus shows it the zones of "default"
    source.client("network", "create", "br0", "ipv4.address=10.66.0.1/24", "ipv6.address=none", "security.acls=open",
                  "dns.zone.forward=example.test")
    source.client("network", "forward", "create", "br0", "192.0.2.1", "target_address=10.66.0.9")
    source.client("profile", "device", "add", "default", "eth0", "nic", "network=br0", "name=eth0")
    guest_key = "security.devlxd" if source.kind == "lxd" else "security.guestapi"
    source.rest.post("/1.0/profiles", {"name": "extra", "config": {guest_key: "true", "user.tier": "front"}})
    launch_writer(source, "web", "data", "-p", "default", "-p", "extra", "-c", "boot.autostart=true",
                  "-c", f"{guest_key}=true", "-d", "eth0,ipv4.address=10.66.0.9")
    source.rest.post("/1.0/instances/web/snapshots", {"name": "first"})
    source.rest.post("/1.0/storage-pools/default/volumes/custom/data/snapshots", {"name": "first"})
    source.client("storage", "volume", "create", "default", "spare", "user.note=unattached")
    source.client("init", "busybox", "unused")
    source.client("profile", "device", "add", "extra", "spare", "disk", "pool=default", "source=spare", "path=/spare")
    source.client("project", "create", "team", "-c", "features.images=false", "-c", "restricted=true",
                  "-c", "restricted.backups=allow", "-c", "limits.containers=1")
    source.rest.put("/1.0/profiles/default?project=team", source.rest.get("/1.0/profiles/default"))
    source.client("launch", "busybox", "frozen", "--project", "team")
    source.client("pause", "frozen", "--project", "team")
    certificate = client_certificate("team")
    source.rest.post("/1.0/certificates", {"name": "team", "type": "client", "restricted": True, "projects": ["team"],
                                           "certificate": harness.certificate_body(certificate), "description": "CI"})


def check_objects(source, member):
    for path, fields in (("network-acls/open", ("ingress", "egress")), ("networks/br0", ("type",)),
                         ("networks/br0/forwards/192.0.2.1", ("config",)), ("images/aliases/busybox", ("target",)),
                         ("network-zones/example.test", ("config",)),
                         ("network-zones/example.test/records/ns", ("entries",)),
                         ("profiles/default", ("devices",)), ("profiles/default?project=team", ("devices",))):
        old, new = source.rest.get(f"/1.0/{path}"), member.rest.get(f"/1.0/{path}")
        assert all(old[field] == new[field] for field in fields), (old, new)
    assert member.rest.get("/1.0/profiles/extra")["config"] == {"security.devlxd": "true", "user.tier": "front"}
    assert member.rest.get("/1.0/projects/team")["config"]["limits.containers"] == "1"
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/spare")["config"]["user.note"] == "unattached"
    assert len(member.rest.get("/1.0/storage-pools/default/volumes/custom/data/snapshots")) == 1
    assert "/1.0/instances/web/snapshots/first" in member.rest.get("/1.0/instances/web/snapshots")
    clients = [one for one in member.rest.get("/1.0/certificates?recursion=1") if one["type"] == "client"]
    assert [(one["restricted"], one["projects"]) for one in clients] == [(True, ["team"])], clients
    assert clients[0].get("description") == ("CI" if source.kind == "incus" else None), clients


def check_instances(source, member):
    web = check_moved(source, member, "web", "Running", autostart="true")
    assert "volatile.apply_template" not in web["config"]
    check_writer(source, member, "web", "data")
    wait_until(lambda: "10.66.0.9/" in shell(member.covey, "web", "ip address show eth0"), 60, "the static address")
    check_moved(source, member, "frozen", "Frozen", project="team")
    member.covey("start", "frozen", "--project", "team")  # frozen processes could not be killed at the end
    assert check_moved(source, member, "unused", "Stopped")["config"]["volatile.apply_template"] == "create"


def run_guide(source, member, check_migrated):
    """Runs the commands of the guide. `lxc` commands run at the source."""
    lines, token = "".join(block.text for block in take("migrating.md")).splitlines(), ""
    assert len(lines) >= 8, lines
    for line in lines:
        command, *words = line.replace("TOKEN", token).split()
        before = contents(member)
        result = source.client(*words) if command == "lxc" else member.covey(*words, seconds=240)
        token = result.stdout.split()[-1] if "trust" in words else token
        if "--dry-run" in words:
            assert "  create   instance/web  (Running, 1 snapshot)\n" in result.stdout, result.stdout
            assert contents(member) == before and instance(source, "web")["config"]["boot.autostart"] == "true"
        if "--yes" in words:
            check_migrated()


@test(400)
@follows_guide
def migrate_from_lxd():
    """The guide's steps, with a standalone destination and btrfs on both sides."""
    source, (member,), _ = start_servers("lxd", 1, "btrfs")
    populate(source)
    before = contents(source)

    def check_migrated():
        check_objects(source, member)
        check_instances(source, member)
        shell(member.covey, "web", "touch /root/new /data/new")
    run_guide(source, member, check_migrated)
    assert {**contents(source), "certificates": []} == {**before, "certificates": []}

    again = migrate(member).stdout
    assert "nothing left to migrate" in again and "the original is running again" in again, again
    assert instance(source, "web")["status"] == "Running"
    member.covey("start", "web")
    shell(member.covey, "web", "test -e /root/new -a -e /data/new")
    assert "LXD or Incus server" in member.covey("list", "old:", check=False).stderr
    assert "/1.0/instances/web" in member.covey("query", "old:/1.0/instances").stdout


@test(400, cost="long")
def migrate_from_incus():
    """From btrfs to a clustered destination with dir, and runs that are killed while they create ACLs and networks."""
    source, (member, _), _ = start_servers("incus", 2, "btrfs")
    populate(source)
    add_remote(source, member)
    for point in ("object-written", "network-defined"):
        assert migrate(member, env={"COVEY_TEST_CRASH_AT": f"migrate-from:{point}"}, check=False).returncode == -9
    migrate(member, "--project", "team")
    assert member.rest.get("/1.0/instances") == [] and instance(source, "web")["status"] == "Running"
    steps = [(int(step), int(total)) for step, total in re.findall(r"^\[(\d+)/(\d+)\]", migrate(member).stdout, re.M)]
    assert steps == sorted(steps) and steps[0][0] > 1 and steps[-1][0] == steps[0][1], steps  # the count continues
    holder = instance(member, "web")["location"]
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/data")["location"] == holder
    check_objects(source, member)
    check_instances(source, member)
    member.covey("stop", "web", "--force")
    member.covey("restore", "web", "first")
    member.covey("start", "web")


@test(300, cost="long")
def migrate_plan_names_unsupported_keys():
    source, (member,), _ = start_servers("incus", 1)
    source.client("config", "set", "instances.nic.host_name=mac")
    nic = {"type": "nic", "nictype": "p2p", "limits.priority": "1"}
    source.rest.post("/1.0/profiles", {"name": "odd", "config": {"limits.cpu.nodes": "0", "security.sev": "true"},
                                       "devices": {"eth1": nic}})
    add_remote(source, member)
    found = refusals(member)
    assert list(found) == ["profile/odd"] and found["profile/odd"].count("is not supported") == 3, found
    assert 'Device "eth1"' in found["profile/odd"] and "list the CPUs in limits.cpu" in found["profile/odd"], found
    plan = migrate(member, "--dry-run", "--skip", "profile/odd").stdout
    assert '"instances.nic.host_name" of LXD or Incus is not supported; set host_name' in plan, plan


def check_bad_flags(member):
    for flags, text in ((["--pool", "default"], "OLD=NEW"), (["--pool", "no=default"], 'source has no pool "no"'),
                        (["--network", "br0=no"], 'destination has no network "no"'), (["--timeout", "0"], "positive"),
                        (["--member", "a=b"], "source has no member"), (["--skip", "instance/no"], "has no object"),
                        (["--project", "no"], "has no project")):
        assert text in migrate(member, *flags, check=False).stderr, flags
    assert "must be a remote" in member.admin("migrate-from", "local", check=False).stderr
    with open(os.path.join(member.environment()["COVEY_CONF"], "migrate-from.lock"), encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "is running" in migrate(member, check=False).stderr


def check_refusals(source, member):
    """Returns the flags with which the plan is accepted."""
    source.client("storage", "create", "tank", "dir")
    source.client("storage", "volume", "create", "tank", "far")
    source.client("network", "create", "br0", "ipv4.address=10.66.0.1/24", "ipv6.address=none")
    unsupported = {"type": "disk", "source": "ceph:pool/image", "path": "/mnt"}
    source.rest.post("/1.0/profiles", {"name": "odd", "devices": {"x": unsupported}})
    source.client("network", "acl", "create", "servers")
    source.rest.post("/1.0/network-acls",
                     {"name": "clients", "ingress": [{"action": "allow", "source": "servers", "state": "enabled"}]})
    source.client("init", "--empty", "taken")
    source.client("init", "--empty", "dangling")
    source.client("storage", "volume", "create", "default", "gone")
    source.client("storage", "volume", "attach", "default", "gone", "dangling", "gone", "/gone")
    source.client("config", "device", "add", "dangling", "far", "disk", "source=ceph:pool/far", "path=/far")
    source.client("snapshot", "dangling", "old")
    source.client("config", "device", "remove", "dangling", "gone", "far")
    source.client("storage", "volume", "delete", "default", "gone")
    source.client("init", "--empty", "static", "-n", "br0", "-s", "tank")
    source.client("config", "device", "set", "static", "eth0", "ipv4.address=10.66.0.9")
    source.client("launch", "busybox", "brief", "--ephemeral")
    member.covey("init", "--empty", "taken")
    member.covey("network", "create", "br0", "ipv4.address=10.67.0.1/24", "ipv6.address=none")
    member.rest.put("/1.0/profiles/default", {"config": {"user.own": "yes"}, "devices": ROOT_DISK})
    before = contents(member)
    found = refusals(member)
    expected = {"network/br0": "different settings", "volume/tank/far": "no storage pool", "profile/odd": "ceph",
                "profile/default": "different settings",
                "instance/brief": "ephemeral", "instance/taken": "another object", "instance/static": "storage pool",
                "acl/clients": "for OVN networks"}
    assert set(found) == set(expected) and all(text in found[name] for name, text in expected.items()), found
    flags = ["--pool", "tank=default", "--keep-existing"]
    for name in ("profile/odd", "instance/brief", "instance/taken", "acl/clients"):
        flags += ["--skip", name]
    assert "not in the subnet" in refusals(member, *flags)["instance/static"]
    flags += ["--network", "br0=eth0"]
    source.client("project", "create", "bound", "-c", "restricted=true")
    source.client("storage", "volume", "create", "default", "unchecked", "--project", "bound")
    assert any("restricted.backups=allow" in text for text in refusals(member, *flags).values())
    source.client("storage", "volume", "delete", "default", "unchecked", "--project", "bound")
    source.client("project", "delete", "bound")
    assert "only move together" in refusals(member, *flags, "--skip", "instance/web")["volume/default/data"]
    assert "is skipped" in refusals(member, *flags, "--skip", "volume/default/data")["instance/web"]
    declined = member.admin("migrate-from", "old", *flags, stdin="no\n", check=False)
    assert "not confirmed" in declined.stderr and 'cannot be restored as they are: "old"' in declined.stdout, declined
    assert contents(member) == before
    check_empty_backup(source, member)
    return flags


def check_empty_backup(source, member):
    """LXD gives a container without an image no root directory."""
    path = f"{harness.CURRENT.dir}/empty.tar.gz"
    source.client("export", "dangling", path, "--instance-only")
    member.covey("import", path, "hollow")
    member.covey("copy", "hollow", "hollow2")
    member.covey("export", "hollow", path)
    member.covey("delete", "hollow", "hollow2")


def check_original_runs(source, name):
    original = instance(source, name)
    assert original["status"] == "Running" and "boot.autostart" not in original["config"], original


def start_migration(member, flags):
    command = [*member.launcher, program("covey"), "admin", "migrate-from", "old", "--yes", *flags]
    return subprocess.Popen(command, env=member.environment(), text=True, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT)


def wait_for_operation(server, description):
    wait_until(lambda: [one for one in server.rest.get("/1.0/operations?recursion=1").get("running", [])
                        if one["description"] == description], 60, description)


def check_interrupted_copy(source_host, member, flags):
    """An interrupt does not wait for the copy of a running container."""
    source_host.shell(*"tc qdisc add dev eth0 root tbf rate 400kbit burst 256k latency 100ms".split())
    with start_migration(member, flags) as process:
        assert any("stuck: copying" in line for line in process.stdout)
        wait_for_operation(member, "Creating instance")
        process.send_signal(signal.SIGINT)
        assert "Interrupted; the transfer may continue" in process.stdout.read()
    source_host.shell(*"tc qdisc del dev eth0 root".split())


def check_rollbacks(source, source_host, member, flags):
    """Interrupts, an original that does not shut down, and a copy that does not start."""
    launch(source, "stuck", "-c", "raw.lxc=lxc.signal.halt=SIGCONT")
    check_interrupted_copy(source_host, member, flags)
    result = migrate(member, *flags, "--timeout", "1", check=False)
    assert "did not shut down" in result.stderr, result
    check_original_runs(source, "stuck")

    with start_migration(member, flags) as process:
        assert any("stuck: stopping" in line for line in process.stdout)
        wait_for_operation(source, "Stopping instance")
        process.send_signal(signal.SIGINT)
        assert any("Stopping after the current step" in line for line in process.stdout)
        os.kill(source.rest.get("/1.0/instances/stuck/state")["pid"], signal.SIGUSR2)  # now it does shut down
        assert "Interrupted" in process.stdout.read()
    check_original_runs(source, "stuck")

    shell(source.client, "stuck", "touch /root/late")
    blocker = {"type": "proxy", "listen": f"tcp:0.0.0.0:{member.address.split(':')[1]}", "connect": "tcp:127.0.0.1:1"}
    source.rest.patch("/1.0/instances/stuck", {"devices": {"port": blocker}})  # only the destination uses that port
    result = migrate(member, *flags, "--timeout", "1", "--force", check=False)
    assert result.returncode == 1 and "starting again at the source" in result.stdout, result
    check_original_runs(source, "stuck")
    source.client("config", "device", "remove", "stuck", "port")
    assert "were not compared" in migrate(member, *flags, "--timeout", "1", "--force", "--no-verify").stdout
    check_moved(source, member, "stuck", "Running")
    shell(member.covey, "stuck", "test -e /root/late")


@test(500, cost="long")
def migrate_from_resumes():
    """Refusals, a kill at every step of a cutover, and failures that return the original to service."""
    source, (member,), hosts = start_servers("lxd", 1)
    add_remote(source, member)
    launch_writer(source, "web", "data")
    flags = check_refusals(source, member)
    check_bad_flags(member)
    migrate(member, *flags, "--skip", "instance/web", "--skip", "volume/default/data")
    nic = instance(member, "static")["devices"]["eth0"]
    assert nic == {"type": "nic", "nictype": "macvlan", "parent": "eth0", "name": "eth0"}, nic
    assert instance(member, "static")["devices"]["root"]["pool"] == "default"

    for point in ("offered", "creating", "refreshing", "instance-stopping", "autostart-disabled", "stopped",
                  "backup-created", "refreshing", "instance-complete", "volume-complete", "running", "volume-done",
                  "instance-done"):
        result = migrate(member, *flags, env={"COVEY_TEST_CRASH_AT": f"migrate-from:{point}"}, check=False)
        assert result.returncode == -9, (point, result.stdout, result.stderr)
        copies = [one for one in member.rest.get("/1.0/instances?recursion=1") if one["name"] == "web"]
        if instance(source, "web")["status"] == "Running":
            assert all(one["status"] != "Running" and one["config"]["boot.autostart"] == "false" for one in copies)
        if point == "running":
            shell(member.covey, "web", "touch /data/new")
    assert "nothing left to migrate" in migrate(member, *flags).stdout
    check_moved(source, member, "web", "Running")
    check_writer(source, member, "web", "data")
    shell(member.covey, "web", "test -e /data/new")
    check_rollbacks(source, hosts[2], member, flags)


@test(300, cost="long")
def migrate_from_cluster():
    """An LXD cluster, whose volumes, forwards and network settings belong to a member. The remote is the other one."""
    source, (member, _), hosts = start_servers("lxd", 2)
    second = PeerDaemon("lxd", beside=hosts.add(start=False), name="second").start(wait=False)
    source.client("cluster", "enable", "old1")
    source.client("cluster", "group", "create", "fast")
    source.client("cluster", "group", "assign", "old1", "default,fast")
    source.client("network", "create", "br0", "ipv4.address=10.66.0.1/24", "ipv6.address=none")
    source.client("network", "forward", "create", "br0", "192.0.2.1")
    launch_writer(source, "web", "data")
    launch(source, "reader", "--network", "br0", "-c", "volatile.eth0.hwaddr=00:16:3e:00:00:00")
    source.client("storage", "volume", "attach", "default", "data", "reader", "/data")
    second.wait_ready(driver=None).join(source, "old2")
    for name in ("old1", "old2"):
        source.client("network", "create", "lan", "--type", "macvlan", "--target", name, "parent=eth0")
    source.client("network", "create", "lan", "--type", "macvlan")
    launch(source, "near", "--target", "old2", "--network", "br0", "-c", "volatile.eth0.hwaddr=00:16:3e:00:00:fd")
    lease = "ip -4 address show eth0 | awk '/inet/ {print $2}'"  # both MAC addresses lead to the same one
    leased = {wait_until(lambda: shell(source.client, name, lease), 60, "a lease") for name in ("reader", "near")}
    assert len(leased) == 1, leased
    source.client("storage", "volume", "create", "default", "data", "--target", "old2", "user.place=old2")
    add_remote(second, member)
    plan = migrate(member, "--dry-run").stdout  # each host's bridge gets a member of its own
    assert sorted(re.findall(r"volume/default/data@old. +on (node.)", plan)) == ["node1", "node2"], plan
    crowded = refusals(member, "--member", "old1=node1", "--member", "old2=node1")
    assert "different members" in crowded["volume/default/data@old2"], crowded
    flags = ("--member", "old1=node2", "--member", "old2=node1")
    output = migrate(member, *flags).stdout
    assert output.index("instance/web: stopping") < output.index("instance/reader: copying the last changes"), output
    assert output.index("instance/reader: stopping") < output.index("instance/web: copying the last changes"), output
    for name, location in (("web", "node2"), ("reader", "node2"), ("near", "node1")):
        assert check_moved(source, member, name, "Running")["location"] == location
    check_writer(source, member, "web", "data")
    assert {shell(member.covey, name, lease) for name in ("reader", "near")} == leased
    namesake = member.rest.get("/1.0/storage-pools/default/volumes/custom/data?target=node1")
    assert namesake["config"]["user.place"] == "old2", namesake
    assert member.rest.get("/1.0/cluster/groups/fast")["members"] == ["node2"]
    assert member.rest.get("/1.0/networks/lan?target=node1")["config"]["parent"] == "eth0"
    assert [one["location"] for one in member.rest.get("/1.0/networks/br0/forwards?recursion=1")] == ["node2"]
    assert "nothing left to migrate" in migrate(member, *flags).stdout


main()
