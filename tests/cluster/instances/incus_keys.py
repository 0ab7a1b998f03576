"""The effects of the instance, device and project keys that current Incus has and LXD 5.0 lacks."""
import datetime
import pathlib
from typing import Any

import machines
from applied import process_limit_file
from background import speed_up, wait_for_background
from harness import Cluster, Member, main, needs_covey, test, wait_until
from leftovers import power_off
from replicated import fails, replicas, shell

MIB = 1 << 20
SECONDS = 180
VOLUMES = "/1.0/storage-pools/default/volumes/custom"
QUICK_STOP = ("-c", "boot.host_shutdown_timeout=0")
PROTECTED = "protected from being started"


def start_cluster(count: int = 1) -> Cluster:
    needs_covey("LXD 5.0 lacks these keys")
    cluster = Cluster(count)
    cluster.import_image()
    return cluster


def state(member: Member, name: str) -> dict[str, Any]:
    return dict(member.rest.get(f"/1.0/instances/{name}/state"))


def set_option(member: Member, name: str, device: str, option: str) -> None:
    member.covey("config", "device", "set", name, device, option)


def snapshots_of(member: Member, path: str) -> dict[str, dict[str, Any]]:
    return {one["name"].rpartition("/")[2]: one for one in member.rest.get(f"{path}/snapshots?recursion=1")}


# ---- attached and connected ----

def carrier(member: Member, name: str) -> str:
    """That of eth1, or "" without such an interface."""
    return shell(member, name, "cd /sys/class/net; test ! -e eth1 || { ip link set eth1 up; cat eth1/carrier; }")


def expect_carrier(member: Member, name: str, wanted: str) -> None:
    wait_until(lambda: carrier(member, name) == wanted, SECONDS, f"the carrier {wanted!r}", every=0.3)


@test(400, cost="long")
def containers_detach_and_disconnect_devices() -> None:
    speed_up()
    member = start_cluster()[1]
    member.covey("storage", "volume", "create", "default", "data")
    member.covey("launch", "busybox", "c1", "-d", "data,type=disk,pool=default,source=data,path=/data,attached=false",
                 "-d", "eth1,type=nic,nictype=p2p,name=eth1,connected=false,ipv4.routes=198.51.100.77/32")

    def is_mounted() -> bool:
        return " /data " in shell(member, "c1", "cat /proc/mounts")

    assert not is_mounted() and carrier(member, "c1") == "0"
    index = shell(member, "c1", "cat /sys/class/net/eth1/ifindex")
    set_option(member, "c1", "data", "attached=true")
    set_option(member, "c1", "eth1", "connected=true")
    assert is_mounted()
    expect_carrier(member, "c1", "1")
    assert member.run(["ip", "route", "show", "198.51.100.77"]).stdout.strip()
    set_option(member, "c1", "data", "attached=false")
    set_option(member, "c1", "eth1", "connected=false")
    assert not is_mounted()
    fails(member, "in use", "storage", "volume", "delete", "default", "data")
    member.restart()  # The daemon raises other interfaces that it finds down.
    wait_for_background(member)
    expect_carrier(member, "c1", "0")
    assert shell(member, "c1", "cat /sys/class/net/eth1/ifindex") == index

    member.covey("config", "device", "set", "c1", "eth1", "connected=true", "attached=false")
    assert carrier(member, "c1") == ""
    member.covey("restart", "c1", "--force")
    assert carrier(member, "c1") == ""
    member.covey("config", "device", "unset", "c1", "eth1", "attached")
    expect_carrier(member, "c1", "1")
    fails(member, "The root disk cannot have attached=false", "config", "device", "override", "c1", "root",
          "attached=false")
    fails(member, "use attached=false", "config", "device", "add", "c1", "eth2", "nic", "nictype=macvlan", "parent=lo",
          "connected=false")


@test(900, cost="long", needs="machine")
def machines_detach_and_disconnect_devices() -> None:
    machines.need_machines()
    cluster = Cluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    member.covey("storage", "volume", "create", "default", "data", "--type=block", "size=24MiB")
    machines.launch(member, "m1", "-d", "data,type=disk,pool=default,source=data,attached=false",
                    "-d", "wire,type=nic,nictype=p2p,hwaddr=00:16:3e:00:00:77,connected=false")

    def expect(has_drive: bool, link: str) -> None:
        script = ("cat /sys/block/*/size; for nic in /sys/class/net/*; do grep -q 00:00:77 $nic/address && "
                  "ip link set ${nic##*/} up && echo carrier=$(cat $nic/carrier); done; :")

        def agrees() -> bool:
            words = machines.shell(member, "m1", script).split()
            return (str(24 * MIB // 512) in words) == has_drive and f"carrier={link}" in words
        wait_until(agrees, SECONDS, f"the drive: {has_drive}, and the carrier {link}", every=0.5)

    expect(False, "0")
    assert not state(member, "m1").get("live_migration_obstacle")
    set_option(member, "m1", "data", "attached=true")
    set_option(member, "m1", "wire", "connected=true")
    expect(True, "1")
    set_option(member, "m1", "data", "attached=false")
    set_option(member, "m1", "wire", "connected=false")
    expect(False, "0")


# ---- starts ----

def check_last_state_after_power_loss(member: Member) -> None:
    member.covey("launch", "busybox", "awake", "--target", member.name, *QUICK_STOP, "-c", "boot.autostart=last-state")
    old_pid = state(member, "awake")["pid"]
    power_off(member)
    member.start()

    def runs_again() -> bool:
        now = state(member, "awake")
        return bool(now["status"] == "Running" and now["pid"] != old_pid)
    wait_until(runs_again, SECONDS, "the start after the power loss")


@test(600, cost="long")
def protected_instances_stay_stopped() -> None:
    cluster = start_cluster(2)
    member = cluster[1]
    for name, autostart in (("locked", "true"), ("other", "true"), ("resting", "last-state")):
        member.covey("init", "busybox", name, "--target", member.name, *QUICK_STOP, "-c", f"boot.autostart={autostart}")
    member.covey("snapshot", "locked", "open")
    member.covey("config", "set", "locked", "security.protection.start=true", "boot.autostart.priority=9")
    member.covey("config", "set", "resting", "boot.autostart.priority=5")
    fails(member, PROTECTED, "start", "locked")
    member.restart()
    wait_until(lambda: state(member, "other")["status"] == "Running", SECONDS, "the last automatic start")
    assert [state(member, name)["status"] for name in ("locked", "resting")] == ["Stopped", "Stopped"]
    assert "locked" not in str(member.rest.get("/1.0/warnings?recursion=1"))

    def run_protected() -> None:
        member.covey("config", "unset", "locked", "security.protection.start")
        member.covey("start", "locked")
        member.covey("config", "set", "locked", "security.protection.start=true")

    run_protected()
    pid = state(member, "locked")["pid"]
    fails(member, PROTECTED, "restart", "locked", "--force")
    assert state(member, "locked")["pid"] == pid
    assert "stays stopped" in member.covey("restore", "locked", "open").stderr
    assert state(member, "locked")["status"] == "Stopped"
    fails(member, PROTECTED, "start", "locked")

    run_protected()
    fails(member, "would be left stopped", "cluster", "evacuate", member.name, "--force")
    member.covey("cluster", "evacuate", member.name, "--force", "--allow-stop", seconds=SECONDS)
    moved = member.rest.get("/1.0/instances/locked")
    assert (moved["location"], moved["status"]) == (cluster[2].name, "Stopped"), moved
    assert state(member, "other")["status"] == "Running"
    check_last_state_after_power_loss(cluster[2])


# ---- limits ----

def swap_bytes(member: Member, name: str) -> int:
    group = pathlib.Path(process_limit_file(state(member, name)["pid"])).parent
    if (group / "memory.swap.max").exists():
        return int((group / "memory.swap.max").read_text(encoding="ascii"))
    group = pathlib.Path(str(group).replace("/cgroup/pids/", "/cgroup/memory/"))
    total, memory = (int((group / file).read_text(encoding="ascii"))
                     for file in ("memory.memsw.limit_in_bytes", "memory.limit_in_bytes"))
    return total - memory


@test(300, cost="long")
def swap_has_a_size() -> None:
    member = start_cluster()[1]
    member.covey("launch", "busybox", "c1", "-c", "limits.memory=128MiB", "-c", "limits.memory.swap=64MiB")
    assert swap_bytes(member, "c1") == 64 * MIB
    member.covey("config", "set", "c1", "limits.memory=256MiB", "limits.memory.swap=32MiB")
    assert swap_bytes(member, "c1") == 32 * MIB
    member.covey("config", "unset", "c1", "limits.memory.swap")
    assert swap_bytes(member, "c1") == 0
    member.covey("project", "create", "tenant", "-c", "restricted=true")
    member.covey("profile", "set", "default", "limits.memory.swap=false", "--project", "tenant")
    fails(member, "restricted.containers.lowlevel", "profile", "set", "default", "limits.memory.swap=1GiB",
          "--project", "tenant")


@test(300, cost="long")
def projects_limit_each_pool() -> None:
    needs_covey("LXD 5.0 lacks these keys")
    cluster = Cluster(1, formed=False)
    cluster.form(driver="btrfs")
    member = cluster[1]
    key, project = "limits.disk.pool.fast", ("--project", "shop")
    for pool in ("fast", "closed"):
        member.covey("storage", "create", pool, "btrfs", "size=1GiB")
    fails(member, "Storage pool not found", "project", "create", "shop", "-c", "limits.disk.pool.typo=1GiB")
    member.covey("project", "create", "shop", "-c", f"{key}=100MiB", "-c", "limits.disk.pool.closed=0")

    def creation(name: str, pool: str, size: str) -> tuple[str, ...]:
        return ("init", "--empty", name, "-d", f"root,type=disk,path=/,pool={pool},size={size}", *project)

    member.covey(*creation("free", "default", ""))
    member.covey(*creation("small", "fast", "40MiB"))
    member.covey(*creation("large", "default", "70MiB"))
    member.covey("storage", "volume", "create", "fast", "inside", "size=40MiB", *project)
    member.covey("storage", "volume", "create", "default", "outside", "size=30MiB", *project)
    assert member.rest.get("/1.0/projects/shop/state")["resources"]["disk.fast"] == {"Limit": 100 * MIB,
                                                                                     "Usage": 80 * MIB}
    fails(member, 'no "size"', *creation("more", "fast", ""))
    fails(member, "limits.disk.pool.closed", *creation("more", "closed", ""))
    fails(member, "limits.disk.pool.closed", "storage", "volume", "create", "closed", "more", *project)
    fails(member, key, *creation("more", "fast", "30MiB"))
    for command in (("config", "device", "set", "small", "root", "size=70MiB"),
                    ("move", "large", "--storage", "fast"),
                    ("copy", "small", "twin"),
                    ("storage", "volume", "set", "fast", "inside", "size=70MiB"),
                    ("storage", "volume", "copy", "default/outside", "fast/outside"),
                    ("storage", "volume", "move", "default/outside", "fast/outside")):
        fails(member, key, *command, *project)
    fails(member, "too low", "project", "set", "shop", f"{key}=50MiB")
    member.covey("move", "small", "--storage", "default", *project)
    member.covey("storage", "volume", "move", "default/outside", "fast/outside", *project)

    machines.allow_emulation(member)
    member.rest.post("/1.0/instances?project=shop", {
        "name": "v1", "type": "virtual-machine", "source": {"type": "none"},
        "config": machines.BIOS | {"limits.memory": "128MiB"},
        "devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": "16MiB"}}})
    for command in (("start", "v1"), ("pause", "v1"), ("stop", "v1", "--stateful")):
        member.covey(*command, *project, seconds=SECONDS)
    fails(member, key, "move", "v1", "--storage", "fast", *project)  # its disk fits, but not its saved state
    assert member.rest.get("/1.0/instances/v1?project=shop")["stateful"]
    member.covey("project", "set", "shop", f"{key}=300MiB")
    member.covey("move", "v1", "--storage", "fast", *project)


# ---- snapshots ----

def lifetime_hours(snapshot: dict[str, Any]) -> int:
    start, end = (datetime.datetime.fromisoformat(snapshot[key][:19]) for key in ("created_at", "expires_at"))
    return round((end - start).total_seconds() / 3600)


@test(400, cost="long")
def manual_snapshots_have_their_own_expiry() -> None:
    speed_up()
    member = start_cluster()[1]
    keys = ("snapshots.expiry=2H", "snapshots.expiry.manual=5H", "snapshots.schedule=* * * * *")
    member.covey("init", "--empty", "c1")
    fails(member, "snapshots.expiry.manual", "config", "set", "c1", "snapshots.expiry.manual=soon")
    member.covey("config", "set", "c1", *keys, "snapshots.schedule.stopped=true")
    member.covey("storage", "set", "default", "volume.snapshots.expiry.manual=7H")
    member.covey("storage", "volume", "create", "default", "data", *keys)
    member.covey("storage", "volume", "create", "default", "heir")
    member.rest.post(f"{VOLUMES}/heir/snapshots", {"name": "manual"})
    assert lifetime_hours(snapshots_of(member, f"{VOLUMES}/heir")["manual"]) == 7
    for path in ("/1.0/instances/c1", f"{VOLUMES}/data"):
        member.rest.post(f"{path}/snapshots", {"name": "manual"})
        wait_until(lambda path=path: "snap0" in snapshots_of(member, path), SECONDS, "the schedule", every=0.5)
        found = snapshots_of(member, path)
        assert (lifetime_hours(found["manual"]), lifetime_hours(found["snap0"])) == (5, 2), found


def check_dependent_replica(home: Member, other: Member) -> None:
    """c1 runs on `home`, and has the dependent disk `own`."""
    shell(home, "c1", "echo third >/own/replicated")
    home.covey("config", "set", "c1", "replica.members=1", "replica.schedule=0 0 1 1 *")
    home.covey("replica", "update", "c1", seconds=SECONDS)
    assert replicas(home, "c1")[other.name]["volumes"] == ["default/own"]
    volumes = pathlib.Path(other.dir, "storage-pools/default/custom")
    wait_until(lambda: other.run(["grep", "-rqx", "third", str(volumes)], check=False).returncode == 0, SECONDS,
               "the volume's data in the replica")


@test(600, cost="long")
def dependent_disks_follow_their_instance() -> None:
    cluster = start_cluster(2)
    member = cluster[1]
    member.covey("init", "busybox", "c1", "--target", member.name, "-c", "volumes.follow=false", *QUICK_STOP)
    for volume, dependent in (("own", "true"), ("loose", "false")):
        member.covey("storage", "volume", "create", "default", volume, "--target", member.name)
        member.covey("config", "device", "add", "c1", volume, "disk", "pool=default", f"source={volume}",
                     f"path=/{volume}", f"dependent={dependent}")
    member.covey("start", "c1")
    shell(member, "c1", "echo first | tee /own/file /loose/file")
    fails(member, "--expiry: must be", "snapshot", "c1", "kept", "--expiry", "soon")
    for name, expiry in (("kept", "2d"), ("deleted", "2200-01-02T03:04:05Z")):
        member.covey("snapshot", "c1", name, "--expiry", expiry)
    kept, deleted = (member.rest.get(f"/1.0/instances/c1/snapshots/{name}") for name in ("kept", "deleted"))
    days = [datetime.date.fromisoformat(kept[field][:10]) for field in ("created_at", "expires_at")]
    assert (days[1] - days[0]).days in (1, 2) and deleted["expires_at"] == "2200-01-02T03:04:05Z", (kept, deleted)
    shell(member, "c1", "echo second | tee /own/file /loose/file")
    member.covey("restore", "c1", "kept", "--disk-volumes=root")
    assert shell(member, "c1", "cat /own/file") == "second"
    member.covey("copy", "c1", "c2", "--instance-only", "--share-volumes", "--target", member.name)
    assert '"own" (another instance attaches it too)' in member.covey("restore", "c1", "kept").stderr
    assert shell(member, "c1", "cat /own/file") == "second"
    member.covey("delete", "c2")
    member.covey("config", "device", "set", "c1", "loose", "dependent=true")
    assert "dependent=true on disk loose" in member.covey("restore", "c1", "kept").stderr
    assert shell(member, "c1", "cat /own/file /loose/file").split() == ["first", "second"]
    assert member.covey("config", "device", "get", "c1", "loose", "dependent").stdout == "true\n"
    member.covey("config", "device", "unset", "c1", "loose", "dependent")
    member.covey("delete", "c1/deleted")
    assert [len(snapshots_of(member, f"{VOLUMES}/{volume}")) for volume in ("own", "loose")] == [1, 0]

    member.covey("stop", "c1", "--force")
    fails(member, "loose", "move", "c1", "--target", cluster[2].name)
    member.covey("config", "device", "remove", "c1", "loose")
    member.covey("move", "c1", "--target", cluster[2].name)
    assert member.rest.get(f"{VOLUMES}/own")["location"] == cluster[2].name
    member.covey("start", "c1")
    assert shell(member, "c1", "cat /own/file") == "first"
    fails(member, "needs a custom volume", "config", "device", "add", "c1", "host", "disk", "source=/usr", "path=/host",
          "dependent=true")
    check_dependent_replica(cluster[2], member)


if __name__ == "__main__":
    main()
