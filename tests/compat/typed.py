"""Input that users type and pipe, on one server.

Covers dumps that are read back, hand-written YAML, certificates with surrounding text, and projects."""
import json
import subprocess

from harness import Cluster, main, needs_covey, program, refused, test

PRESEED = {
    "storage_pools": [{"name": "default", "driver": "dir"}],
    "profiles": [{"name": "default", "devices": {"root": {"path": "/", "pool": "default", "type": "disk"}}}],
}


def config_of(member, profile):
    return member.rest.get(f"/1.0/profiles/{profile}")["config"]


def dump_is_read_back(member):
    """A dump also restores into an empty server. The password, which a dump omits, is unchanged."""
    member.rest.patch("/1.0", {"config": {"core.trust_password": "secret", "user.text": "yes"}})
    dump = member.admin("init", "--dump").stdout
    assert "core.trust_password: true" in dump and 'user.text: "yes"' in dump, dump
    member.preseed(dump)
    assert member.admin("init", "--dump").stdout == dump
    named = 'projects:\n- name: default\n  description: Default LXD project\n  config: {features.images: "true"}\n'
    member.preseed(named)
    result = member.preseed("projects:\n- name: default\n  config: {features.images: no}\n", check=False)
    assert result.returncode and "features of the default project" in result.stderr, result.stderr


def scalars_keep_their_text(member):
    member.lxc("profile", "create", "p")
    written = (
        "config:\n  limits.cpu: 2\n  boot.autostart: true\n"
        "  user.a: 0755\n  user.b: no\n  user.c: 1e3\n  user.d: 2024-01-01\n"
    )
    member.covey("profile", "edit", "p", stdin=written)
    wanted = {
        "limits.cpu": "2",
        "boot.autostart": "true",
        "user.a": "0755",
        "user.b": "no",
        "user.c": "1e3",
        "user.d": "2024-01-01",
    }
    assert config_of(member, "p") == wanted, config_of(member, "p")
    member.covey("profile", "edit", "p", stdin="")
    assert config_of(member, "p") == wanted, "an empty input has changed something"
    result = member.covey(
        "profile", "edit", "p", stdin="config:\n  limits.memory: 2GiB\n\0\0  user.x: y\n", check=False
    )
    assert result.returncode and config_of(member, "p") == wanted, result.stderr
    for command, key in (("profile edit p", "confg"), ("config edit", "confg"), ("project edit default", "descripton")):
        result = member.covey(*command.split(), stdin=f"{key}: {{}}\n", check=False)
        assert result.returncode and f'Unknown key "{key}"' in result.stderr, (command, result.stderr)
    assert config_of(member, "p") == wanted, "a misspelt key has changed something"
    # including read-only fields
    member.covey("profile", "edit", "p", stdin=member.covey("profile", "show", "p").stdout)
    assert config_of(member, "p") == wanted, config_of(member, "p")
    wide = "config: {user.a: ü}\n".encode("utf-16").decode("latin-1")
    subprocess.run(
        [program("covey"), "profile", "edit", "p"],
        input=wide.encode("latin-1"),
        env=member.environment(),
        check=True,
        timeout=30,
    )
    assert config_of(member, "p") == {"user.a": "ü"}, config_of(member, "p")

    member.covey("config", "edit", stdin="config: {user.number: 7, user.flag: true}\n")  # LXD's client: invalid type
    shown = member.rest.get("/1.0")["config"]
    assert (shown["user.number"], shown["user.flag"]) == ("7", "true"), shown


def certificate_with_text(member):
    base = member.test.dir + "/texted"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-384",
            "-nodes",
            "-subj",
            "/CN=laptop",
            "-days",
            "9",
            "-keyout",
            base + ".key",
            "-out",
            base + ".crt",
            "-text",
        ],
        check=True,
        capture_output=True,
        timeout=30,
    )
    with open(base + ".crt", encoding="ascii") as file:
        assert file.read().startswith("Certificate:")
    member.covey("config", "trust", "add", base + ".crt")
    trusted = [one for one in member.rest.get("/1.0/certificates?recursion=1") if one["name"] == "texted.crt"]
    assert trusted and trusted[0]["certificate"].startswith("-----BEGIN"), trusted


def projects(member):
    """Projects are created, updated, renamed and deleted. A project that is not empty cannot be deleted."""
    member.covey("project", "create", "web", "--description", "sites", "-c", "user.a=1")
    shown = member.rest.get("/1.0/projects/web")
    assert shown["config"] == {
        "features.images": "true",
        "features.profiles": "true",
        "features.storage.volumes": "true",
        "user.a": "1",
    }, shown
    assert shown["used_by"] == ["/1.0/profiles/default?project=web"], shown
    assert (
        member.rest.get("/1.0/profiles/default?project=web")["description"] == "Default LXD profile for project web"
    )
    member.covey("project", "set", "web", "user.b=2")
    member.covey("project", "unset", "web", "user.a")
    member.rest.post("/1.0/projects/web", {"name": "sites"}, wait=False)
    assert member.rest.get("/1.0/projects/sites")["name"] == "sites"  # pylxd does not wait for the operation
    member.covey("project", "switch", "sites")
    member.covey("profile", "create", "inside")
    assert member.covey("profile", "list", "-f", "csv").stdout.count("\n") == 2
    refused(400, "Only empty projects can be removed", member.rest.delete, "/1.0/projects/sites")
    refused(
        400,
        "Features can only be changed on empty projects",
        member.rest.patch,
        "/1.0/projects/sites",
        {"config": {"features.profiles": "false"}},
    )
    member.covey("profile", "delete", "inside")
    member.covey("project", "switch", "default")
    member.rest.patch("/1.0/projects/sites", {"config": {"features.profiles": "false"}})
    assert member.rest.get("/1.0/projects/sites")["used_by"] == []
    refused(
        400,
        'Invalid project configuration key "nonsense"',
        member.rest.patch,
        "/1.0/projects/sites",
        {"config": {"nonsense": "1"}},
    )
    networks = {"uplinks": "lxdbr0", "subnets": "lxdbr0:192.0.2.0/24, lxdbr0:2001:db8::/64", "zones": "example.net"}
    networks = {f"restricted.networks.{key}": value for key, value in networks.items()}
    member.rest.patch("/1.0/projects/sites", {"config": networks})
    assert networks.items() <= member.rest.get("/1.0/projects/sites")["config"].items()
    for subnets in ("lxdbr0", "192.0.2.0/24", "lxdbr0:192.0.2.0", "lxdbr0:192.0.2.0/33", "lxdbr0:192.0.2.0/24,"):
        refused(
            400,
            "Must be <uplink network>:<subnet>",
            member.rest.patch,
            "/1.0/projects/sites",
            {"config": {"restricted.networks.subnets": subnets}},
        )
    for subnet in ("192.0.2.1/24", "2001:db8::1/64"):
        refused(
            400,
            f'subnets" value: The host bits of a subnet must be zero: "lxdbr0:{subnet}"',
            member.rest.patch,
            "/1.0/projects/sites",
            {"config": {"restricted.networks.subnets": f"lxdbr0:{subnet}"}},
        )
    refused(400, "Invalid project name", member.rest.post, "/1.0/projects", {"name": "a_b"})
    refused(403, "cannot be deleted", member.rest.delete, "/1.0/projects/default")
    member.covey("project", "delete", "sites")
    refused(404, "Project not found", member.rest.get, "/1.0/projects/sites")


def restricted_project(member):
    """What a restricted project forbids, by every path."""
    member.covey("project", "create", "safe", "-c", "restricted=true")
    root = {"root": {"type": "disk", "path": "/", "pool": "default"}}
    member.rest.put("/1.0/profiles/default?project=safe", {"devices": root})

    def make(**body):
        member.rest.post("/1.0/instances?project=safe", {"name": "c1", "source": {"type": "none"}} | body)

    home = {"type": "disk", "source": "/etc", "path": "/mnt"}
    refused(403, "Privileged containers are forbidden", make, config={"security.privileged": "true"})
    refused(403, "Container nesting is forbidden", make, config={"security.nesting": "true"})
    refused(403, 'low-level config "raw.lxc"', make, config={"raw.lxc": "lxc.environment = A=b"})
    refused(403, "not backed by a pool", make, devices={"home": home})
    refused(
        403,
        "not backed by a pool",
        member.rest.patch,
        "/1.0/profiles/default?project=safe",
        {"devices": {"home": home}},
    )
    make(config={"limits.cpu": "1"})
    refused(
        403,
        "Privileged containers are forbidden",
        member.rest.patch,
        "/1.0/instances/c1?project=safe",
        {"config": {"security.privileged": "true"}},
    )
    member.covey("project", "create", "open")
    member.covey("profile", "create", "root", "--project", "open")
    member.rest.patch("/1.0/profiles/root?project=open", {"config": {"security.privileged": "true"}})
    refused(403, "forbidden", member.rest.patch, "/1.0/projects/open", {"config": {"restricted": "true"}})
    member.covey("delete", "c1", "--project", "safe")


def allowances(member):
    """Each restriction can be lifted, and cannot be set again while it is violated. Some have further levels."""
    project, none = "/1.0/projects/safe", {"type": "none"}

    def rule(name, value):
        member.rest.patch(project, {"config": {f"restricted.{name}": value}})

    def make(**body):
        member.rest.post("/1.0/instances?project=safe", {"name": "c1", "source": none} | body)

    for name, value, body in (
        ("containers.privilege", "allow", {"config": {"security.privileged": "true"}}),
        ("containers.nesting", "allow", {"config": {"security.nesting": "true"}}),
        ("containers.lowlevel", "allow", {"config": {"raw.lxc": "lxc.environment = A=b"}}),
        ("containers.interception", "allow", {"config": {"security.syscalls.intercept.mknod": "true"}}),
        ("devices.disk", "allow", {"devices": {"e": {"type": "disk", "source": "/etc", "path": "/mnt"}}}),
        ("devices.unix-char", "allow", {"devices": {"n": {"type": "unix-char", "path": "/dev/null"}}}),
        ("devices.proxy", "allow",
         {"devices": {"p": {"type": "proxy", "listen": "tcp:127.0.0.1:1", "connect": "tcp:127.0.0.1:1"}}}),
        ("devices.nic", "allow", {"devices": {"eth9": {"type": "nic", "nictype": "p2p"}}}),
    ):
        refused(403, "", make, **body)
        rule(name, value)
        make(**body)
        refused(403, "", rule, name, "unprivileged" if name.endswith("privilege") else "block")
        member.covey("delete", "c1", "--project", "safe")
    rule("containers.lowlevel", "block")
    rule("idmap.uid", "7, 1000-1999")
    profile = "/1.0/profiles/default?project=safe"
    member.rest.patch(profile, {"config": {"raw.idmap": "uid 1000-1999 1000-1999"}})
    for ids in ("uid 1999-2000 1-2", "gid 1000 1000", "both 7 7"):
        refused(403, "raw.idmap", member.rest.patch, profile, {"config": {"raw.idmap": ids}})
    member.rest.put(profile, {"devices": {"root": {"type": "disk", "path": "/", "pool": "default"}}})
    rule("devices.disk.paths", "/srv/a, /etc/")
    make(devices={"e": {"type": "disk", "source": "/etc/ssl", "path": "/mnt"}})
    member.covey("delete", "c1", "--project", "safe")
    for path in ("/etcetera", "/srv"):
        refused(403, "not allowed", make, devices={"e": {"type": "disk", "source": path, "path": "/mnt"}})
    refused(403, 'Setting "volatile.uuid"', make, config={"volatile.uuid": "own"})
    refused(403, "snapshot creation", snapshot, member)
    rule("snapshots", "allow")
    snapshot(member)
    rule("containers.privilege", "unprivileged")
    refused(403, "Non-isolated", rule, "containers.privilege", "isolated")
    member.covey("delete", "c1", "--project", "safe")
    refused(400, 'not one of [allow block]', rule, "devices.gpu", "managed")
    refused(400, "own profiles", member.rest.post, "/1.0/projects",
            {"name": "x", "config": {"restricted": "true", "features.profiles": "false"}})


def networks_of_restricted(member):
    """A project sees the networks that its instances may use."""
    member.rest.post("/1.0/networks", {"name": "below", "type": "macvlan", "config": {"parent": "lo"}})

    def rule(name, value):
        member.rest.patch("/1.0/projects/safe", {"config": {f"restricted.{name}": value}})

    def seen():
        return "/1.0/networks/below?project=safe" in member.rest.get("/1.0/networks?project=safe")

    def interface(project):
        return f"/1.0/networks/lo?project={project}" in member.rest.get(f"/1.0/networks?project={project}")

    assert seen() and interface("safe") and interface("open")
    assert member.rest.get("/1.0/networks/lo?project=safe")["managed"] is False
    rule("devices.nic", "managed")
    assert seen() and not interface("safe")
    refused(404, "Network not found", member.rest.get, "/1.0/networks/lo/state?project=safe")
    rule("devices.nic", "allow")
    rule("networks.access", "other, third")
    assert not seen() and not interface("safe")
    refused(404, "Network not found", member.rest.get, "/1.0/networks/below?project=safe")
    refused(404, "Network not found", member.rest.delete, "/1.0/networks/below?project=safe")
    nic = {"devices": {"eth0": {"type": "nic", "network": "below"}}}
    refused(403, "Network not allowed in project", member.rest.patch, "/1.0/profiles/default?project=safe", nic)
    rule("networks.access", "other, below")
    assert seen()
    rule("devices.nic", "block")
    assert not seen()
    member.rest.delete("/1.0/networks/below")


def roots_of_profiles(member):
    """A profile's root pool can change once no instance gets its root disk from that profile."""
    member.rest.post("/1.0/storage-pools", {"name": "second", "driver": "dir"})
    profile, root = "/1.0/profiles/roots", {"type": "disk", "path": "/", "pool": "default"}
    member.rest.post("/1.0/profiles", {"name": "roots", "devices": {"root": root}})
    for name, own in (("c1", {"root": root}), ("c2", {})):
        member.rest.post("/1.0/instances",
                         {"name": name, "profiles": ["roots"], "devices": own, "source": {"type": "none"}})
    moved = {"devices": {"root": root | {"pool": "second"}}}
    for change in (moved, {"devices": {}}):
        refused(400, "relies on this profile's root disk", member.rest.put, profile, change)
    member.rest.patch("/1.0/instances/c2", {"devices": {"root": root}})
    member.rest.put(profile, moved)
    member.rest.put(profile, {"devices": {}})
    member.covey("delete", "c1", "c2")
    member.rest.delete(profile)
    member.rest.delete("/1.0/storage-pools/second")


def snapshot(member):
    """Sets the device on a new instance, which remains if the change is refused."""
    if not member.rest.get("/1.0/instances?project=safe"):
        member.rest.post("/1.0/instances?project=safe", {"name": "c1", "source": {"type": "none"}})
    member.rest.post("/1.0/instances/c1/snapshots?project=safe", {"name": "s"})


def limited_project(member):
    """Count and sum limits hold for instances, profiles, volumes, images, and changes of the limits themselves."""
    own, project = "?project=few", "/1.0/projects/few"
    member.covey("project", "create", "few", "-c", "limits.containers=2")
    root = {"root": {"type": "disk", "path": "/", "pool": "default"}}
    member.rest.put("/1.0/profiles/default" + own, {"devices": root})

    def make(name):
        member.rest.post("/1.0/instances" + own, {"name": name, "source": {"type": "none"}})

    def limit(key, value):
        member.rest.patch(project, {"config": {f"limits.{key}": value}})

    def profile(**config):
        dotted = {key.replace("_", "."): value for key, value in config.items()}
        member.rest.patch("/1.0/profiles/default" + own, {"config": dotted})

    make("c1")
    make("c2")
    refused(400, "Reached maximum number of instances", make, "c3")
    refused(400, "there currently are 2", limit, "containers", "1")
    refused(400, "there currently are 2 total", limit, "instances", "1")
    for key, bad in (("containers", "-1"), ("memory", "10%"), ("cpu", "x"), ("disk", "1XB")):
        refused(400, f'"limits.{key}" value', limit, key, bad)

    refused(400, 'no "limits.memory" config, either directly or via a profile', limit, "memory", "4GiB")
    profile(limits_memory="1GiB", limits_cpu="1", limits_processes="10")
    refused(400, 'current total is "2.0GiB"', limit, "memory", "1GiB")
    limit("memory", "3GiB")
    limit("cpu", "2")
    limit("processes", "20")
    refused(400, 'maximum aggregate value "3GiB" for "limits.memory"', profile, limits_memory="2GiB")
    patch = member.rest.patch
    refused(400, "aggregate", patch, "/1.0/instances/c1" + own, {"config": {"limits.memory": "3GiB"}})
    refused(400, "Failed parsing", patch, "/1.0/instances/c1" + own, {"config": {"limits.cpu": "0-1"}})
    refused(400, "aggregate", patch, "/1.0/instances/c1" + own, {"config": {"limits.processes": "11"}})

    volume = "/1.0/storage-pools/default/volumes/custom"
    member.rest.post(volume + own, {"name": "v", "config": {"size": "10MiB"}})
    refused(400, 'no "size" config set on the root device', limit, "disk", "1GiB")
    root["root"]["size"] = "20MiB"
    patch("/1.0/profiles/default" + own, {"devices": root})
    refused(400, 'current total is "50.0MiB"', limit, "disk", "49MiB")
    limit("disk", "51MiB")
    refused(400, "aggregate", member.rest.post, volume + own, {"name": "w", "config": {"size": "2MiB"}})
    refused(400, 'Custom volume "w"', member.rest.post, volume + own, {"name": "w"})
    refused((400, 501), "", patch, volume + "/v" + own, {"config": {"size": "12MiB"}})  # without project quotas: 501
    root["root"]["size"] = "21MiB"
    refused(400, "aggregate", patch, "/1.0/profiles/default" + own, {"devices": root})
    image = member.lxc("publish", "c1", "--project", "few", "--compression", "none", check=False)
    assert image.returncode == 0, image.stderr  # 1 MiB is left, and it is empty

    resources = member.rest.get(project + "/state")["resources"]
    state = {key: (one["Usage"], one["Limit"]) for key, one in resources.items()}
    mib = 1 << 20
    assert state == {
        "containers": (2, 2), "cpu": (2, 2), "disk": (50 * mib, 51 * mib), "instances": (2, -1),
        "memory": (2 << 30, 3 << 30), "networks": (0, -1), "processes": (20, 20), "virtual-machines": (0, -1),
    }, state
    member.covey("delete", "c1", "c2", "--project", "few")


def instance_types(member):
    """c0.5-m0.2 is half a CPU and 0.2 GiB. Explicit values in the request take precedence."""
    body = {"name": "sized", "source": {"type": "none"}, "config": {"limits.memory": "1GiB"}}
    body["instance_type"] = "c0.5-m0.2"
    member.rest.post("/1.0/instances", body)
    instance = member.rest.get("/1.0/instances/sized")
    assert instance["last_used_at"] == "1970-01-01T00:00:00Z", instance  # so that clients know that it never existed
    config = instance["config"]
    shown = {key: value for key, value in config.items() if key.startswith("limits.")}
    assert shown == {"limits.cpu": "1", "limits.cpu.allowance": "50%", "limits.memory": "1GiB"}, shown
    body["instance_type"] = "t2.pico"
    refused(400, "instance type doesn't exist", member.rest.post, "/1.0/instances", body | {"name": "unsized"})
    member.lxc("config", "set", "instances.types=t2.pico=c3-m0.1")
    result = member.lxc("config", "set", "instances.types=t2.pico=3", check=False)
    assert '"t2.pico=3" is not of the form NAME=cCPUS-mGIB' in result.stderr, result.stderr
    for name, size, cpus, memory in (("c1", "aws:t2.medium", "2", "4096MB"), ("c2", "t2.pico", "3", "102MB")):
        member.lxc("init", name, "--empty", "--type", size)
        config = member.rest.get(f"/1.0/instances/{name}")["config"]
        assert (config["limits.cpu"], config["limits.memory"]) == (cpus, memory), config
    member.covey("delete", "sized", "c1", "c2")


def log_lines(member):
    """Watchers of logging events receive the log lines, with their fields as an object."""
    events = member.events("logging")
    member.rest.post("/1.0/instances", {"name": "empty", "source": {"type": "none"}})
    refused((400, 500), "", member.rest.put, "/1.0/instances/empty/state", {"action": "start"})
    line = events.wait_for(lambda event: event["metadata"]["message"] == "operation.failed", 10)["metadata"]
    assert line["level"] == "info" and line["context"]["description"] == "Starting instance", line
    member.covey("delete", "empty")


def local_tables_stay(member):
    result = member.admin("sql", "local", "DROP TABLE config", check=False)
    assert result.returncode == 1 and "cannot be changed" in result.stderr, result
    member.admin("sql", "local", "SELECT count(*) FROM config")


def refusals_come_at_once(member):
    """A request that cannot succeed creates no operation, and gets the same response each time."""
    member.rest.post("/1.0/instances", {"name": "c1", "source": {"type": "none"}})
    for _ in range(5):
        refused(400, "already stopped", member.rest.put, "/1.0/instances/c1/state", {"action": "stop"})
        refused(400, "isn't running", member.rest.put, "/1.0/instances/c1/state", {"action": "freeze"})
    assert "failure" not in json.loads(member.lxc("query", "/1.0/operations").stdout)


def errors_name_what_is_missing(member):
    member.covey("project", "create", "bare")
    for command, error in (("image show busybx", 'Image "busybx" not found'),
                           ("launch busybx c9", 'Image "busybx" not found; for an image of the public server, use'),
                           ("storage create fast btrsf", 'Unknown driver "btrsf"; there are btrfs, ceph, cephfs, dir'),
                           ("init c9 --empty --project bare", "a profile gets one by"),
                           ("launch busybx c9 --project none", 'Project "none" not found'),
                           ("exec c1 ls -l", "unknown flag: -l; put -- before a command that has flags of its own"),
                           ("cluster list", 'part of a cluster; "covey cluster form" creates one'),
                           ("info busybx", 'Instance "busybx" not found'),
                           ("image alias delete busybx", 'Image alias "busybx" not found'),
                           ("storage show none", 'Storage pool "none" not found'),
                           ("network show none", 'Network "none" not found'),
                           ("network forward list none", 'Network "none" not found'),
                           ("network acl show none", 'Network ACL "none" not found'),
                           ("network zone show none", 'Network zone "none" not found'),
                           ("operation show none", 'Operation "none" not found'),
                           ("warning show none", 'Warning "none" not found'),
                           ("profile show busybx", 'Profile "busybx" not found')):
        result = member.covey(*command.split(), check=False)
        assert result.returncode == 1 and error in result.stderr, (command, result.stderr)


@test(120)
def typed():
    needs_covey("LXD refuses some of this")
    member = Cluster(1, formed=False)[1]
    member.preseed(PRESEED)
    dump_is_read_back(member)
    scalars_keep_their_text(member)
    certificate_with_text(member)
    projects(member)
    restricted_project(member)
    allowances(member)
    networks_of_restricted(member)
    roots_of_profiles(member)
    limited_project(member)
    instance_types(member)
    local_tables_stay(member)
    refusals_come_at_once(member)
    errors_name_what_is_missing(member)
    log_lines(member)


main()
