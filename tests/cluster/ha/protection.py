"""`covey protect`, `unprotect` and `expose`, judged by the data that survives."""
import os
import pathlib
import re
import shutil

import harness
import machines
from background import SHORT_OFFLINE, speed_up
from crashes import allow_crashes, crash_during
from forming import Form, assert_formed
from grants import holder
from harness import Cluster, Member, main, needs_covey, refused, test, wait_until
from leftovers import power_off
from oci_images import application_file
from overlay_cluster import PORT, OverlayCluster
from published import answering, answers, plug
from replicated import SECONDS, fails, locations, replicas, shell

HEALING = {"cluster.healing_threshold": "60", "cluster.healing_restore_delay": "300"}
ADDRESS = "192.0.2.50"


def add_target(member: Member, name: str = "off", key: str = "") -> str:
    """Returns the encryption key of a new target."""
    directory = pathlib.Path(harness.CURRENT.dir, name)
    directory.mkdir(exist_ok=True)
    said = member.covey("backup", "target", "add", name, str(directory), stdin=key).stdout
    return key or re.search(r"[0-9a-f]{64}", said).group()


def standalone(member: Member) -> Member:
    member.covey("storage", "create", "default", "dir")
    member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    return member


def protect(member: Member, *words: str, verb: str = "protect") -> str:
    return member.covey(verb, "--yes", *words, seconds=2 * SECONDS).stdout


def report(member: Member, name: str) -> dict:
    return member.rest.get(f"/1.0/instances/{name}/protection")


def outcomes(member: Member, name: str) -> tuple[str | None, str]:
    found = report(member, name)
    return found["host_loss"] and found["host_loss"]["outcome"], found["total_loss"]["outcome"]


def keys(member: Member, name: str) -> dict[str, str]:
    config = member.rest.get(f"/1.0/instances/{name}")["config"]
    return {key: value for key, value in config.items() if re.match("backups|replica|volumes|volatile.protection", key)}


def healing(member: Member) -> dict[str, str]:
    return {key: value for key, value in member.rest.get("/1.0")["config"].items() if "healing" in key}


def wait_for_failover(asked: Member, name: str, lost: Member) -> str:
    wait_until(lambda: locations(asked, "Running").get(name, lost.name) != lost.name, SECONDS, "the failover")
    return locations(asked)[name]


@test(300)
def protect_and_lose_hosts() -> None:
    """Nothing happens between the end of the command and the loss."""
    needs_covey("protect")
    speed_up()
    cluster = Cluster(3, config=SHORT_OFFLINE)
    cluster.import_image()
    asked, (lost, other) = cluster.leader(), cluster.followers()
    asked.covey("launch", "busybox", "db", "--volume", "data:/data", "--target", lost.name)
    asked.covey("init", "--empty", "spare", "--target", asked.name)
    shell(asked, "db", "echo root >/root/file; echo volume >/data/file")
    assert "All its data would be lost with the host's disks" in asked.covey("info", "db").stdout
    fails(asked, 'add one with "covey backup target add"', "protect", "db")
    key = add_target(asked)

    plan = fails(asked, "Cancelled; nothing was changed", "protect", "db", stdin="no\n")
    for text in ("2 other members keep a replica, with the volume default/data", "freezes it", "every day",
                 "The whole cluster:", "cluster.healing_threshold=60", "Fencing: "):
        assert text in plan, plan
    assert not keys(asked, "db") and not healing(asked)

    said = protect(asked, "db", "--failover-after", "8s")
    power_off(lost)
    assert "It would fail over after about 8 s" in said and "Its backup in off lacks the last" in said, said
    wait_for_failover(asked, "db", lost)
    assert shell(asked, "db", "cat /root/file /data/file") == "root\nvolume"

    # With a member down, the copies are made, but a second loss would cost the quorum.
    said = fails(asked, "would not fail over now. The cluster would have no quorum", "protect", "--yes", "spare")
    assert "Only 1 of the 2 wanted replicas" in said and "It would stay down" in said, said
    assert list(replicas(asked, "spare")) == [other.name] and outcomes(asked, "spare") == ("manual", "manual")

    for member in cluster.running():
        power_off(member)
    new = standalone(cluster.add())
    add_target(new, key=key)
    new.covey("backup", "recover", "off", "db", "--start")
    assert shell(new, "db", "cat /root/file /data/file") == "root\nvolume"
    new.covey("delete", "--force", "db")


def check_undo_restores_values(member: Member) -> None:
    member.covey("profile", "create", "kept")
    member.covey("profile", "set", "kept", "replica.members=1", "backups.schedule=@weekly", "backups.keep.monthly=2")
    member.covey("init", "--empty", "a", "-c", "backups.schedule=@never", "-c", "volumes.follow=false")
    member.covey("init", "--empty", "b", "-p", "default", "-p", "kept")
    member.covey("snapshot", "a", "early")
    before = keys(member, "a")
    protect(member, "a", "a", "--backup-schedule", "hourly")
    assert healing(member) == HEALING and outcomes(member, "a") == ("automatic", "manual")
    protected = keys(member, "a")
    member.covey("restore", "a", "early")
    assert keys(member, "a") == protected, keys(member, "a")

    backups = member.covey("backup", "list", "off", "a", "--format", "csv").stdout
    assert "Keys:" not in member.covey("protect", "a", stdin="").stdout  # nothing changes, so nothing is asked
    assert member.covey("backup", "list", "off", "a", "--format", "csv").stdout == backups

    protect(member, "b")
    assert set(keys(member, "b")) == {"backups.target", "replica.schedule", "volatile.protection"}
    assert len(replicas(member, "b")) == 1
    assert "stays as it is, for 1 other instance" in protect(member, "a", verb="unprotect")
    assert keys(member, "a") == before and not replicas(member, "a") and healing(member) == HEALING
    wait_until(lambda: outcomes(member, "a") == ("manual", "manual"), SECONDS, "the backup that has stayed")
    assert "no changes" in protect(member, "a", verb="unprotect") and keys(member, "a") == before
    assert "It keeps replicas" in protect(member, "b", verb="unprotect")
    assert not keys(member, "b") and not healing(member)
    member.covey("delete", "a", "b")


def check_undo_on_copies(member: Member) -> None:
    member.covey("init", "--empty", "a", "-c", "backups.schedule=@never")
    before, archive = keys(member, "a"), f"{harness.CURRENT.dir}/a.tar.gz"
    protect(member, "a")
    member.covey("snapshot", "a", "s")
    member.covey("export", "a", archive)
    member.covey("copy", "a", "own")
    member.covey("copy", "a/s", "of-snapshot")
    member.lxc("copy", "a", "stock")
    for name in ("a", "of-snapshot", "own", "stock"):
        assert keys(member, name)["replica.members"] == "2" and healing(member) == HEALING, name
        protect(member, name, verb="unprotect")
        assert keys(member, name) == before, keys(member, name)
    assert not healing(member)

    member.covey("config", "set", "cluster.healing_threshold=90")  # newer than the snapshot and the backups
    for name, *command in (("imported", "import", archive, "imported"), ("late", "copy", "a/s", "late")):
        member.covey(*command)
        assert "fencing stay on" in protect(member, name, verb="unprotect"), command
        assert keys(member, name) == before and healing(member) == {"cluster.healing_threshold": "90"}, command
    for command in (["restore", "a", "s"], ["backup", "recover", "off", "a", "--in-place"]):
        member.covey(*command)
        assert keys(member, "a") == before, command
    member.covey("config", "unset", "cluster.healing_threshold")
    member.covey("delete", "a", "own", "of-snapshot", "stock", "imported", "late")


def check_refusals(member: Member) -> None:
    member.covey("storage", "volume", "create", "default", "both", "--target", member.name)
    for name in ("c", "d"):
        member.covey("init", "--empty", name, "--volume", "both:/both", "--target", member.name)
    member.covey("init", "--empty", "e")
    member.covey("init", "--empty", "brief", "--ephemeral")
    for text, words in (('cannot follow because instance "d" attaches it too', "e c"), ("not found", "e none"),
                        ("ephemeral", "brief"), ("Only 2 of the 3 wanted", "e --replicas 3"),
                        ("would protect nothing", "e --backup-schedule never"), ("no minute", "e --backup-schedule 61"),
                        ("1 to 2147483647", "e --backup-keep 9999999999"),
                        ('"typo"', "e --backup-target typo"), ("nothing to set up", "e --no-backups --no-failover")):
        fails(member, text, "protect", "--yes", *words.split())
    fails(member, "is never due", "protect", "--yes", "e", "--replica-schedule", "0 0 31 2 *")
    plan = member.rest.post("/1.0/protection", {"instances": ["e"], "dry_run": True})
    member.covey("config", "set", "e", "replica.members=1")
    refused(412, "no longer the same", member.rest.post, "/1.0/protection", {"instances": ["e"], "plan_id": plan["id"]})
    assert keys(member, "e") == {"replica.members": "1"} and not healing(member)

    protect(member, "d", "c", "--no-failover")  # the volume is in the scheduled backups of only one
    assert not report(member, "c")["warnings"] and not report(member, "d")["warnings"] and not healing(member)
    member.covey("delete", "c", "d", "e", "brief")


def check_restricted_project(member: Member) -> None:
    member.covey("project", "create", "team", "-c", "restricted=true")
    member.covey("init", "--empty", "t", "--project", "team", "--storage", "default")
    tenant, viewer = (holder(member, role, {"team": role}).client(member) for role in ("operator", "viewer"))
    url, request = "/1.0/protection?project=team", {"instances": ["t"]}
    refused(403, "restricted.backups=allow", tenant.post, url, request)
    member.covey("project", "set", "team", "restricted.backups=allow")
    refused(400, "must be named", tenant.post, url, request)
    request["backup_target"] = "off"
    refused(403, "only an administrator", tenant.post, url, request | {"failover_after": 10})
    refused(403, "operator", viewer.post, url, request)
    tenant.post(url, request, timeout=SECONDS)
    found = viewer.get("/1.0/instances/t/protection?project=team")
    assert "Automatic failover is off" in found["host_loss"]["summary"] and not healing(member), found
    assert found["total_loss"]["outcome"] == "manual", found
    member.covey("project", "unset", "team", "restricted.backups")
    member.covey("config", "set", "t", "--project=team", "backups.schedule=* * * * *")
    assert "lacks restricted.backups=allow" in member.covey("info", "t", "--project=team").stdout
    wait_until(lambda: "allow for backup creation" in member.covey("admin", "doctor", check=False).stdout, 2 * SECONDS,
               "the refusal of a scheduled backup", every=1)
    tenant.post("/1.0/protection/undo?project=team", {"instances": ["t"]}, timeout=SECONDS)
    assert not any(key.startswith(("backups", "replica", "volatile.protection"))
                   for key in tenant.get("/1.0/instances/t?project=team")["config"])


def check_leader_change(cluster: Cluster) -> None:
    leader, (asked, _) = cluster.leader(), cluster.followers()
    asked.covey("init", "--empty", "f", "--target", asked.name)
    request = {"instances": ["f"], "no_failover": True}
    operation = {}
    crash_during(leader, "backup:stored",
                 lambda: operation.update(asked.rest.post("/1.0/protection", request, wait=False)))
    ended = wait_until(lambda: asked.rest.get(f"/1.0/operations/{operation['id']}/wait?timeout=60"), SECONDS, "its end")
    assert ended["status"] == "Success" and outcomes(asked, "f")[1] == "manual", ended


@test(400, cost="long")
def protection_follows_its_rules() -> None:
    needs_covey("protect")
    speed_up()
    cluster = Cluster(0, formed=False)
    for _ in range(3):
        allow_crashes(cluster.add(start=False)).start()
    cluster.form()
    add_target(cluster[1])
    for check in (check_undo_restores_values, check_undo_on_copies, check_refusals, check_restricted_project):
        check(cluster[1])
    check_leader_change(cluster)


@test(200)
def tenant_restores_only_backups_on_members() -> None:
    """A target has the backups of all projects, so an operator can write to it, but not read from it."""
    needs_covey("protect")
    member = Cluster(1)[1]
    add_target(member)
    member.covey("project", "create", "team", "-c", "restricted=true", "-c", "restricted.backups=allow")
    member.covey("init", "--empty", "t", "--project", "team", "--storage", "default")
    tenant = holder(member, "alice", {"team": "operator"}).client(member)
    tenant.post("/1.0/protection?project=team", {"instances": ["t"], "backup_target": "off"}, timeout=SECONDS)
    target, backups = "/1.0/backup-targets/off", "/1.0/instances/t/backups?project=team"
    key = next(one["key"] for one in member.rest.get(f"{target}/backups") if one["name"] == "t")
    for path in ("backups?project=team", "choice?project=team&source=t", f"export?key={key}"):
        refused(403, "", tenant.get, f"{target}/{path}")
    for path in ("import", "recover"):
        refused(403, "", tenant.post, f"{target}/{path}?project=team", {"key": key})
    assert tenant.get(backups) == []

    tenant.patch("/1.0/instances/t?project=team",
                 {"config": {"backups.target": "@member", "backups.schedule": "* * * * *"}})
    listed = wait_until(lambda: tenant.get(backups), 2 * SECONDS, "a scheduled backup on the member", every=1)
    name = listed[0].split("?")[0]
    archive = tenant.request("GET", f"{name}/export?project=team").body
    tenant.post("/1.0/instances?project=team", archive,
                headers={"Content-Type": "application/octet-stream", "X-LXD-name": "again"})
    assert tenant.get("/1.0/instances/again?project=team")["status"] == "Stopped"


@test(200)
def protection_on_one_server() -> None:
    """The report follows the backups that exist."""
    needs_covey("protect")
    member = standalone(Cluster(1, formed=False)[1])
    add_target(member)
    member.covey("storage", "volume", "create", "default", "cache", "backups.schedule=@never")
    member.covey("storage", "volume", "create", "default", "own", "backups.schedule=@weekly", "backups.target=off")
    member.covey("init", "--empty", "a", "--volume", "cache:/cache", "--volume", "own:/own", "--volume", "/srv:/srv")
    fails(member, "needs a cluster", "protect", "a", "--no-backups")
    said = protect(member, "a")
    for text in ("only one host", "default/cache is not backed up to off", "with the volume default/own",
                 "If the host is lost: Its backup in off", "lacks the volume default/cache.", "host's path /srv"):
        assert text in said, said
    assert outcomes(member, "a") == (None, "manual") and not healing(member)

    member.covey("storage", "volume", "create", "default", "late")
    member.covey("storage", "volume", "attach", "default", "late", "a", "/late")
    assert "default/late" in report(member, "a")["warnings"][0]
    protect(member, "a")
    assert "default/late" not in report(member, "a")["warnings"][0]
    member.covey("rename", "a", "b")
    wait_until(lambda: outcomes(member, "b") == (None, "manual"), SECONDS, "the backup under the former name")

    directory = pathlib.Path(harness.CURRENT.dir, "off")
    directory.rename(f"{directory}.away")
    assert outcomes(member, "b") == (None, "unknown")
    fails(member, "Its backup failed", "protect", "b")
    os.rename(f"{directory}.away", directory)
    for backups in directory.glob("*/instance"):
        shutil.rmtree(backups)
    assert outcomes(member, "b") == (None, "lost")

    protect(member, "b")
    member.covey("delete", "b")
    member.covey("init", "--empty", "b", "-c", "backups.target=off", "-c", "backups.schedule=@daily")
    assert outcomes(member, "b") == (None, "lost")  # its namesake's backup does not count
    protect(member, "b", "--backup-keep", "30")
    assert "Warning: Retention keeps the newest 3 instead of 30" in protect(member, "b", verb="unprotect")
    member.covey("config", "set", "b", "backups.schedule=0 0 30 2 *")
    assert "No backups to a target are scheduled" in report(member, "b")["total_loss"]["summary"]
    assert "backups.schedule=@daily" in protect(member, "b")

    member.covey("network", "create", "plain", "ipv4.address=none", "ipv6.address=none")
    member.covey("network", "attach", "plain", "b")
    fails(member, "covey network forward", "expose", "b", "--address", ADDRESS, "--port", "80")
    add_target(member, "second")
    member.covey("init", "--empty", "c")
    fails(member, "there are 2, such as off and second", "protect", "c")
    protect(member, "b", "c", verb="unprotect")
    wait_until(lambda: "/1.0/protection/undo,instances=b instances=c" in member.covey("audit", "-f", "csv").stdout,
               SECONDS, "an audit record that names the instances")


@test(300, cost="long")
def tenant_launches_and_exposes() -> None:
    """A restricted project may neither name a member nor read the keys of a shared network."""
    cluster = OverlayCluster(2)
    member = cluster[1]
    for one in cluster:
        member.covey("network", "create", "shared", "--target", one.name, stdin="")
    member.covey("network", "create", "shared", "bridge.mode=overlay", stdin="")
    member.covey("project", "create", "team", "-c", "restricted=true", stdin="")
    token = member.covey("config", "trust", "add", "--name=alice", "--restricted", "--projects=team").stdout.split()[-1]
    member.covey("remote", "add", "work", member.core_address, "--token", token)
    create = ("init", "--empty", "--project=team", "--storage=default", "--network=shared")
    member.covey(*create, "work:t", "--volume=a:/a", "--volume=a:/again", "--volume=b:/b")
    fails(member, "nothing was kept", *create, "work:u", "--volume=c:/c", "--env=EMPTY=")  # needs an OCI image
    volumes = member.rest.get("/1.0/storage-pools/default/volumes/custom?project=team&recursion=1")
    assert sorted(one["name"] for one in volumes) == ["a", "b"], volumes
    fails(member, "not authorized", "expose", "work:t", "--project=team", "--address", ADDRESS, "--port", "80")


def form_at_a_terminal(cluster: OverlayCluster) -> None:
    first = Form(cluster[1], "--expect", "3", terminal=True)
    others = [Form(member, "--join", "--address", cluster[1].host).type(first.passphrase())
              for member in cluster.members[1:]]
    for question in ("Fail over automatically?", "Evacuate hosts at shutdown?"):
        first.expect(question).type("")
    first.expect("Continue?").type("yes")
    for command in (first, *others):
        command.ends(0)
    assert_formed(cluster.members, "btrfs")
    assert healing(cluster[2]) == HEALING
    assert cluster[2].covey("config", "get", "cluster.shutdown_action").stdout == "evacuate\n"


def check_expose(cluster: OverlayCluster) -> None:
    member = cluster[3]
    expose = ("expose", "--address", ADDRESS, "--port")
    fails(member, "PORT[:INSTANCE_PORT]", *expose, "80:0", "app")
    fails(member, "80/tcp twice", *expose, "80:8080", "--port", "80:9090", "app", "--force")
    said = member.covey(*expose, f"{PORT}:8080", "app")
    assert "app (online)" in said.stdout and "fails over between 3 members" in said.stdout and not said.stderr, said
    assert answers(cluster.outside, ADDRESS, 5)
    member.covey("init", "--empty", "idle")
    fails(member, "already leads to app:8080", *expose, f"{PORT}:8080", "idle")
    assert "Not all instances answer" in member.covey(*expose, "81", "idle").stderr
    member.covey(*expose, "81:8080", "app", "--force")
    stored = member.rest.get(f"/1.0/networks/coveynet0/load-balancers/{ADDRESS}")
    assert [one["name"] for one in stored["backends"]] == ["app:8080"] and len(stored["ports"]) == 2, stored
    member.covey("delete", "idle")


@test(600, cost="long")
def two_hosts_and_a_small_member() -> None:
    """An application with a volume, and a stopped machine."""
    speed_up()
    cluster = OverlayCluster(3, formed=False)
    *hosts, small = cluster.members
    cluster.outside.run("ip", "addr", "add", "192.0.2.200/24", "dev", "bridge0")
    for member in cluster:
        member.shell("ip", "addr", "add", f"192.0.2.{10 + member.index}/24", "dev", "eth0")
    form_at_a_terminal(cluster)
    small.covey("cluster", "set", small.name, "scheduler.instance=manual")
    small.rest.patch("/1.0", {"config": SHORT_OFFLINE})
    machines.allow_emulation(*hosts)
    add_target(small)
    image = application_file(["sh", "-c", "exec busybox nc -ll -p 8080 -e cat"])
    small.covey("image", "import", image, "--alias", "echo")
    small.covey("launch", "echo", "app", "--volume", "data:/data", "-c", "boot.host_shutdown_timeout=1")
    small.covey("init", "--empty", "--vm", "vm", "-c", "limits.memory=128MiB", "-d", "root,size=16MiB",
                "--target", locations(small)["app"])
    shell(small, "app", "echo kept >/data/file")
    said = protect(small, "app", "vm", "--failover-after", "10")
    assert said.count("1 other member keeps a replica") == 2 and "updated every minute" in said, said
    check_expose(cluster)

    lost, left = sorted(hosts, key=lambda member: member.name != locations(small)["app"])
    assert list(replicas(small, "app")) == list(replicas(small, "vm")) == [left.name]
    plug(cluster, lost, False)
    power_off(lost)
    assert wait_for_failover(small, "app", lost) == left.name and shell(small, "app", "cat /data/file") == "kept"
    wait_until(lambda: answers(cluster.outside, ADDRESS), SECONDS, "the service")
    wait_until(lambda: locations(small)["vm"] == left.name, SECONDS, "the failover of the machine")
    assert outcomes(small, "app") == ("manual", "manual")  # no host is left for a replica

    plug(cluster, lost, True)
    lost.start()
    small.covey("cluster", "restore", lost.name, "--force", seconds=2 * SECONDS)
    wait_until(lambda: outcomes(small, "app")[0] == "automatic", SECONDS, "new replicas")
    assert small.name not in {*locations(small).values(), *replicas(small, "app"), *replicas(small, "vm")}

    # The loss of the small member stops nothing, also after the end of a lease.
    pid = lost.rest.get("/1.0/instances/app/state")["pid"]
    plug(cluster, small, False)
    power_off(small)
    wait_until(lambda: left.members()[small.name]["status"] == "Evacuated", SECONDS, "the healing of the small member")
    wait_until(lambda: answering(cluster, ADDRESS) and answers(cluster.outside, ADDRESS), SECONDS, "the service")
    assert left.rest.get("/1.0/instances/app/state")["pid"] == pid and shell(left, "app", "cat /data/file") == "kept"


@test(180)
def protection_counts_the_backup_from_before_a_restore() -> None:
    needs_covey("LXD has no reports of protection")
    member, successor = (standalone(one) for one in Cluster(2, formed=False))
    key = add_target(member)
    member.covey("init", "--empty", "db", "--volume", "data:/data")
    member.covey("backup", "create", "off", "db")
    member.covey("delete", "db")
    member.covey("storage", "volume", "delete", "default", "data")
    member.covey("backup", "restore", "off", "db")
    wait_until(lambda: outcomes(member, "db") == (None, "manual"), SECONDS, "the backup from before the restore")
    assert not any("lacks" in text or "its key" in text for text in report(member, "db")["warnings"])

    add_target(successor, key=key)
    successor.covey("backup", "restore", "off", "db")
    successor.covey("config", "set", "db", "backups.target=off")
    assert outcomes(successor, "db") == (None, "manual"), report(successor, "db")

    member.covey("delete", "db")
    member.covey("init", "--empty", "db", "-c", "backups.target=off")
    assert outcomes(member, "db") == (None, "lost")  # a namesake


main()
