"""Replicas with volumes, mostly on btrfs: one instant, updates as differences, and a failover that keeps the old
volumes."""
import concurrent.futures
import json
import os

import leftovers
from background import speed_up
from harness import Cluster, certificate_body, client_certificate, execute, main, refused, test, volumes_in, wait_until

MIB = 1 << 20
FAST = "/1.0/storage-pools/fast/volumes/custom"
PLAIN = "/1.0/storage-pools/default/volumes/custom"
LOGS_CONFIG = {"size": "10MiB", "backups.schedule": "@never"}
COUNTERS = ("/root/count", "/data/count", "/logs/count")


def run(member, command, name="db"):
    code, out, err = execute(member.rest, name, ["sh", "-c", command])
    assert code == 0, (code, out, err)
    return out.decode()


def listed(member, *arguments):
    return json.loads(member.covey("replica", "list", *arguments, "--format", "json").stdout)


def streams(member):
    """The sizes of all streams that the member has sent."""
    with open(member.logfile, encoding="utf-8") as log:
        return [int(line.split("bytes=")[1].split()[0]) for line in log if " stream.sent " in line]


def on_disk(member, folder, pool="fast"):
    """Without unfinished volumes, and those that are being removed."""
    return [name for name in volumes_in(f"{member.dir}/storage-pools/{pool}/{folder}") if name[0] != "."]


def disk_usage(member):
    return member.rest.get("/1.0/projects/default/state")["resources"]["disk"]["Usage"]


def start_cluster():
    speed_up()
    cluster = Cluster(3)
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, 60, "three voters")
    rest = cluster[1].rest
    rest.patch("/1.0", {"config": {"cluster.offline_threshold": "10", "cluster.healing_threshold": "10"}})
    for member in cluster:
        rest.post(f"/1.0/storage-pools?target={member.name}",
                  {"name": "fast", "driver": "btrfs", "config": {"size": "300MiB"}})
        rest.post(f"/1.0/storage-pools?target={member.name}", {"name": "brief", "driver": "dir"})
    rest.post("/1.0/storage-pools", {"name": "brief", "driver": "dir"})
    rest.post("/1.0/storage-pools", {"name": "fast", "driver": "btrfs"})
    cluster.import_image()
    return cluster


def create_database(member, home):
    """The volume `data` is on btrfs. The others are on dir, and a profile attaches `logs`."""
    rest = member.rest
    rest.post(f"{FAST}?target={home.name}", {"name": "data", "config": {"size": "60MiB"}})
    rest.post(f"{PLAIN}?target={home.name}", {"name": "logs", "config": LOGS_CONFIG})
    rest.post(f"/1.0/storage-pools/brief/volumes/custom?target={home.name}", {"name": "v"})
    rest.post("/1.0/profiles", {"name": "logs", "devices": {
        "logs": {"type": "disk", "pool": "default", "source": "logs", "path": "/logs"}}})
    rest.post(f"/1.0/instances?target={home.name}", {
        "name": "db", "source": {"type": "image", "alias": "busybox"}, "profiles": ["logs"],
        "config": {"replica.schedule": "0 0 1 1 *", "backups.schedule": "0 0 1 1 *"},
        "devices": {"root": {"type": "disk", "pool": "fast", "path": "/", "size": "60MiB"},
                    "data": {"type": "disk", "pool": "fast", "source": "data", "path": "/data"},
                    "v": {"type": "disk", "pool": "brief", "source": "v", "path": "/v"}}})
    rest.put("/1.0/instances/db/state", {"action": "start"})
    run(member, "for to in /root /data; do dd if=/dev/urandom of=$to/bulk bs=1M count=4; done")
    rest.post(f"{FAST}/data/snapshots", {"name": "early"})


def needs_follow_and_a_free_name(member, other):
    def fails(text):
        result = member.covey("replica", "update", "db", check=False)
        assert result.returncode != 0 and text in result.stderr, result

    def warned(text):
        wait_until(lambda: any(text in one["last_message"] for one in member.rest.get("/1.0/warnings?recursion=1")), 30,
                   f"a warning with {text}")

    fails("replica.members is not set")
    assert listed(member) == []
    member.rest.patch("/1.0/instances/db", {"config": {"replica.members": "2", "volumes.follow": "false"}})
    fails("Only 0 of 2 replicas")
    assert [(one["instance"], one["location"]) for one in listed(member)] == [("db", "")]
    member.rest.post(f"{FAST}?target={other.name}", {"name": "data", "config": {"size": "1MiB"}})
    member.rest.patch("/1.0/instances/db", {"config": {"volumes.follow": ""}})
    fails("Only 1 of 2 replicas")
    warned(f"{other.name}: has a storage volume with the name")
    member.rest.delete(f"{FAST}/data?target={other.name}")
    member.covey("replica", "update", "db")
    assert [one["volumes"] for one in listed(member, "db")] == [["brief/v", "default/logs", "fast/data"]] * 2
    assert "fast/data" in member.covey("replica", "list", "--all-projects").stdout


def sends_differences(member, home):
    """Two members receive a root, a volume and a snapshot. The source keeps only the newest bases."""
    before = len(streams(home))
    member.rest.post(f"{FAST}/data/snapshots", {"name": "late"})
    run(member, "echo changed | tee /root/note > /data/note")
    member.covey("replica", "update", "db")
    sizes = streams(home)[before:]
    assert len(sizes) >= 6 and max(sizes) < MIB // 4, sizes
    wait_until(lambda: len(on_disk(home, "snapshots")) == 2 + 4, 30, "two snapshots, and two sources with their bases")
    wait_until(lambda: not on_disk(home, "snapshots", "default"), 30, "no source on dir")


def one_fails_alone(member, others):
    """A member that cannot store its replica does not keep the other from being updated."""
    for broken, sound in (others, others[::-1]):
        folder = f"{broken.dir}/storage-pools/default/custom"
        broken.run(["chattr", "+i", folder])
        try:
            run(member, "date >>/root/changed")
            member.covey("replica", "update", "db", check=False)  # waits for an automatic retry that is under way
            before = {one["location"]: one["taken_at"] for one in listed(member)}
            result = member.covey("replica", "update", "db", check=False)
            after = {one["location"]: one["taken_at"] for one in listed(member)}
        finally:
            broken.run(["chattr", "-i", folder])
        assert result.returncode != 0 and 'Storage volume "logs"' in result.stderr, result
        assert after[broken.name] == before[broken.name] and after[sound.name] != before[sound.name], (before, after)


def pool_can_go(member):
    """The replicas of a deleted volume do not keep its pool in use."""
    member.covey("storage", "volume", "detach", "brief", "v", "db")
    member.rest.delete("/1.0/storage-pools/brief/volumes/custom/v")
    member.rest.delete("/1.0/storage-pools/brief")


def update_under_a_writer(member):
    writes = "; ".join(f"echo >> {path}" for path in COUNTERS)
    run(member, f"(while [ ! -e /root/stop ]; do {writes}; done) >/dev/null 2>&1 &")
    wait_until(lambda: run(member, f"test -s {COUNTERS[-1]} && echo yes; true"), 30, "the writer")
    member.covey("replica", "update", "db")
    run(member, "touch /root/stop; echo newer > /data/note")


def update_during_a_move(member, target):
    """The update waits for the move, and then sends from the new member."""
    run(member, """echo '::shutdown:/bin/sh -c "touch /stopping; until [ -e /go ]; do sleep 0.1; done"' >>/etc/inittab
                   kill -HUP 1""")
    root = f"/proc/{member.rest.get('/1.0/instances/db/state')['pid']}/root"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        move = pool.submit(member.covey, "move", "db", "--target", target.name, "--stateless")
        wait_until(lambda: os.path.exists(f"{root}/stopping"), 60, "the stop")
        update = member.rest.post("/1.0/instances/db/replicas", {}, wait=False)["id"]
        with open(f"{root}/go", "w", encoding="ascii"):
            pass
        member.rest.wait(f"/1.0/operations/{update}", 120)
        move.result()


def lost_copies_count_for_tenants(member):
    """The root and the volume `data` have 60 MiB each."""
    rest = member.rest
    rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "restricted": True, "projects": ["default"],
                                    "certificate": certificate_body(client_certificate("tenant"))})
    assert rest.get("/1.0/projects/default/state")["resources"]["disk-lost"]["Usage"] >= 120 * MIB
    tenant, = [one for one in rest.get("/1.0/certificates?recursion=1") if one["name"] == "tenant"]
    rest.delete(f"/1.0/certificates/{tenant['fingerprint']}")


def attached_volume_counts(member, home):
    """The volume data-lost counts toward the quota while another instance attaches it, also through a profile."""
    rest, url = member.rest, "/1.0/instances/reader"
    root = {"root": {"type": "disk", "pool": "fast", "path": "/", "size": "10MiB"}}
    lost = {"data": {"type": "disk", "pool": "fast", "source": "data-lost", "path": "/data"}}
    rest.post("/1.0/profiles", {"name": "reader"})
    reader = {"name": "reader", "source": {"type": "none"}, "profiles": ["reader"], "devices": root}
    rest.post(f"/1.0/instances?target={home.name}", reader)
    rest.post("/1.0/projects", {"name": "guest", "config": {"features.storage.volumes": "false"}})
    used = disk_usage(member)
    # As an earlier version stored it: a new limit is refused, because the pool of `logs` cannot enforce sizes.
    member.admin("sql", "global",
                 "INSERT INTO projects_config (project_id, key, value) VALUES (1, 'limits.disk', '1TB')")
    member.covey("project", "set", "default", f"limits.disk={used + 60 * MIB - 1}")
    for path in (url, "/1.0/profiles/reader"):
        refused(400, "limits.disk", rest.patch, path, {"devices": lost})
    guest = (f"/1.0/instances?project=guest&target={home.name}", reader | {"profiles": [], "devices": root | lost})
    refused(400, "limits.disk", rest.post, *guest)
    member.covey("project", "set", "default", f"limits.disk={used + 60 * MIB}")
    for path, devices in ((url, root), ("/1.0/profiles/reader", {})):
        rest.patch(path, {"devices": lost})
        assert disk_usage(member) == used + 60 * MIB
        rest.put(path, rest.get(path) | {"devices": devices})
        assert disk_usage(member) == used
    rest.post(*guest)
    assert disk_usage(member) == used + 60 * MIB
    for path in (url, f"{url}?project=guest"):
        rest.delete(path)
    lost_copies_count_for_tenants(member)
    member.covey("project", "unset", "default", "limits.disk")


def await_advice(member, text):
    """Ignores the shell's quotes, which the world `names` needs."""
    def advised():
        steps = [step["text"].replace("'", "") for one in member.rest.get("/1.0/incidents")["incidents"]
                 for step in one["steps"]]
        if not any(text in step for step in steps):
            raise ValueError(steps)
        return True
    wait_until(advised, 30, f"the advice {text}", every=0.5)


@test(300, cost="slow")
def replica_volumes():
    cluster = start_cluster()
    leader = cluster.leader()
    home, other = (one for one in cluster if one is not leader)
    rest = leader.rest
    create_database(leader, home)
    needs_follow_and_a_free_name(leader, other)
    one_fails_alone(leader, [leader, other])
    sends_differences(leader, home)
    pool_can_go(leader)
    update_under_a_writer(leader)
    rest.post(f"{FAST}/data/snapshots", {"name": "unsent"})
    digest = run(leader, "cat /root/bulk /data/bulk | sha256sum")
    used = disk_usage(leader)
    rest.patch("/1.0/profiles/logs", {"config": {"backups.rehearsal.schedule": "0 0 1 1 *"}})

    leftovers.kill_host_processes(home)
    found = wait_until(lambda: (now := rest.get("/1.0/instances/db"))["location"] != home.name
                       and now["status"] == "Running" and now, 90, "the failover")
    heir = next(one for one in cluster if one.name == found["location"])
    assert run(leader, "cat /root/bulk /data/bulk | sha256sum") == digest
    assert run(leader, "cat /data/note") == "changed\n"
    root, data, logs = (int(run(leader, f"wc -l < {path}")) for path in COUNTERS)
    assert root >= data >= logs >= root - 1 and logs > 0, (root, data, logs)
    assert rest.get(f"{FAST}/data")["location"] == heir.name
    snapshots = [one["name"] for one in rest.get(f"{FAST}/data/snapshots?recursion=1")]
    assert snapshots == ["data/early", "data/late"], snapshots
    assert disk_usage(leader) == used
    wait_until(lambda: any('volumes "data-lost", "logs-lost"' in one["last_message"]
                           for one in rest.get("/1.0/warnings?recursion=1")), 30, "the warning")
    await_advice(leader, "copies are deleted too: db-lost, default/logs-lost and fast/data-lost.")
    await_advice(leader, '"covey file pull db-lost/PATH ." or "covey storage volume file pull fast data-lost/PATH ."')
    await_advice(leader, '"covey delete db-lost", and then "covey storage volume delete fast data-lost" and '
                         '"covey storage volume delete default logs-lost". ')

    # The lost member keeps what it had.
    home.start()  # Its host has answered pings, so it was not evacuated.
    wait_until(lambda: rest.get("/1.0/instances/db-lost")["status"] == "Stopped", 60, "the former member's answer")
    keys = rest.get("/1.0/instances/db-lost")["expanded_config"]
    assert keys["backups.schedule"] == keys["backups.rehearsal.schedule"] == "@never", keys
    left = rest.get(f"{FAST}/data-lost")
    assert [left["location"], left["config"]] == [home.name, {"size": "60MiB"}], left
    assert rest.get(f"{PLAIN}/logs-lost")["config"] == LOGS_CONFIG  # or it would follow its instance's schedule
    assert left["used_by"] == ["/1.0/instances/db-lost"], left
    assert len(rest.get(f"{FAST}/data-lost/snapshots")) == 3
    attached_volume_counts(leader, home)
    rest.put("/1.0/instances/db-lost/state", {"action": "start"})
    assert run(leader, "cat /data/note", "db-lost") == "newer\n"
    assert disk_usage(leader) == 2 * used

    # Replicas continue after the failover and after moves, and nothing stays behind in the end.
    leader.covey("replica", "update", "db")
    assert heir.name not in [one["location"] for one in listed(leader)]
    update_during_a_move(leader, home)  # which has a replica
    assert {one["location"]: len(one["volumes"]) for one in listed(leader)} == {leader.name: 2, other.name: 2}
    leader.covey("move", "db", "--target", heir.name, "--stateless")
    leader.covey("replica", "update", "db")
    assert run(leader, "cat /root/bulk /data/bulk | sha256sum") == digest
    leader.covey("delete", "--force", "db-lost")
    for path in (f"{FAST}/data-lost", f"{PLAIN}/logs-lost"):
        rest.delete(path)
    assert on_disk(home, "custom")
    rest.delete(f"/1.0/cluster/members/{home.name}", timeout=90)
    wait_until(lambda: not os.listdir(f"{home.dir}/storage-pools"), 60, "no pools on the member that has left")
    leader.covey("delete", "--force", "db")
    rest.delete("/1.0/profiles/logs")
    for path in (f"{FAST}/data", f"{PLAIN}/logs"):
        rest.delete(path)
    wait_until(lambda: not [name for member in (leader, other) for pool in ("fast", "default")
                            for folder in ("containers", "custom", "snapshots")
                            for name in on_disk(member, folder, pool)], 60, "empty pools")


main()
