"""Every request that creates or changes an instance is held to every rule, with the same error."""
import io
import json
import os
import tarfile
from typing import NamedTuple

from harness import Cluster, certificate_body, client_certificate, main, needs_covey, refused, test
from rest import RestError

ROOT_DISK = {"type": "disk", "path": "/", "pool": "default"}
NIC = {"type": "nic", "network": "admit0"}
LIMITED = {"restricted": "true", "restricted.snapshots": "allow", "limits.memory": "400MiB", "limits.disk": "1GiB"}
EMPTY = {"type": "none"}
ORIGIN = "volatile.evacuate.origin"


class Rule(NamedTuple):
    error: str
    config: dict = {}
    devices: dict = {}


MANY_DEVICES = {f"d{number}": {"type": "none"} for number in range(129)}
ROUTED = {"eth0": NIC | {"ipv4.routes": "10.213.81.0/25"}}
RULES = {
    "keys": Rule("Too many configuration keys", {f"user.{number}": "1" for number in range(1025)}),
    "devices": Rule("Too many devices", devices=MANY_DEVICES),
    "options": Rule("Too many options", devices={"eth0": NIC | {f"user.{number}": "1" for number in range(65)}}),
    "value": Rule("limits.cpu.priority", {"limits.cpu.priority": "x"}),
    "schedule": Rule("snapshots.schedule", {"snapshots.schedule": "61 * * * *"}),
    "pattern": Rule("snapshots.pattern", {"snapshots.pattern": "s" * 63 + "%d"}),
    "device": Rule("Invalid device option", devices={"eth0": NIC | {"colour": "red"}}),
    "network": Rule("Network not found", devices={"eth0": NIC | {"network": "missing"}}),
    "privileged": Rule("Privileged containers are forbidden", {"security.privileged": "true"}),
    "host-disk": Rule("not backed by a pool", devices={"etc": {"type": "disk", "path": "/mnt", "source": "/etc"}}),
    "routes": Rule("restricted.devices.nic.routes", devices=ROUTED),
    "soft-memory": Rule("Soft memory limits", {"limits.memory.enforce": "soft"}),
    "memory": Rule('"400MiB" for "limits.memory"', {"limits.memory": "20GiB"}),
    "disk": Rule('"1GiB" for "limits.disk"', devices={"root": ROOT_DISK | {"size": "1TiB"}}),
    "zero": Rule("0 means no limit", devices={"root": ROOT_DISK | {"size": "0B"}}),
    # With several violations the first in the order of admission is reported.
    "size-first": Rule("Too many devices", {"limits.cpu.priority": "x"}, MANY_DEVICES),
    "validity-next": Rule("limits.cpu.priority", {"limits.cpu.priority": "x", "security.nesting": "true"}),
    "quota-last": Rule("nesting is forbidden", {"security.nesting": "true", "limits.memory": "20GiB"}),
}
# A restore keeps today's schedule and security keys, and leaves out a NIC whose network is gone, so the snapshot's
# values never reach the instance.
KEPT_BY_RESTORE = "schedule", "network", "privileged", "quota-last"
VOLATILE = Rule(f'Setting "{ORIGIN}"', {ORIGIN: "node2"})


def backup(name, rule, snapshots=None):
    """The backup of an empty instance with the rule's settings, and a snapshot for each of the other rules."""
    def record(name, rule):
        return {"name": name, "architecture": os.uname().machine, "profiles": ["default"], "config": rule.config,
                "devices": rule.devices}

    snapshots = snapshots or {}
    index = {"name": name, "pool": "default", "type": "container", "optimized": False, "snapshots": list(snapshots),
             "config": {"container": record(name, rule), "snapshots": [record(*one) for one in snapshots.items()]}}
    text = json.dumps(index, indent=1).encode()
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        entry = tarfile.TarInfo("backup/index.yaml")
        entry.size = len(text)
        tar.addfile(entry, io.BytesIO(text))
        for directory in [*(f"snapshots/{snapshot}" for snapshot in snapshots), "container"]:
            entry = tarfile.TarInfo(f"backup/{directory}/rootfs")
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            tar.addfile(entry)
    return out.getvalue()


def import_backup(client, data, project="t"):
    client.post(f"/1.0/instances?project={project}", data, headers={"Content-Type": "application/octet-stream"})


def paths(tenant):
    """Each way in which settings reach an instance, as a function of the rule's name and the rule."""
    def settings(rule):
        return {"config": rule.config, "devices": rule.devices}

    def create(source, query=""):
        return lambda _, rule: tenant.post(f"/1.0/instances?project=t{query}",
                                           {"name": "new", "source": source} | settings(rule))

    def move(origin, **fields):
        return lambda _, rule: tenant.post(f"/1.0/instances/c?project={origin}",
                                           {"migration": True} | fields | settings(rule))

    return {
        "create": create(EMPTY),
        "dry run": create(EMPTY, "&dry-run=true"),
        "copy": create({"type": "copy", "source": "c"}),
        "migration": create({"type": "migration", "mode": "push"}),
        "import": lambda _, rule: import_backup(tenant, backup("new", rule)),
        "put": lambda _, rule: tenant.put("/1.0/instances/c?project=t", {"profiles": ["default"]} | settings(rule)),
        "patch": lambda _, rule: tenant.patch("/1.0/instances/c?project=t", settings(rule)),
        "move": move("t"),
        "move to a pool": move("t", pool="other"),
        "move to the project": move("free", project="t", name="new"),
        "restore": lambda name, _: tenant.put("/1.0/instances/planted?project=t", {"restore": name}),
        "profile": lambda _, rule: tenant.patch("/1.0/profiles/default?project=t", settings(rule)),
    }


def stored(admin):
    return [admin.get(f"/1.0/{kind}?all-projects=true&recursion=1") for kind in ("instances", "profiles")]


def every_path_and_rule(admin, tenant):
    import_backup(tenant, backup("planted", Rule(""), RULES | {"volatile": VOLATILE}))
    before, wrong = stored(admin), []
    for path, attempt in paths(tenant).items():
        # Volatile keys that come from an original are dropped instead; profiles have none.
        refuses_volatile = path not in ("copy", "migration", "import", "restore", "profile")
        for name, rule in (RULES | ({"volatile": VOLATILE} if refuses_volatile else {})).items():
            if path == "restore" and name in KEPT_BY_RESTORE:
                continue
            if (path, name) == ("put", "volatile"):
                rule = rule._replace(error=f'The server maintains "{ORIGIN}"')
            try:
                attempt(name, rule)
                wrong.append(f"{path}, {name}: accepted")
            except RestError as error:
                if rule.error not in error.text:
                    wrong.append(f"{path}, {name}: {error.text}")
    assert not wrong, "\n".join(wrong)
    assert stored(admin) == before
    for path, instance in (("copy", "new"), ("import", "new"), ("restore", "planted")):
        paths(tenant)[path]("volatile", VOLATILE)
        assert ORIGIN not in admin.get(f"/1.0/instances/{instance}?project=t")["config"], path
        tenant.delete(f"/1.0/instances/{instance}?project=t")


def counts_of_merged_settings(admin, tenant):
    """Requests that are small enough by themselves cannot add up to more than the limits."""
    tenant.post("/1.0/profiles?project=t", {"name": "grown"})
    admin.post("/1.0/projects", {"name": "grown"})
    for client, url in ((tenant, "/1.0/profiles/grown?project=t"), (admin, "/1.0/projects/grown")):
        client.patch(url, {"config": {f"user.a{number}": "1" for number in range(600)}})
        refused(400, "Too many configuration keys", client.patch, url,
                {"config": {f"user.b{number}": "1" for number in range(600)}})
    tenant.patch("/1.0/profiles/grown?project=t", {"devices": dict(list(MANY_DEVICES.items())[:100])})
    refused(400, "Too many devices", tenant.patch, "/1.0/profiles/grown?project=t",
            {"devices": dict(list(MANY_DEVICES.items())[100:])})
    refused(400, "Too many profiles", tenant.patch, "/1.0/instances/c?project=t", {"profiles": ["grown"] * 65})
    tenant.patch("/1.0/profiles/default?project=free", {"config": {"security.syscalls.allow": "2\nallowlist"}})
    refused(400, "mutually exclusive", tenant.patch, "/1.0/instances/c?project=free",
            {"config": {"security.syscalls.deny_default": "true"}})
    tenant.put("/1.0/profiles/default?project=free", {"devices": {"root": ROOT_DISK}})


def snapshots_stay_out(admin, tenant):
    tenant.post("/1.0/instances/c/snapshots?project=free", {"name": "s"})
    admin.patch("/1.0/projects/t", {"config": {"restricted.snapshots": "block"}})
    blocked = (400, 403), "doesn't allow for snapshot creation"
    source = {"type": "copy", "source": "c", "project": "free"}
    with_snapshot = backup("new", Rule(""), {"s": Rule("")})
    refused(*blocked, import_backup, tenant, with_snapshot)
    refused(*blocked, tenant.post, "/1.0/instances?project=t", {"name": "new", "source": source})
    refresh = source | {"refresh": True, "replace": True}
    refused(*blocked, tenant.post, "/1.0/instances?project=t", {"name": "c", "source": refresh})
    refused(*blocked, tenant.post, "/1.0/instances/c?project=free", {"migration": True, "project": "t", "name": "new"})
    assert tenant.get("/1.0/instances/c/snapshots?project=t") == []
    tenant.post("/1.0/instances/c?project=free",
                {"migration": True, "project": "t", "name": "bare", "instance_only": True, "allow_inconsistent": True})
    assert tenant.get("/1.0/instances/bare/snapshots?project=t") == []
    refused(403, "doesn't allow cluster member targeting", tenant.post, "/1.0/instances?project=t&target=node1",
            backup("new", Rule(""), {}), headers={"Content-Type": "application/octet-stream"})
    import_backup(admin, with_snapshot)  # an administrator's backups always come back whole
    assert len(tenant.get("/1.0/instances/new/snapshots?project=t")) == 1
    for name in ("bare", "new"):
        tenant.delete(f"/1.0/instances/{name}?project=t")


def routes_need_permission(admin, tenant):
    admin.patch("/1.0/projects/t", {"config": {"restricted.devices.nic.routes": "allow"}})
    tenant.patch("/1.0/instances/c?project=t", {"devices": ROUTED})
    refused(403, "Routes need", admin.patch, "/1.0/projects/t", {"config": {"restricted.devices.nic.routes": "block"}})
    tenant.put("/1.0/instances/c?project=t", {"profiles": ["default"]})


def members_outside_the_groups(cluster, tenant):
    """Neither an import nor the restore of a member puts an instance where its project may not be."""
    admin = cluster[1].rest
    admin.post("/1.0/cluster/groups", {"name": "first", "members": ["node1"]})
    admin.post("/1.0/instances?project=t&target=node2", {"name": "away", "source": EMPTY})
    admin.post("/1.0/cluster/members/node2/state", {"action": "evacuate", "mode": "migrate"})
    admin.patch("/1.0/projects/t", {"config": {"restricted.cluster.groups": "first"}})
    tenant.put("/1.0/instances/away?project=t", {"profiles": ["default"]})
    assert admin.get("/1.0/instances/away?project=t")["config"][ORIGIN] == "node2"  # omitting it removes nothing
    admin.post("/1.0/cluster/members/node2/state", {"action": "restore"})
    assert admin.get("/1.0/instances/away?project=t")["location"] == "node1"
    refused(403, 'this cluster member: "node2"', import_backup, admin, backup("new", Rule("")), "t&target=node2")
    import_backup(cluster[2].rest, backup("new", Rule("")))
    assert admin.get("/1.0/instances/new?project=t")["location"] == "node1"
    admin.delete("/1.0/instances/new?project=t")


def move_finds_an_allowed_member(cluster, tenant):
    """A move into a project that may not use the instance's member chooses another, unless it names that member."""
    admin = cluster[1].rest
    admin.post("/1.0/instances?project=free&target=node2", {"name": "guest", "source": EMPTY})
    path, move = "/1.0/instances/guest?project=free", {"migration": True, "project": "t"}
    refused(403, "isn't allowed to use this cluster member", admin.post, f"{path}&target=node2", move)
    tenant.post(path, move)
    assert admin.get("/1.0/instances/guest?project=t")["location"] == "node1"
    admin.delete("/1.0/instances/guest?project=t")


def rebalance_keeps_to_the_rules(cluster, tenant):
    """A rebalance changes only the member. It obeys the project's cluster groups, and moves stored settings that would
    be refused today without making them usable."""
    admin = cluster[1].rest
    for url in admin.get("/1.0/instances?all-projects=true"):
        admin.patch(url, {"config": {"cluster.evacuate": "stop"}})  # only the next instance may move
    import_backup(admin, backup("planted", Rule(""), RULES))
    url = "/1.0/instances/planted?project=t"
    before = admin.get(url)
    assert before["location"] == "node1", before
    refused(403, "", tenant.post, "/1.0/cluster/rebalance", {})
    for groups, location in (("first", "node1"), ("first,default", "node2")):
        admin.patch("/1.0/projects/t", {"config": {"restricted.cluster.groups": groups}})
        admin.post("/1.0/cluster/rebalance", {})
        after = admin.get(url)
        assert (after["location"], after["expanded_devices"]) == (location, before["expanded_devices"]), (groups, after)
    for name, rule in RULES.items():
        if NIC["network"] not in str(rule.devices):  # that network has been deleted
            if name not in KEPT_BY_RESTORE:
                refused((400, 403, 404), rule.error, paths(tenant)["restore"], name, rule)


def import_asks_the_host(admin):
    missing = Rule("", devices={"gone": {"type": "disk", "path": "/mnt", "source": "/no/such/directory"}})
    refused(400, "Missing source path", import_backup, admin, backup("new", missing), "free")
    assert admin.get("/1.0/instances?project=free") == []


@test(240)
def admission_on_every_path():
    needs_covey("its own rules")
    cluster = Cluster(2, formed=False)
    admin = cluster[1].bootstrap(driver="btrfs").rest
    admin.post("/1.0/networks", {"name": "admit0", "config": {"ipv4.address": "none", "ipv6.address": "none"}})
    admin.post("/1.0/storage-pools", {"name": "other", "driver": "btrfs"})
    admin.post("/1.0/projects", {"name": "t", "config": LIMITED})
    admin.post("/1.0/projects", {"name": "free"})
    admin.put("/1.0/profiles/default?project=free", {"devices": {"root": ROOT_DISK}})
    admin.put("/1.0/profiles/default?project=t",
              {"config": {"limits.memory": "64MiB"}, "devices": {"root": ROOT_DISK | {"size": "100MiB"}}})
    for project in ("t", "free"):
        admin.post(f"/1.0/instances?project={project}&target=node1", {"name": "c", "source": EMPTY})
    key = client_certificate("tenant")
    admin.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(key),
                                     "restricted": True, "projects": ["t", "free"]})
    tenant = cluster[1].tls(cert=key)
    every_path_and_rule(admin, tenant)
    counts_of_merged_settings(admin, tenant)
    snapshots_stay_out(admin, tenant)
    routes_need_permission(admin, tenant)
    import_asks_the_host(admin)
    admin.delete("/1.0/networks/admit0")  # the members share one host, which cannot have its bridge twice
    cluster[2].join(cluster[1])
    cluster.wait_online()
    members_outside_the_groups(cluster, tenant)
    move_finds_an_allowed_member(cluster, tenant)
    rebalance_keeps_to_the_rules(cluster, tenant)


main()
