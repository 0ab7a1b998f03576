"""The guard that decides whether data may be replaced or deleted, and the settings that no request drops in passing."""
import json

from harness import PASSWORD, Cluster, Member, busybox_image, main, needs_covey, refused, test, wait_until

PROTECTION = "security.protection.delete"
# No command, which would hit another "db" on the client's default remote or in its current project.
LIFT = f'first set {PROTECTION}=false on instance "db" in project "default"'


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split(), stdin="")


def fails(member: Member, text: str, command: str, stdin: str = "") -> None:
    result = member.covey(*command.split(), check=False, stdin=stdin)
    assert result.returncode == 1 and text in result.stderr, (command, result.stderr)


def write(member: Member, name: str, text: str) -> None:
    member.covey("file", "push", "-", f"{name}/mark", stdin=text)


def read(member: Member, name: str) -> str:
    return member.covey("file", "pull", f"{name}/mark", "-").stdout


def write_volume(member: Member, name: str, text: str) -> None:
    member.covey("storage", "volume", "file", "push", "-", "default", f"{name}/mark", stdin=text)


def read_volume(member: Member, name: str) -> str:
    return member.covey("storage", "volume", "file", "pull", "default", f"{name}/mark", "-").stdout


def get(member: Member, name: str) -> dict:
    return member.rest.get(f"/1.0/instances/{name}")


def records(member: Member, name: str) -> dict:
    return {key: value for key, value in get(member, name)["config"].items() if key.startswith(("volatile.", "image."))}


def one_server() -> Member:
    needs_covey("LXD has no such guard")
    cluster = Cluster(1)
    cluster.import_image()
    return cluster[1]


def forget_origins(member: Member) -> None:
    """As in a database from before version 0.6."""
    for table in "instances", "storage_volumes":
        member.covey("admin", "sql", "global", f"UPDATE {table} SET origin = NULL")


def check_instance_origins(member: Member, there: Member, remote: str) -> None:
    run(member, f"init busybox {remote}prod", f"snapshot {remote}prod monday", f"copy source {remote}twin")
    write(there, "prod", "orders")
    write(member, "source", f"new for {remote}")
    for client in member.covey, member.lxc:
        result = client("copy", "source", f"{remote}prod", "--refresh", check=False)
        assert result.returncode == 1 and "is not a copy" in result.stderr and "--replace" in result.stderr, result
        client("copy", "source", f"{remote}twin", "--refresh")
    fails(member, "is not a copy", f"copy {remote}twin source --refresh")
    assert read(there, "prod") == "orders" and there.rest.get("/1.0/instances/prod/snapshots")
    assert read(there, "twin") == f"new for {remote}"

    run(there, f"config set prod {PROTECTION}=true")
    fails(member, f"{PROTECTION}=false", f"copy source {remote}prod --refresh --replace")
    run(there, "config unset prod " + PROTECTION, "config set prod security.protection.start=true")
    before = records(there, "prod")
    run(member, f"copy source {remote}prod --refresh --replace")
    member.lxc("copy", "source", f"{remote}prod", "--refresh")
    assert read(there, "prod") == f"new for {remote}"
    assert get(there, "prod")["config"]["security.protection.start"] == "true"
    assert records(there, "prod")["volatile.uuid"] == before["volatile.uuid"]

    run(member, f"copy source {remote}bare --instance-only")
    forget_origins(there)
    fails(member, "is not known to be a copy", f"copy source {remote}bare --refresh")
    fails(member, "copy of the source", f"copy {remote}twin source --refresh")
    run(member, f"copy source {remote}twin --refresh")
    run(there, "delete prod twin bare")


def check_volume_origins(member: Member, there: Member, remote: str) -> None:
    copy = f"storage volume copy default/source {remote}default"
    run(there, "storage volume create default prod")
    run(member, f"{copy}/twin --volume-only", f"{copy}/earlier")
    write_volume(there, "prod", "orders")
    write_volume(member, "source", f"new for {remote}")
    fails(member, "is not a copy", f"{copy}/prod --refresh")
    fails(member, "is not a copy", f"storage volume copy {remote}default/twin default/source --refresh")
    assert read_volume(there, "prod") == "orders"
    member.lxc(*f"{copy}/twin --refresh".split())
    run(member, f"{copy}/prod --refresh --replace", f"{copy}/prod --refresh")
    assert read_volume(there, "twin") == read_volume(there, "prod") == f"new for {remote}"
    forget_origins(there)
    run(member, f"{copy}/earlier --refresh")
    run(there, *(f"storage volume delete default {name}" for name in ("prod", "twin", "earlier")))


@test(240)
def refresh_replaces_only_copies():
    needs_covey("LXD has no such guard")
    member, other = Cluster(2, formed=False)
    for server in member, other:
        server.bootstrap()
        server.lxc("image", "import", busybox_image(), "--alias", "busybox")
    member.lxc("remote", "add", "far", other.core_address, "--accept-certificate", "--password", PASSWORD)
    if "far" not in member.covey("remote", "list").stdout:
        member.covey("remote", "add", "far", other.core_address, "--accept-certificate", "--password", PASSWORD)
    run(member, "init busybox source", "snapshot source monday", "storage volume create default source",
        "storage volume snapshot default source monday")
    fails(member, "needs --refresh", "copy source twin --replace")
    run(member, f"init busybox guarded -c {PROTECTION}=true")
    fails(member, f"{PROTECTION}=false", "move guarded far:guarded")
    assert other.rest.get("/1.0/instances") == []
    check_volume_origins(member, other, "far:")
    check_instance_origins(member, other, "far:")
    check_volume_origins(member, member, "")
    run(member, "delete source", "init busybox source", "snapshot source monday")
    check_instance_origins(member, member, "")


@test(180)
def protection_guards_every_path():
    member = one_server()
    run(member, "profile create guarded", f"profile set guarded {PROTECTION}=true",
        "storage volume create default data", "storage volume copy default/data default/spare",
        "launch busybox db -p default -p guarded --ephemeral",
        "storage volume attach default data db data /data", "storage volume snapshot default data early")
    write(member, "db", "orders")
    write_volume(member, "data", "orders")
    fails(member, f"{PROTECTION}=false", "rebuild busybox db --force")
    run(member, "snapshot db early")
    fails(member, f"{PROTECTION}=false", "snapshot restore db early")
    assert get(member, "db")["status"] == "Running"

    run(member, "stop db --force", "start db")
    member.covey("exec", "db", "--", "poweroff", "-f", check=False)
    wait_until(lambda: get(member, "db")["config"]["volatile.last_state.power"] == "STOPPED", 30, "the recorded stop")
    run(member, "delete db/early")
    for command in ("delete db", "rebuild busybox db", "rebuild db --empty",
                    "storage volume restore default data early",
                    "storage volume copy default/spare default/data --refresh --replace"):
        fails(member, LIFT, command)

    fails(member, "without naming it", "profile remove db guarded")
    fails(member, "without naming it", "profile edit guarded", stdin="config: {}")
    run(member, f"config set db {PROTECTION}=true", "profile remove db guarded")
    edited = {"profiles": ["default"], "config": {"user.role": "db"}}
    fails(member, LIFT, "config edit db", stdin=json.dumps(edited))
    assert read(member, "db") == read_volume(member, "data") == "orders"
    member.lxc("config", "unset", "db", PROTECTION)
    run(member, "rebuild busybox db", "start db", "stop db --force")
    assert member.rest.get("/1.0/instances") == []


@test(120)
def rollback_keeps_security_settings():
    member = one_server()
    run(member, "network create lab", "network create side", "network acl create closed", "profile create net",
        "profile device add net eth1 nic network=side", "init busybox db -p default -p net --ephemeral",
        "config device add db eth0 nic network=lab name=eth0 security.port_isolation=true",
        "config set db security.nesting=true user.state=old", "snapshot db monday", "profile remove db net",
        "config device set db eth0 security.acls=closed", "config device unset db eth0 security.port_isolation",
        "config device add db eth1 nic network=side security.mac_filtering=true", "config unset db security.nesting",
        "config set db security.protection.shift=true security.devlxd=false user.state=new")
    member.rest.patch("/1.0/instances/db", {"ephemeral": False})
    assert "security.acls=closed" in member.covey("snapshot", "restore", "db", "monday").stderr
    found = get(member, "db")
    assert {key: value for key, value in found["config"].items() if key.startswith(("security.", "user."))} == {
        "security.protection.shift": "true", "security.devlxd": "false", "user.state": "old"}, found
    nics = found["expanded_devices"]
    assert nics["eth0"]["security.acls"] == "closed" and "security.port_isolation" not in nics["eth0"], nics
    assert nics["eth1"]["security.mac_filtering"] == "true" and "net" in found["profiles"] and not found["ephemeral"]


@test(120)
def files_keep_the_records_of_the_server():
    member = one_server()
    run(member, "network create lab", "init busybox web --network lab", "init busybox other --network lab",
        "config set web image.id=first")
    earlier, devices = member.covey("config", "show", "web").stdout, get(member, "web")["devices"]
    run(member, "config set web image.id=second", "start web")
    kept = records(member, "web")
    written = {"profiles": ["default"], "devices": devices, "config": {"user.role": "web"}}
    for client in member.covey, member.lxc:
        for text in earlier, member.covey("config", "show", "other").stdout, json.dumps(written):
            client("config", "edit", "web", stdin=text)
            assert records(member, "web") == kept, text
    for key, value in ("volatile.eth0.hwaddr", "00:16:3e:00:00:01"), ("image.id", "third"):
        refused(400, "The server maintains", member.rest.put, "/1.0/instances/web", written | {"config": {key: value}})

    run(member, "stop web --force")
    member.lxc("config", "set", "web", "volatile.eth0.hwaddr=00:16:3e:00:00:01", "user.role=db")
    assert records(member, "web")["volatile.eth0.hwaddr"] == "00:16:3e:00:00:01"
    member.lxc("config", "unset", "web", "volatile.eth0.hwaddr")
    run(member, "config unset web image.id")
    assert records(member, "web")["volatile.eth0.hwaddr"] != "00:16:3e:00:00:01"
    assert "image.id" not in records(member, "web")

    chosen = member.rest.get("/1.0/networks/lab")["config"]
    member.covey("network", "edit", "lab", stdin="config: {ipv4.address: auto, ipv6.address: auto}")
    assert member.rest.get("/1.0/networks/lab")["config"] == chosen
    refused(400, "The server maintains", member.rest.put, f"/1.0/storage-pools/default?target={member.name}",
            {"config": {"volatile.initial_source": "/elsewhere"}})


@test(120)
def reused_snapshot_is_deleted_last():
    member = one_server()
    run(member, "init busybox web", "snapshot web daily", "storage volume create default data",
        "storage volume snapshot default data daily")
    commands = {"snapshot web daily --reuse": "/1.0/instances/web",
                "storage volume snapshot default data daily --reuse": "/1.0/storage-pools/default/volumes/custom/data"}
    for command, owner in commands.items():
        before = member.rest.get(f"{owner}/snapshots?recursion=1")
        run(member, "project set default restricted=true")
        fails(member, "doesn't allow for snapshot creation", command)
        assert member.rest.get(f"{owner}/snapshots?recursion=1") == before
        run(member, "project unset default restricted", command)
        after, = member.rest.get(f"{owner}/snapshots?recursion=1")
        assert after["name"] == before[0]["name"] and after["created_at"] != before[0]["created_at"], after


main()
