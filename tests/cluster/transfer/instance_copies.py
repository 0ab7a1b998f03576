"""A copy of an instance gets copies of its own volumes, and never reaches a volume through a name."""
from typing import Any

import boot_media
import disks as machine_disks
import machines
from harness import Cluster, Member, main, needs_covey, test, wait_until
from held_jobs import INSTANCES, SECONDS, SELF, Hold, Lab
from replicated import fails, shell

CREATE_DB = ("storage volume create default data --target node1",
             "init --empty db -d data,type=disk,pool=default,source=data,path=/data --target node1")


def start_cluster(count: int) -> Cluster:
    needs_covey("LXD lets a copy share the volumes of its original")
    cluster = Cluster(count)
    cluster.import_image()
    return cluster


def run(member: Member, *lines: str) -> str:
    """Returns what the last command has printed."""
    results = [member.covey(*line.split(), stdin="") for line in lines]
    return str(results[-1].stdout + results[-1].stderr)


def disks(member: Member, name: str, project: str = "default") -> dict[str, str]:
    record = member.rest.get(f"{INSTANCES}/{name.replace('/', '/snapshots/')}?project={project}")
    return {device: f"{disk['pool']}/{disk['source']}" for device, disk in record["expanded_devices"].items()
            if "pool" in disk and "source" in disk}


def volumes(member: Member, pool: str = "default", project: str = "default") -> list[str]:
    found = member.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom?recursion=1&project={project}")
    return sorted(one["name"] for one in found if "/" not in one["name"])


def write(member: Member, volume: str, text: str, *options: str) -> None:
    pool, name = volume.split("/")
    member.covey("storage", "volume", "file", "push", "-", pool, f"{name}/file", *options, stdin=text)


def read(member: Member, volume: str, *options: str) -> str:
    pool, name = volume.split("/")
    return str(member.covey("storage", "volume", "file", "pull", pool, f"{name}/file", "-", *options).stdout)


def attach(member: Member, instance: str, device: str, source: str, options: str = "") -> None:
    run(member, f"config device add {instance} {device} disk pool=default source={source} path=/{device} {options}")


def check_running_copies(member: Member) -> None:
    """The writer counts in the root first, so the volume is at most one step behind at any instant."""
    script = "i=0; while i=$((i+1)); do for f in /n /data/n; do echo $i >$f.new; mv $f.new $f; done; done"
    shell(member, "db", f"setsid sh -c '{script}' </dev/null >/dev/null 2>&1 &")
    wait_until(lambda: shell(member, "db", "cat /data/n || true"), SECONDS, "the writer")
    notes = run(member, "copy db own")
    member.lxc("copy", "db", "stock")
    run(member, "stop db --force")
    assert "default/data copied to default/own-data" in notes, notes
    assert "default/common is not copied, because another instance attaches it too" in notes, notes
    assert "default/manual is not copied, because it is read-only" in notes, notes
    for name in "own", "stock":
        wanted = {"data": f"default/{name}-data", "part": f"default/{name}-data/sub", "logs": f"default/{name}-logs",
                  "common": "default/common", "manual": "default/manual"}
        assert disks(member, name) == disks(member, f"{name}/old") == wanted, disks(member, f"{name}/old")
        root = int(member.covey("file", "pull", f"{name}/n", "-").stdout)
        volume = int(member.covey("storage", "volume", "file", "pull", "default", f"{name}-data/n", "-").stdout)
        assert root - volume in (0, 1), (root, volume)


def check_snapshots(member: Member) -> None:
    run(member, "snapshot restore own old", "copy db/old past", "start past")
    assert (read(member, "default/own-data"), read(member, "default/data")) == ("old", "new")
    assert shell(member, "past", "cat /data/file") == "old"
    run(member, "snapshot db bare --disk-volumes root")
    assert "gets its present content" in run(member, "copy db/bare present")
    assert read(member, "default/present-data") == "new"


def check_deletion(member: Member) -> None:
    before = volumes(member)
    assert "common stays, because" in run(member, "delete past --force --volumes")
    assert set(before) - set(volumes(member)) == {"past-data", "past-logs"}
    fails(member, "only to instances", "delete", "db/old", "--volumes")
    run(member, "delete present", "copy db present --volumes --instance-only")
    assert disks(member, "present")["data"] == "default/present-data-2"
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/present-data-2/snapshots") == []


@test(180)
def copy_takes_own_volumes() -> None:
    """`data` belongs to db, and so does `logs` through a profile. `common` has another user; `manual` is read-only."""
    member = start_cluster(1)[1]
    run(member, *(f"storage volume create default {name}" for name in ("data", "logs", "common", "manual")),
        "profile create logged", "profile device add logged logs disk pool=default source=logs path=/logs",
        "launch busybox db -p default -p logged", "init --empty neighbor")
    attach(member, "db", "data", "data")
    shell(member, "db", "mkdir /data/sub; printf old >/data/file")
    attach(member, "db", "part", "data/sub")
    attach(member, "db", "manual", "manual", "readonly=true")
    for name in "db", "neighbor":
        attach(member, name, "common", "common")
    run(member, "snapshot db old")
    shell(member, "db", "printf new >/data/file")
    check_running_copies(member)
    check_snapshots(member)
    check_deletion(member)
    before = volumes(member)
    fails(member, "already exists", "copy", "db", "neighbor")
    assert "the copy attaches the same volume" in run(member, "copy db sharer --share-volumes")
    assert disks(member, "sharer") == disks(member, "db") and volumes(member) == before


def check_other_members(member: Member) -> None:
    run(member, "storage volume create default data --target node2", "copy db far --target node2")
    assert disks(member, "far") == {"data": "default/far-data"} and read(member, "default/far-data") == "mine"
    run(member, *(f"storage volume create default manual --target node{number}" for number in (1, 2)))
    attach(member, "db", "manual", "manual", "readonly=true")
    for client in member.covey, member.lxc:
        refusal = client("copy", "db", "refused", "--target", "node2", check=False).stderr
        assert "cannot attach it on another cluster member" in refusal, refusal
    run(member, "init --empty filler1 --target node1", "init --empty filler2 --target node1", "copy db placed")
    assert member.rest.get(f"{INSTANCES}/placed")["location"] == "node1"
    assert "its member's volume" in run(member, "copy db chosen --target node2 -c volumes.follow=false")
    assert disks(member, "chosen") == {"data": "default/chosen-data", "manual": "default/manual"}


def check_other_projects(member: Member) -> None:
    run(member, "project create shop -c features.profiles=false -c features.storage.volumes=true",
        "storage volume create default manual --project shop --target node1")
    fails(member, "cannot attach it in another project", "copy", "db", "db", "--target-project", "shop")
    run(member, "config device remove db manual", "copy db db --target-project shop")
    member.lxc("copy", "db", "second", "--target-project", "shop")
    assert volumes(member, project="shop") == ["data", "manual", "second-data"]
    write(member, "default/data", "shop's", "--project", "shop")
    assert read(member, "default/data", "--target", "node1") == "mine"
    assert read(member, "default/second-data", "--project", "shop") == "mine"


def check_gone_volume(member: Member) -> None:
    """LXD's client repeats the snapshot's disk, whose name now belongs to the volume of another instance."""
    disk = "-d cache,type=disk,pool=default,source=cache,path=/cache --target node1"
    run(member, "storage volume create default cache --target node1", f"init --empty old {disk}", "snapshot old s",
        "config device remove old cache", "storage volume delete default cache",
        "storage volume create default cache --target node1", f"init --empty new {disk}")
    assert "Device cache is left out" in run(member, "copy old/s own --target node1")
    member.lxc("copy", "old/s", "stock", "--target", "node1")
    assert disks(member, "own") == disks(member, "stock") == {}


def check_quota(member: Member) -> None:
    """Each volume fits, but not both."""
    run(member, "project create small -c features.profiles=false -c features.storage.volumes=true -c limits.disk=64MiB",
        *(f"storage create sized btrfs size=256MiB --target node{number}" for number in (1, 2)),
        "storage create sized btrfs", "init --empty big -s sized -d root,size=16MiB --target node1")
    for name in "one", "two":
        run(member, f"storage volume create sized {name} size=32MiB --target node1",
            f"storage volume attach sized {name} big {name} /{name}")
    fails(member, "limits.disk", "copy", "big", "big", "--target-project", "small")
    assert volumes(member, "sized", "small") == [] and member.rest.get(f"{INSTANCES}?project=small") == []
    run(member, "copy big big --target-project small -d two,type=none")


def check_other_pools(member: Member) -> None:
    run(member, "copy db fast -s sized", "copy db mixed -d data,pool=sized")
    assert [disks(member, name)["data"] for name in ("fast", "mixed")] == ["sized/fast-data", "sized/mixed-data"]
    member.lxc("copy", "fast", "back", "--storage", "default")
    member.lxc("delete", "fast")
    member.lxc("move", "back", "--target-project", "shop")
    assert read(member, disks(member, "back", "shop")["data"], "--project", "shop") == "mine"


@test(240, cost="costly")
def copy_attaches_no_namesake() -> None:
    member = start_cluster(2)[1]
    run(member, *CREATE_DB)
    write(member, "default/data", "mine")
    check_other_members(member)
    check_other_projects(member)
    check_gone_volume(member)
    check_quota(member)
    check_other_pools(member)


def check_redirected_snapshots(member: Member) -> None:
    """The snapshot has a volume that the original has detached since, and one that the request replaces."""
    run(member, "storage volume create default former --target node1")
    attach(member, "db", "former", "former")
    run(member, "snapshot db both --disk-volumes root", "config device remove db former",
        "storage volume create default empty --target node1", "copy db other -d data,source=empty",
        "snapshot restore other both")
    assert disks(member, "other") == {"data": "default/empty"}


def check_hidden_disk(member: Member) -> None:
    """LXD's client stores the source's devices after a refresh, which would uncover the profile's disk."""
    run(member, "storage volume create default logs --target node1", "profile create logged",
        "profile device add logged logs disk pool=default source=logs path=/logs",
        "init --empty web -p default -p logged --target node1", "copy web quiet -d logs,type=none --target node1")
    for client in member.covey, member.lxc:
        client("copy", "web", "quiet", "--refresh")
        assert disks(member, "quiet") == {}


def check_guard(member: Member) -> None:
    write(member, "default/empty", "unrelated")
    fails(member, '"empty" is not a copy of the source', "copy", "db", "other", "--refresh")
    assert "not refreshed" in run(member, "copy db other --refresh -d data,source=empty")
    run(member, "copy db other --refresh --share-volumes")
    assert read(member, "default/empty") == "unrelated"
    run(member, "config set other security.protection.delete=true")
    fails(member, "protected", "copy", "db", "other", "--refresh", "--replace")
    run(member, "config unset other security.protection.delete", "copy db other --refresh --replace")
    assert read(member, "default/empty") == read(member, "default/data")


@test(240, cost="costly")
def refresh_takes_own_volumes() -> None:
    member = start_cluster(2)[1]
    run(member, *CREATE_DB, "copy db standby --target node2")
    wanted = {"data": "default/standby-data"}
    for name, client in ("own", member.covey), ("stock", member.lxc):
        run(member, f"storage volume create default {name} --target node1")
        attach(member, "db", name, name)
        for volume in "data", name:
            write(member, f"default/{volume}", f"before {name}")
        run(member, f"snapshot db {name}")
        write(member, "default/data", f"after {name}")
        client("copy", "db", "standby", "--refresh")
        wanted[name] = f"default/standby-{name}"
        assert disks(member, "standby") == disks(member, f"standby/{name}") == wanted
        assert [read(member, wanted[one]) for one in ("data", name)] == [f"after {name}", f"before {name}"]
        run(member, f"snapshot restore standby {name}")
        assert [read(member, one) for one in (wanted["data"], "default/data")] == [f"before {name}", f"after {name}"]
    run(member, "config device remove db own stock")
    check_redirected_snapshots(member)
    check_guard(member)
    check_hidden_disk(member)


@test(600, cost="long", needs="machine")
def running_machine_is_copied_with_its_disk() -> None:
    machines.need_machines()
    cluster = Cluster(2)
    member = cluster[1]
    machines.allow_emulation(*cluster)
    boot_media.init_empty(member, "v1", "-d", "root,size=8MiB", "--target", "node1")
    run(member, "storage volume create default data --type=block size=4MiB --target node1",
        "config device add v1 data disk pool=default source=data", "snapshot v1 old")
    content = machine_disks.scribble(machine_disks.volume_disk(member, "data"))
    run(member, "start v1")
    for other in cluster:
        run(member, f"copy v1 on-{other.name} --target {other.name}")
        assert machine_disks.digest(machine_disks.volume_disk(other, f"on-{other.name}-data")) == content
    run(member, "stop v1 --force")
    content = machine_disks.scribble(machine_disks.volume_disk(member, "data"))
    run(member, "copy v1 on-node2 --refresh")
    assert machine_disks.digest(machine_disks.volume_disk(cluster[2], "on-node2-data")) == content


@test(300, cost="long")
def copied_volumes_outlast_the_leader_and_not_a_cancellation() -> None:
    lab = Lab("dir")
    lab.launch("c1")
    run(lab.leader, "storage volume create pool data --target node2", "storage volume attach pool data c1 data /volume")
    lab.write("c1", "/volume/data")
    run(lab.leader, "snapshot c1 first")
    request: tuple[Any, ...] = "POST", f"{INSTANCES}?target=node3", {"name": "twin", "source": SELF}
    stored = lab.stored()
    with lab.holding(Hold("copy", "transfer", *request, (1, "copy:volumes")), "c1") as operation:
        lab.rest.delete(f"/1.0/operations/{operation}")
    assert lab.outcome(operation)["status"] == "Failure" and volumes(lab.leader, "pool") == ["data"]
    wait_until(lambda: lab.stored() == stored, SECONDS, "the removal of the copies")

    digests = lab.digest("c1"), lab.digest("c1", "/volume/data")
    with lab.holding(Hold("copy", "transfer", *request, (1, "copy:volumes")), "c1") as operation:
        lab.write("c1")
        lab.write("c1", "/volume/data")
        run(lab.leader, "config device remove c1 data")
        fails(lab.leader, operation, "storage", "volume", "delete", "pool", "data")
        lab.leader.kill()
    lab.leader.start()
    assert (found := lab.outcome(operation))["status"] == "Success", found
    assert "copied to pool/twin-data" in found["metadata"]["notes"][0], found
    lab.power("twin", "start")
    assert (lab.digest("twin"), lab.digest("twin", "/volume/data")) == digests
    wait_until(lambda: len(lab.stored()["node3"]) == len(stored["node2"]), SECONDS, "the removal of the first attempt")


if __name__ == "__main__":
    main()
