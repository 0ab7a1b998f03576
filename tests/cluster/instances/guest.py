"""The guest socket /dev/lxd/sock serves each container its own data, also across daemon and gateway restarts."""
import json
import os
import subprocess

from guests import GUEST, Guest, events, run, stop
from harness import Cluster, main, test, wait_until


@test(180, cost="long")
def data_of_its_own():
    """A container reads its own configuration, devices and metadata on every member, and no other container's."""
    cluster = Cluster(2)
    cluster.import_image()
    one = Guest(cluster[1], "one", {"user.foo": "bar %s", "cloud-init.user-data": "#cloud-config\n",
                                    "security.nesting": "true"})
    two = Guest(cluster[2], "two", {"user.other": "2", "security.privileged": "true"})

    assert json.loads(one.get("/")) == ["/1.0"]
    told = json.loads(one.get("/1.0"))
    assert told == {"state": "Started", "api_version": "1.0", "instance_type": "container", "location": "node1"}, told
    assert json.loads(two.get("/1.0"))["location"] == "node2"
    assert json.loads(one.get("/1.0/config")) == ["/1.0/config/cloud-init.user-data", "/1.0/config/user.foo"]
    assert json.loads(two.get("/1.0/config")) == ["/1.0/config/user.other"]
    assert one.get("/1.0/config/user.foo") == "bar %s"
    assert one.get("/1.0/config/cloud%2Dinit.user-data") == "#cloud-config\n"
    assert two.ask("/1.0/config/user.foo") == (404, "not found\n")
    assert one.ask("/1.0/config/security.nesting") == (403, "not authorized\n")
    assert one.ask("/1.0/nothing") == (404, "404 page not found\n") and one.ask("/1.0/config/")[0] == 404
    assert one.ask("/1.0/config", user=1000) == (401, "Access denied for non-root user\n")
    metadata = one.get("/1.0/meta-data")
    assert metadata.startswith("#cloud-config\ninstance-id: ") and "\nlocal-hostname: one\n" in metadata, metadata
    assert json.loads(one.get("/1.0/devices"))["root"] == {"type": "disk", "path": "/", "pool": "default"}

    # The administrators' socket does not serve the guest API, and the guest socket refuses host processes.
    path = os.path.join(cluster[1].dir, "devlxd", "sock")
    host = run(["python3", "-c", GUEST, path, "GET / HTTP/1.1\r\nConnection: close", "20"])
    assert b" 500 " in host.splitlines()[0] and host.endswith(b"pid not in container?\n"), host

    # A container can download public images if its configuration allows it.
    fingerprint = cluster[1].rest.get("/1.0/images")[0].rsplit("/", 1)[1]
    assert one.ask(f"/1.0/images/{fingerprint}/export") == (403, "not authorized\n")
    one.set(security_devlxd_images="true")
    assert one.ask(f"/1.0/images/{fingerprint}/export")[0] == 404
    cluster[1].rest.patch(f"/1.0/images/{fingerprint}", {"public": True})
    answer = run(one.command(f"HEAD /1.0/images/{fingerprint}/export HTTP/1.1\r\nConnection: close", 20))
    assert b" 200 " in answer.splitlines()[0], answer

    # The directory stays the same across gateway and daemon restarts.
    cluster[2].restart()
    assert two.get("/1.0/config/user.other") == "2"
    cluster[2].kill()
    cluster[2].start()
    wait_until(lambda: two.ask("/1.0/config/user.other") == (200, "2"), 20, "the answer of the next daemon")

    hears_changes(two)
    follows_profiles(cluster[1], two)
    opens_and_closes(cluster, two)


def hears_changes(guest):
    """Changes are sent to the affected container as they happen, as lines and by WebSocket."""
    lines, configs = guest.listen(), guest.listen("/1.0/events?type=config")
    guest.set(user_foo="bar", boot_autostart_priority="3")
    guest.set(user_foo="baz")
    guest.member.rest.patch("/1.0/instances/one", {"config": {"user.foo": "not yours"}})
    own = guest.member.rest.get(f"/1.0/instances/{guest.name}")
    del own["config"]["user.foo"]
    guest.member.rest.put(f"/1.0/instances/{guest.name}", own)
    wanted = [("config", {"key": "user.foo", "old_value": old, "value": new})
              for old, new in (("", "bar"), ("bar", "baz"), ("baz", ""))]
    for process in (lines, configs):
        told = events(process, 3)
        assert told == wanted, told
        stop(process)
    upgrade = ("GET /1.0/events HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
               "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + "A" * 22 + "==")
    process = subprocess.Popen(guest.command(upgrade, 60), stdout=subprocess.PIPE, start_new_session=True)
    answer = b""
    while b"keepalive" not in answer and (part := process.stdout.read1()):
        answer += part
    stop(process)
    assert b" 101 " in answer.splitlines()[0] and b"keepalive" in answer, answer


def follows_profiles(leader, guest):
    """Profile changes reach all containers that use the profile. New cloud-init data changes the instance ID."""
    lines, before = guest.listen(), guest.get("/1.0/meta-data")
    leader.rest.patch("/1.0/profiles/default", {"config": {"user.role": "web", "security.devlxd": "false"}})
    assert events(lines, 1) == [("config", {"key": "user.role", "old_value": "", "value": "web"})]
    assert not guest.has_socket()
    leader.rest.patch("/1.0/profiles/default", {"config": {"security.devlxd": "true"}})
    assert guest.get("/1.0/config/user.role") == "web" and guest.get("/1.0/meta-data") == before
    leader.rest.patch("/1.0/profiles/default", {"config": {"cloud-init.user-data": "#cloud-config\n"}})
    assert guest.get("/1.0/meta-data") != before
    stop(lines)


def opens_and_closes(cluster, guest):
    """security.devlxd opens and closes the socket of a running container, and that of the next start."""
    assert guest.has_socket()
    guest.set(security_devlxd="false")
    assert not guest.has_socket()
    guest.set(security_devlxd="true")
    assert guest.has_socket() and guest.get("/1.0/config/user.other") == "2"
    closed = Guest(cluster[1], "closed", {"security.devlxd": "false"})
    assert not closed.has_socket()
    closed.set(security_devlxd="")
    assert closed.has_socket() and json.loads(closed.get("/1.0"))["location"] == "node1"


if __name__ == "__main__":
    main()
