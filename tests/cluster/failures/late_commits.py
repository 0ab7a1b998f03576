"""A write times out and is then committed under the same leader. The work that follows its commit is still done."""
import concurrent.futures
import os
import subprocess

from crashes import allow_crashes, waiting_at
from exact_copies import sql
from guests import Guest, events, stop
from harness import Cluster, main, needs_covey, test, wait_until
from planted import planted_tree
from rest import RestError

LATE_DEVICE = {"type": "unix-char", "source": "/dev/zero", "path": "/dev/late-one"}


def commit_late(member, text, method, path, body=None):
    """Holds the write that contains `text` until the request has failed."""
    hold = os.path.join(member.dir, "hold-write")
    with open(hold, "w", encoding="ascii") as file:
        file.write(text)
    try:
        member.rest.call(method, path, body, wait=False)
    except RestError as error:
        assert error.code >= 500, error
    else:
        raise AssertionError(f"{method} {path} was not held")
    finally:
        os.unlink(hold)


def tokens(member):
    running = member.rest.get("/1.0/operations?recursion=1").get("running", [])
    return [operation["id"] for operation in running if operation["class"] == "token"]


def check_task(member):
    commit_late(member, "late-one", "POST", "/1.0/instances", {"name": "late-one", "source": {"type": "none"}})
    wait_until(lambda: member.rest.delete("/1.0/instances/late-one"), 60, "the instance's creation to end")


def check_new_token(member):
    commit_late(member, "late-one", "POST", "/1.0/certificates", {"name": "late-one", "type": "client", "token": True})
    token, = wait_until(lambda: tokens(member), 60, "the token to be listed")
    member.rest.delete(f"/1.0/operations/{token}")


def check_revoked_token(member):
    token = member.rest.post("/1.0/cluster/members", {"server_name": "other"}, wait=False)["id"]
    commit_late(member, token, "DELETE", f"/1.0/operations/{token}")
    wait_until(lambda: token not in tokens(member), 60, "the token to end")


def check_volume(member):
    request = ("POST", "/1.0/storage-pools/default/volumes/custom", {"name": "late-one"})
    commit_late(member, "late-one", *request)
    wait_until(lambda: member.rest.call(*request) or True, 60, "the volume's name to be free")


def check_acl(member):
    member.rest.post("/1.0/network-acls", {"name": "a"})
    member.rest.post("/1.0/networks", {"name": "late0", "config": {
        "ipv4.address": "10.99.0.1/24", "ipv6.address": "none", "security.acls": "a"}})
    rule = {"action": "drop", "destination": "192.0.2.7"}
    commit_late(member, "192.0.2.7", "PUT", "/1.0/network-acls/a", {"egress": [rule]})
    wait_until(lambda: b"192.0.2.7" in subprocess.check_output(["nft", "list", "table", "inet", "covey_late0"]), 60,
               "the rule in the firewall")
    member.rest.delete("/1.0/networks/late0")


def check_guest(member, listener):
    """The guest receives the events, and has the device."""
    try:
        found = events(listener, 2)
    finally:
        stop(listener)
    assert found == [("config", {"key": "user.late", "old_value": "", "value": "yes"}),
                     ("device", {"action": "added", "name": "d", "config": LATE_DEVICE})], found
    wait_until(lambda: member.lxc("exec", "c1", "--", "test", "-c", LATE_DEVICE["path"], check=False).returncode == 0,
               60, "the device in the container")
    member.rest.put("/1.0/instances/c1/state", {"action": "stop", "force": True})


def check_device(member):
    listener = Guest(member, "c1").listen(seconds=120)
    commit_late(member, "late-one", "PATCH", "/1.0/instances/c1",
                {"config": {"user.late": "yes"}, "devices": {"d": LATE_DEVICE}})
    wait_until(lambda: member.rest.get("/1.0/instances/c1")["devices"], 60, "the commit")
    check_guest(member, listener)


def check_profile(member):
    def cloud_init_id():
        return member.rest.get("/1.0/instances/c1")["config"]["volatile.cloud-init.instance-id"]

    listener = Guest(member, "c1").listen(seconds=120)
    first_id = cloud_init_id()
    commit_late(member, "late-one", "PATCH", "/1.0/profiles/default",
                {"config": {"cloud-init.user-data": "#cloud-config", "user.late": "yes"},
                 "devices": {"d": LATE_DEVICE}})
    check_guest(member, listener)
    assert cloud_init_id() != first_id


def check_large_profile(member):
    """One copy of the value for each guest would not fit into the write."""
    value = "x" * 60_000
    for number in range(40):
        member.rest.post("/1.0/instances", {"name": f"own{number}", "source": {"type": "none"}})
    listener, other = (Guest(member, name, config).listen(seconds=120)
                       for name, config in (("c1", {}), ("own", {"user.big": "own"})))
    try:
        commit_late(member, "late-one", "PATCH", "/1.0/profiles/default",
                    {"config": {"user.big": value, "user.late": "late-one"}})
        assert {event["key"]: event["value"] for _, event in events(listener, 2)} == {
            "user.big": value, "user.late": "late-one"}
        assert events(other, 1)[0][1]["key"] == "user.late"
    finally:
        stop(listener)
        stop(other)
    member.covey("stop", "--force", "c1", "own")


def check_oversized_profile(member):
    """Each guest overrides another key, so they share no event, and together these exceed a write."""
    values = {f"user.k{number}": f"{number:2}" * 30_000 for number in range(14)}
    listeners = [Guest(member, f"c{number}", {f"user.k{number}": "own"}).listen(seconds=120) for number in range(3)]
    try:
        commit_late(member, "late-one", "PATCH", "/1.0/profiles/default",
                    {"config": values | {"user.late": "late-one"}})
        for number, listener in enumerate(listeners):
            wanted = {key: value for key, value in values.items() if key != f"user.k{number}"}
            assert {event["key"]: event["value"] for _, event in events(listener, 14)} == wanted | {
                "user.late": "late-one"}
    finally:
        for listener in listeners:
            stop(listener)
    member.covey("stop", "--force", "c0", "c1", "c2")


@test(240, cost="slow")
def late_commits():
    """Each check waits for the time limit of a write, so they run together, on separate servers."""
    needs_covey("holds a write in coveyd")
    os.environ["COVEY_PREFIX"] = planted_tree()
    checks = (check_task, check_new_token, check_revoked_token, check_volume, check_acl, check_device, check_profile,
              check_large_profile, check_oversized_profile)
    cluster = Cluster(len(checks), formed=False)
    servers = [member.bootstrap() for member in cluster]
    for server in servers[-4:]:
        cluster.import_image(member=server)
    with concurrent.futures.ThreadPoolExecutor(len(checks)) as pool:
        results = {check.__name__: pool.submit(check, server) for check, server in zip(checks, servers)}
    failures = {name: result.exception() for name, result in results.items() if result.exception()}
    assert not failures, failures


@test(180, cost="long")
def large_guest_events_arrive_once():
    """The events of one guest need several writes, and the leader dies between two of them."""
    needs_covey("holds a thread of coveyd")
    cluster = Cluster(0, formed=False)
    for _ in range(3):
        allow_crashes(cluster.add(start=False)).start()
    cluster.form()
    cluster.import_image()
    wait_until(lambda: cluster.role_counts()[0] == 3, 60, "three voters")
    leader, member = cluster.leader(), cluster.followers()[0]
    path, keys = "/1.0/profiles/default", [f"user.k{number:02}" for number in range(20)]
    leader.rest.patch(path, {"config": dict.fromkeys(keys, "a" * 60_000)})
    guest = Guest(member, "c1")
    listener, value = guest.listen(seconds=60), '"' * 60_000  # JSON doubles its size
    try:
        with concurrent.futures.ThreadPoolExecutor() as threads:
            received = threads.submit(events, listener, len(keys) + 1)
            change = {"config": dict.fromkeys(keys, value), "devices": {"d": LATE_DEVICE}}
            with waiting_at(leader, "guest-events:emitted", lambda: threads.submit(leader.rest.patch, path, change)):
                guest.set(user_first="yes")
                leader.kill()
            found = received.result() + events(listener, 1)
        wait_until(lambda: not sql(member, "SELECT id FROM guest_changes"), 60, "the end of the events")
        guest.set(user_last="yes")
        assert events(listener, 1)[0][1]["key"] == "user.last"
    finally:
        stop(listener)
    assert [event.get("key", "device") for _, event in found if event.get("key") != "user.first"] == keys + ["device"]
    assert all(event["value"] == value for _, event in found if event.get("key") in keys)


if __name__ == "__main__":
    main()
