"""Instances with boot.without_quorum start on a member that has no leader."""
import concurrent.futures
import json
import os
import pathlib
import shutil

import leftovers
import machines
from background import SHORT_OFFLINE, speed_up, wait_for_background
from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, refused, test, wait_until
from host_cluster import HostCluster, pid_of, run_inside
from overlay_cluster import OverlayCluster, Place

SECONDS = 90
KEY = "boot.without_quorum"


def create_cluster(count):
    needs_covey(KEY)
    speed_up(4)
    cluster = Cluster(count, formed=False)
    allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster.import_image()
    return cluster


def launch(member, name, *arguments):
    member.covey("launch", "busybox", name, "--target", member.name, f"-c{KEY}=true", "-cboot.host_shutdown_timeout=5",
                 *arguments)


def ask(member, method):
    result = member.covey("rpc", f"covey.internal.v1.{method}", "{}", check=False)
    return json.loads(result.stdout) if result.returncode == 0 else {}


def wait_for_list(member, *names):
    """Waits until the member knows that exactly these instances may start."""
    def listed():
        return {one["name"] for one in ask(member, "BootAgent/GetList").get("entries", []) if not one.get("obstacle")}
    wait_until(lambda: listed() == set(names), SECONDS, f"{names} in the list of {member.name}", every=0.3)


def running(member):
    """The PIDs by name, from the host itself."""
    return {one["name"]: int(one["pid"]) for one in ask(member, "Agent/ListInstances").get("instances", [])
            if int(one["status_code"]) == 103}


def wait_for_running(member, *names):
    wait_until(lambda: set(running(member)) == set(names), SECONDS, f"{names} on {member.name}", every=0.5)
    return running(member)


def wait_for_log(member, text):
    wait_until(lambda: text in pathlib.Path(member.logfile).read_text(encoding="utf-8"), SECONDS, f"{text} in the log")


def power_off(*members):
    for member in members:
        leftovers.power_off(member)


def wait_for_takeover(member):
    member.wait_ready()
    wait_for_background(member, "boot-starts")


def wait_for_ping(place, address):
    wait_until(lambda: "answered" in place.run("sh", "-c", f"busybox ping -c1 -W1 {address} && echo answered; true"),
               SECONDS, f"an answer from {address}")


@test(300)
def without_quorum_a_router_starts():
    """It has its volume and its networks, and the first leader takes it over as it is."""
    speed_up(4)
    cluster = OverlayCluster(2)
    voter, host = cluster
    cluster.create_overlay()
    for member in cluster:
        voter.covey("network", "create", "lan", "--target", member.name)
    voter.covey("network", "create", "lan", "ipv4.address=10.91.0.1/24", "ipv6.address=none")
    voter.covey("storage", "volume", "create", "default", "zones", "--target", host.name)
    cluster.launch("router", host, config={KEY: "true"})
    dns = cluster.launch("dns", host, config={KEY: "true"})
    cluster.launch("plain", host)
    voter.covey("network", "attach", "lan", "router", "eth1", "eth1")
    voter.covey("storage", "volume", "attach", "default", "zones", "dns", "/zones")
    run_inside(voter, "dns", "echo kept > /zones/file")
    cluster.launch("stopped", host, config={KEY: "true", "boot.autostart.priority": "9"})
    wait_for_list(host, "router", "dns", "stopped")
    cluster.stop("stopped")

    power_off(voter, host)
    for link in json.loads(host.shell("ip", "-j", "-d", "link")):
        if link.get("linkinfo", {}).get("info_kind") in ("bridge", "vxlan"):
            host.shell("ip", "link", "del", link["ifname"])
    host.start(wait=False)
    pids = wait_for_running(host, "router", "dns")
    wait_for_log(host, "stopped is not started without quorum, because it was stopped")
    assert pathlib.Path(f"/proc/{pids['dns']}/root/zones/file").read_text(encoding="ascii") == "kept\n"
    router = Place(f"../../proc/{pids['router']}/ns/net", None)
    wait_for_ping(router, dns.ipv4)
    router.run("ip", "link", "set", "eth1", "up")
    router.run("ip", "addr", "add", f"{router.lease('eth1')}/24", "dev", "eth1")
    wait_for_ping(router, "10.91.0.1")

    host.stop().start(wait=False)
    voter.start()
    wait_for_takeover(host)
    assert pids.items() <= wait_for_running(host, "router", "dns", "plain").items()
    assert voter.covey("config", "get", "router", "volatile.eth1.host_name").stdout.strip() in host.interfaces()
    wait_for_ping(cluster.launch("far", voter), dns.ipv4)
    assert pid_of(voter, "dns") == pids["dns"]


@test(120)
def without_quorum_is_refused_with_a_second_copy():
    """No data moves, so a pool need only be recorded as shared."""
    first, second = create_cluster(2)

    def refuses(reason, *command):
        result = first.covey(*command, check=False)
        assert result.returncode != 0 and KEY in result.stderr and reason in result.stderr, result

    for member in (first, second):
        first.covey("storage", "create", "far", "dir", "--target", member.name)
    first.covey("storage", "create", "far", "dir")
    first.covey("storage", "volume", "create", "far", "data", "--target", first.name)
    first.covey("profile", "create", "extra")
    first.covey("init", "busybox", "c1", "--target", first.name, "-pdefault", "-pextra", f"-c{KEY}=true")
    first.rest.post("/1.0/instances/c1/snapshots", {"name": "keyed"})
    refuses("replicas", "init", "busybox", "c2", f"-c{KEY}=true", "-creplica.members=1")
    refuses("replicas", "config", "set", "c1", "replica.members=1")
    refuses("replicas", "profile", "set", "extra", "replica.members=1")
    refuses("replicas", "copy", "c1", "c2", "-creplica.members=1")

    first.admin("sql", "global", "UPDATE storage_pools SET driver = 'ceph' WHERE name = 'far'")
    refuses("shared pool", "storage", "volume", "attach", "far", "data", "c1", "/data")
    refuses("shared pool", "profile", "device", "add", "extra", "data", "disk", "pool=far", "source=data", "path=/data")
    refuses("shared pool", "move", "c1", "--storage", "far")
    refuses("shared pool", "init", "busybox", "c2", f"-c{KEY}=true", "--storage", "far")
    first.admin("sql", "global", "UPDATE storage_pools SET driver = 'dir' WHERE name = 'far'")

    first.covey("config", "set", "c1", f"{KEY}=", "replica.members=1")
    refuses("replicas", "profile", "set", "extra", f"{KEY}=true")
    refused(400, KEY, first.rest.patch, "/1.0/instances/c1", {"config": {KEY: "true"}})
    first.rest.put("/1.0/instances/c1", {"restore": "keyed"})
    assert KEY not in first.rest.get("/1.0/instances/c1")["expanded_config"]


def miss_changes(first, host):
    """Powers the host off with a list from before the stop of `stopped` and the replacement of `replaced`."""
    for name in ("stopped", "replaced", "kept"):
        launch(host, name, f"-cboot.autostart.priority={int(name != 'kept')}")
    wait_for_list(host, "stopped", "replaced", "kept")
    shutil.copy(f"{host.dir}/boot-list", f"{host.dir}.list")
    first.covey("stop", "stopped", "--force")
    first.covey("config", "set", "kept", "limits.processes=77")
    first.covey("config", "device", "add", "kept", "late", "unix-char", "source=/dev/null", "path=/dev/late")
    power_off(host)
    shutil.copy(f"{host.dir}.list", f"{host.dir}/boot-list")  # the last writes have not reached the disk
    os.unlink(f"{host.dir}/containers/stopped/final-stop")
    first.rest.patch("/1.0", {"config": SHORT_OFFLINE})
    wait_until(lambda: first.members()[host.name]["status"] == "Offline", SECONDS, "the offline member", every=0.5)
    first.covey("cluster", "give-up", host.name, "replaced", "--host-is-off", "--yes")
    launch(first, "replaced")


@test(400, cost="slow")
def without_quorum_a_peer_knows_better():
    cluster = create_cluster(4)
    first, second, third, host = cluster
    miss_changes(first, host)
    result = first.covey("protect", "replaced", "--yes", "--no-backups", check=False)
    assert result.returncode != 0 and KEY in result.stderr, result
    launch(first, "marker")
    wait_for_list(second, "replaced", "kept", "marker")
    power_off(first, second, third)
    second.start(wait=False)
    wait_for_list(second, "replaced", "kept", "marker")
    host.start(wait=False)
    wait_for_running(host, "kept")
    wait_for_log(host, f"stopped is not started without quorum, because member {second.name} knows that it was stopped")
    wait_for_log(host, f"member {second.name} knows that it was replaced")

    power_off(second, host)
    host.start(wait=False)
    wait_for_running(host, "kept")


@test(400, cost="slow")
def without_quorum_the_database_decides():
    """The leader sees the instances running before their member reports how they were started."""
    first, host = create_cluster(2)
    miss_changes(first, host)
    first.stop()
    allow_crashes(host).start(wait=False)
    pids = wait_for_running(host, "stopped", "replaced", "kept")
    with waiting_at(host, "boot:hand-over", first.start):
        wait_for_log(first, "awaiting the report of its start")
    wait_for_takeover(host)
    assert running(host) == {"kept": pids["kept"]}
    assert set(running(first)) == {"replaced"}
    wait_for_list(host, "replaced", "kept")
    wait_until(lambda: os.path.exists(f"/proc/{pids['kept']}/root/dev/late"), SECONDS, "the missed device")
    first.covey("start", "replaced-lost")


@test(400, cost="slow")
def without_quorum_not_during_a_move():
    first, host = create_cluster(2)
    launch(host, "moved", "-cboot.autostart.priority=1")
    launch(host, "kept", f"-c{KEY}=false")
    pool = concurrent.futures.ThreadPoolExecutor()

    def move(name, member):
        return lambda: pool.submit(first.covey, "move", name, "--stateless", "--target", member.name)

    with waiting_at(first, "move:begun", move("kept", first)) as moving:
        result = first.covey("config", "set", "kept", f"{KEY}=true", check=False)
        assert "while the instance is being moved" in result.stderr, result
    moving.result()
    first.covey("move", "kept", "--stateless", "--target", host.name)
    first.covey("config", "set", "kept", f"{KEY}=true")
    wait_for_list(host, "moved", "kept")
    with waiting_at(first, "move:begun", move("moved", first)):
        power_off(first, host)
    host.start(wait=False)
    wait_for_running(host, "kept")
    wait_for_log(host, "moved is not started without quorum, because it was being moved")


@test(400, cost="long")
def without_quorum_after_a_shutdown():
    """A profile of a restricted project has the key. One start lacks its disk at first, and the member is removed."""
    first, host = create_cluster(2)
    names = [f"c{i}" for i in range(20)]
    source = f"{host.test.dir}/source"
    os.mkdir(source)
    first.covey("project", "create", "tenant", "-crestricted=true", "-cfeatures.images=false")
    first.covey("profile", "set", "default", f"{KEY}=true", "boot.host_shutdown_action=force-stop", "--project=tenant")
    for name in names:
        first.covey("launch", "busybox", name, "--project=tenant", "--storage=default", "--target", host.name)
    first.covey("init", "busybox", "late", "--target", host.name, f"-c{KEY}=true", "-cboot.host_shutdown_timeout=1")
    first.covey("config", "device", "add", "late", "data", "disk", f"source={source}", "path=/mnt")
    first.covey("start", "late")
    wait_for_list(host, "late", *names)
    host.expected_down = True
    host.admin("shutdown")
    host.stop()
    first.rest.delete(f"/1.0/cluster/members/{host.name}?force=1")
    first.stop()
    os.rmdir(source)
    host.start(wait=False)
    wait_for_running(host, *names)
    wait_for_log(host, "late has failed to start without quorum")
    os.mkdir(source)
    pids = wait_for_running(host, "late", *names)
    first.start()
    wait_until(lambda: not any(os.path.exists(f"/proc/{pid}") for pid in pids.values()), SECONDS, "the stops")


@test(600, cost="long", needs="machine")
def without_quorum_a_machine_starts():
    """A second machine waits for the leader, and then for its bridge."""
    speed_up(4)
    cluster = HostCluster(2)
    first, host = cluster
    machines.prepare(cluster)
    for name in ("router", "late"):
        host.shell("ip", "link", "add", f"{name}0", "up", "type", "bridge")
        machines.init(first, name, "--target", host.name, config={KEY: str(name == "router").lower()})
        first.covey("config", "device", "add", name, "eth0", "nic", "nictype=bridged", f"parent={name}0")
        first.covey("start", name)
    wait_for_list(host, "router")
    power_off(first, host)
    host.shell("ip", "link", "del", "late0")
    host.start(wait=False)
    pids = wait_for_running(host, "router")
    first.start()
    wait_for_takeover(host)
    machines.wait_for_agent(first, "router")
    assert running(host) == pids
    wait_until(lambda: any("late0" in one["last_message"] and one["count"] > 1
                           for one in first.rest.get("/1.0/warnings?recursion=1")), SECONDS, "the host's check")
    host.shell("ip", "link", "add", "late0", "up", "type", "bridge")
    wait_for_running(host, "router", "late")


@test(400, cost="long")
def without_quorum_a_lost_volume_is_not_used():
    first, second, home = create_cluster(3)
    first.covey("config", "set", "cluster.offline_threshold=6")
    launch(home, "dns", "--volume", "zones:/data")
    wait_for_list(home, "dns")
    power_off(home)
    wait_until(lambda: first.members()[home.name]["status"] != "Online", SECONDS, "an offline member")
    first.covey("cluster", "give-up", home.name, "default/zones", "--host-is-off", "--yes")
    others = first, second
    power_off(*others)
    home.start(wait=False)
    wait_for_running(home, "dns")
    for member in others:
        member.start(wait=False)
    wait_for_takeover(home)
    wait_for_running(home)


main()
