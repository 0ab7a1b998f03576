"""Restores into a cluster in which objects were replaced or deleted since the backup, and the checks of a plan."""
import json
import os
import pathlib

from harness import Cluster, main, needs_covey, test
from host_cluster import HostCluster
from ovn_lab import Central
from restic_program import use_restic
from restic_targets import configure, directory_config, files_in, lose_retired_keys, repository
from s3_server import ENCRYPTION_KEY

OVN = "--type ovn network=up bridge.mtu=1442 ipv4.nat=true ipv6.address=none"


def run(member, *commands):
    for command in commands:
        member.covey(*command.split())


def backup(member, command, fails=None):
    result = member.covey("backup", *command.split(), check=False)
    assert result.returncode == (1 if fails else 0) and (fails or "") in result.stderr, (command, result)
    return result


def add_target(member):
    """Returns its directory. The archives are not encrypted."""
    config = directory_config(format="archive", encryption_key="none")
    member.rest.patch("/1.0", {"config": config})
    return pathlib.Path(config["backups.target.off.directory"])


@test(120)
def recover_replaces_only_the_original():
    needs_covey("LXD has no backup targets")
    member = Cluster(1)[1]
    add_target(member)
    for prefix, name in (("", "web"), ("storage volume ", "default/data")):
        words = name.replace("/", " ")
        create, option = (f"{prefix}create {words}", "") if prefix else (f"init --empty {name}", "-c")
        get = (prefix or "config ") + f"get {words} user.who"
        run(member, f"{create} {option} user.who=original")
        key = backup(member, f"create off {name}").stdout.strip()
        run(member, f"{prefix}rename {words} former", f"{create} {option} user.who=other")
        for source in (key, name):
            backup(member, f"recover off {source} --in-place", fails="is not the one that was backed up")
        assert member.covey(*get.split()).stdout == "other\n", name
        backup(member, f"recover off {key} former --in-place")
        run(member, f"{prefix}delete {words}", f"{prefix}delete {words.replace(name.split('/')[-1], 'former')}")
        backup(member, f"recover off {key}")
        assert "replaced by" in backup(member, f"recover off {key} --in-place").stdout
        assert member.covey(*get.split()).stdout == "original\n", name


@test(120)
def recover_gives_each_volume_its_own_name():
    """The usual names of the copies are equal, or differ only beyond the longest name of a volume."""
    needs_covey("LXD has no backup targets")
    member, sources, longest = Cluster(1)[1], ("data", "web-data"), "x" * 63
    add_target(member)
    run(member, "init --empty web")
    for source in sources:
        run(member, f"storage volume create default {source} user.was={source}",
            f"storage volume attach default {source} web /{source}")
    backup(member, "create off web")
    for name, expected in (("copy", {"copy-data", "copy-data-2"}), (longest, {f"{longest[:60]}-{n}" for n in "12"})):
        backup(member, f"recover off web {name}")
        devices = member.rest.get(f"/1.0/instances/{name}")["devices"]
        assert {devices[source]["source"] for source in sources} == expected, devices
        for source in sources:
            volume = member.rest.get(f"/1.0/storage-pools/default/volumes/custom/{devices[source]['source']}")
            assert volume["config"]["user.was"] == source, volume


def check_wrong_key(member, directory):
    wrong, before = "e" * 64, sorted(directory.glob("*/configuration/*"))
    configure(member, encryption_key=wrong)
    lose_retired_keys(member)
    backup(member, "create off web --database", fails="2 of 2 backups have failed")
    assert sorted(directory.glob("*/configuration/*")) == before
    configure(member, format="archive")  # as if the configuration had been stored, but no backup
    backup(member, "delete off " + backup(member, "create off --database").stdout)
    configure(member, format="restic")
    backup(member, "target test off", fails="does not open")
    backup(member, f"target edit off encryption_key={ENCRYPTION_KEY} --force")
    lose_retired_keys(member)
    backup(member, "target test off")
    backup(member, "restore off", fails="to use an earlier one, give --before 2")


def check_changed_volumes(member):
    run(member, "storage volume rename default data renamed", "storage volume create default later",
        "storage volume attach default later web /later")
    done = backup(member, "recover off web --in-place")
    assert "volume default/renamed: replaced" in done.stdout and "default/later is not part of" in done.stderr, done
    assert [one["source"] for one in member.rest.get("/1.0/instances/web")["devices"].values()] == ["renamed"]


def check_incomplete_set(member, whole):
    key, of_volume = backup(member, "create off absent web", fails="1 of 2 backups have failed").stdout.split()
    assert f"{key} now lacks this volume" in backup(member, f"delete off {of_volume}").stderr
    plan = backup(member, "recover off web copy --dry-run",
                  fails="Incomplete: Volume default/renamed has lost the backup")
    assert f"intact is {whole}; to recover it" in plan.stderr, plan
    assert f"only if you give its key, {whole}" in member.covey("info", "web").stdout
    backup(member, "verify off", fails=f"{key} has lost 1 of its volumes")
    backup(member, f"delete off {key}")


def check_damage(member, intact):
    member.rest.post("/1.0/instances/web/files?path=/data.bin", os.urandom(1 << 20))
    key = backup(member, "create off web --no-volumes").stdout.strip()
    with max(files_in(repository() / "data"), key=os.path.getsize).open("r+b") as pack:
        pack.seek(1 << 19)
        pack.write(b"oops")
    backup(member, "recover off web copy", fails='"covey backup verify" names the affected backups')
    backup(member, "verify off", fails="damaged")
    backup(member, "recover off web copy --dry-run", fails=f"{key} is damaged; the newest intact one is {intact}")
    backup(member, "rehearse off web", fails="so make a new one")


@test(600, cost="long")
def recover_after_mistakes():
    use_restic()
    member, config = Cluster(1)[1], directory_config()
    member.rest.patch("/1.0", {"config": config})
    run(member, "init --empty web", "storage volume create default data", "storage volume attach default data web /d",
        "project create guest -c features.storage.volumes=false")
    first, of_volume = backup(member, "create off web").stdout.split()
    assert of_volume in backup(member, "list off default/data --project guest --format csv").stdout
    backup(member, "files off default/data --project guest")
    backup(member, "recover of web", fails='Backup target "of" not found')
    backup(member, "target edit off formt=restic", fails='did you mean "format"?')
    check_wrong_key(member, pathlib.Path(config["backups.target.off.directory"]))
    check_changed_volumes(member)
    check_incomplete_set(member, first)
    check_damage(member, first)


@test(120)
def recover_names_an_unreadable_backup():
    needs_covey("LXD has no backup targets")
    member = Cluster(1)[1]
    run(member, "init --empty web")
    directory = add_target(member)
    for encryption_key in ("none", ENCRYPTION_KEY):
        member.rest.patch("/1.0", {"config": {"backups.target.off.encryption_key": encryption_key}})
        key = backup(member, "create off web").stdout.strip()
        os.truncate(directory / key, 100)
        for said in (backup(member, "recover off web copy", fails="Error").stderr, member.covey("info", "web").stdout):
            assert f"The last backup {key} cannot be read" in said and '"covey backup verify off"' in said, said
            assert "No backup" not in said, said


def create_on_hosts(cluster, name, kind, shared, own=""):
    run(cluster[1], *(f"network create {name} --type {kind} {own} --target {member.name}" for member in cluster),
        f"network create {name} --type {kind} {shared}")


def set_up_ovn(cluster):
    central = Central()
    cluster[1].rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": central.northbound}})
    create_on_hosts(cluster, "up", "physical", "ipv4.gateway=198.51.100.1/24 "
                    "ipv4.ovn.ranges=198.51.100.10-198.51.100.20", "parent=eth0")
    return central


def create_shop(member):
    """A project with an OVN network, whose ACL names another, and an instance with a volume."""
    run(member, "project create shop -c features.networks=true -c limits.instances=3", *(
        f"{command} --project shop" for command in (
            "network acl create inner", "network acl create outer",
            "network acl rule add outer ingress action=allow source=inner",
            f"network create net {OVN} ipv4.address=10.50.0.1/24 security.acls=outer",
            "profile device add default root disk path=/ pool=default",
            "profile device add default eth0 nic network=net", "profile create small",
            "profile set small limits.cpu=1", f"storage volume create default data --target {member.name}",
            "profile device add small data disk pool=default source=data path=/data",
            f"init --empty web -p default -p small --target {member.name}")))


def delete_shop(member):
    run(member, *(f"{command} --project shop" for command in (
        "delete web", "profile delete small", "profile device remove default root eth0",
        "storage volume delete default data", "network delete net", "network acl delete outer",
        "network acl delete inner")), "project delete shop")


def describe_shop(member):
    def read(path, *fields):
        record = member.rest.get(f"/1.0/{path}?project=shop")
        return [record[field] for field in fields]
    return (read("projects/shop", "config"), read("networks/net", "config"), read("network-acls/outer", "ingress"),
            read("profiles/small", "config"), read("profiles/default", "devices"),
            read("instances/web", "profiles", "expanded_devices"))


def check_project(member):
    create_shop(member)
    before = describe_shop(member)
    backup(member, "create off web --project shop")
    delete_shop(member)
    backup(member, "recover off web --project shop --target-project other", fails='create the project "other"')
    backup(member, "recover off web --project shop --storage absent", fails="absent")
    plan = backup(member, "recover off web --project shop --dry-run").stderr
    assert member.rest.get("/1.0/projects") == ["/1.0/projects/default"]
    done = backup(member, "recover off web --project shop").stderr
    for name in ("Project shop", "ACL inner", "ACL outer", "Network net"):
        assert f"{name} is missing, so it is created again" in plan and plan == done, (name, plan, done)
    assert describe_shop(member) == before, (describe_shop(member), before)


def check_bridges(cluster):
    """Only the first is safe to create: the second was renamed, and the third uses an interface."""
    member = cluster[2]
    for name, subnet in (("plain", "10.61.0.1/24"), ("taken", "10.62.0.1/24")):
        create_on_hosts(cluster, name, "bridge", f"ipv4.address={subnet} ipv6.address=none")
    create_on_hosts(cluster, "wired", "macvlan", "", "parent=eth0")
    run(member, "init --empty c1")
    for name in ("plain", "taken", "wired"):
        run(member, f"config device add c1 {name} nic network={name}")
    config = member.rest.get("/1.0/networks/plain")["config"]
    backup(member, "create off c1")
    run(member, "delete c1", "network delete plain", "network delete taken", "network delete wired")
    create_on_hosts(cluster, "renamed", "bridge", "ipv4.address=10.62.0.1/24 ipv6.address=none")
    notes = backup(member, "recover off c1", fails="Incomplete: Network taken does not exist").stderr
    for text in ("uses addresses of 10.62.0.1/24", "type=bridge ipv4.address=10.62.0.1/24",
                 "type=macvlan; on node1, parent=eth0; on node2, parent=eth0"):
        assert text in notes, (text, notes)
    network = member.rest.get("/1.0/networks/plain")
    assert (network["status"], network["config"]) == ("Created", config), network
    assert list(member.rest.get("/1.0/instances/c1")["devices"]) == ["plain"]


def check_fixed_addresses(member):
    run(member, "config device set c1 plain ipv4.address=10.61.0.7 hwaddr=00:16:3e:00:00:07")
    backup(member, "create off c1")
    assert "loses ipv4.address=10.61.0.7, because the original has it" in backup(member, "recover off c1 c2").stderr
    run(member, "delete c1")
    assert backup(member, "recover off c1 --dry-run").stderr == ""
    run(member, "network set plain ipv4.address=10.63.0.1/24")
    assert "because network plain now has 10.63.0.1/24" in backup(member, "recover off c1").stderr
    options = [sorted(member.rest.get(f"/1.0/instances/{name}")["devices"]["plain"]) for name in ("c1", "c2")]
    assert options == [["hwaddr", "network", "type"], ["network", "type"]], options


@test(300, cost="long")
def recover_creates_missing_objects():
    cluster = HostCluster(2)
    add_target(cluster[1])
    check_bridges(cluster)
    check_fixed_addresses(cluster[2])
    set_up_ovn(cluster)
    check_project(cluster[2])


@test(300, cost="long")
def restore_plan_checks_networks_and_roles():
    cluster = HostCluster(2)
    member, central, directory = cluster[2], set_up_ovn(cluster), add_target(cluster[1])
    create_shop(member)
    run(member, "auth group create staff", "auth group permission add staff project shop operator")
    backup(member, "create off web --project shop")
    run(member, "auth group delete staff")
    delete_shop(member)
    warnings = backup(member, "restore off --dry-run").stderr.splitlines()
    assert all("alert" in line for line in warnings), warnings  # the server has no receiver
    assert member.rest.get("/1.0/auth/groups") == [] and central.rows("Logical_Router") == []

    path = max(directory.glob("*/configuration/*"))
    stored = path.read_text(encoding="utf-8")
    for kind, name, change, failure in (
            ("networks", "net", {"config": {"network": "absent"}}, "network shop/net: Option"),
            ("networks", "up", {"config": {"ipv4.gateway": "198.51.100.1/24"}}, "network shop/net: "),
            ("acls", "outer", {"ingress": [{"action": "allow", "state": "enabled", "source": "absent"}]},
             "ACL shop/outer: "),
            ("auth_groups", "staff", {"permissions": [
                {"entity_type": "project", "url": "/1.0/projects/absent", "entitlement": "operator"}]},
             "group staff: ")):
        catalog = json.loads(stored)
        next(one for one in catalog[kind] if one["name"] == name).update(change)
        if name == "up":  # the router needs an address from the uplink's ranges
            next(one for one in catalog[kind] if one["name"] == "net")["config"].pop("volatile.network.ipv4.address")
        path.write_text(json.dumps(catalog), encoding="utf-8")
        backup(member, "restore off --dry-run", fails=f"Would fail: {failure}")
    path.write_text(stored, encoding="utf-8")
    backup(member, "restore off")
    assert [one["entitlement"] for one in member.rest.get("/1.0/auth/groups/staff")["permissions"]] == ["operator"]
    assert member.rest.get("/1.0/instances/web?project=shop")["expanded_devices"]["eth0"]["network"] == "net"


main()
