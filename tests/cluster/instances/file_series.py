"""File requests in quick succession share a helper process and a lease on the instance's location."""
import contextlib
import glob
import os
import signal

from harness import Cluster, certificate_body, client_certificate, main, refused, test, wait_until

SMALL_FILE_BYTES = 32 << 10  # the largest file that the gateway sends in one message


def create(member, name, **fields):
    member.rest.post(f"/1.0/instances?target={member.name}", {"name": name, "source": {"type": "none"}} | fields)


def push(member, instance, path, body=b"data", **headers):
    member.rest.post(f"/1.0/instances/{instance}/files?path={path}", body,
                     headers={f"X-LXD-{name}": value for name, value in headers.items()})


def pull(member, instance, path):
    reply = member.rest.request("GET", f"/1.0/instances/{instance}/files?path={path}")
    assert reply.code == 200, reply.body
    return reply.body


def names(member, instance):
    return sorted(member.rest.get(f"/1.0/instances/{instance}/files?path=/"))


def check_sizes(asked, holder):
    for member in (asked, holder):
        for size in (0, 1, SMALL_FILE_BYTES, SMALL_FILE_BYTES + 1):
            body = os.urandom(size)
            push(member, "c1", "/sized", body)
            assert pull(member, "c1", "/sized") == body, size
    holder.rest.delete("/1.0/instances/c1/files?path=/sized")


def references(group):
    """The paths that the living processes of a process group keep busy."""
    paths = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(OSError):  # it has exited
            if os.getpgid(pid) == group:
                paths += map(os.readlink, [f"/proc/{pid}/root", f"/proc/{pid}/cwd", *glob.glob(f"/proc/{pid}/fd/*")])
    return paths


def alive(group):
    """True until every process of the group has closed its descriptors, which a zombie has."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as file:
            state, _, its_group = file.read().rpartition(")")[2].split()[:3]
            if int(its_group) == group and state != "Z":
                return True
    return False


def check_idle_helper(holder):
    """An idle helper keeps no volume busy, is replaced if it dies, and exits."""
    push(holder, "c1", "/first")
    for group in holder.children("covey-instance"):
        assert not [path for path in references(group) if "storage-pools" in path], references(group)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(group, signal.SIGKILL)
        wait_until(lambda: not alive(group), 30, "the death of the helper")
    push(holder, "c1", "/second")
    wait_until(lambda: not holder.children("covey-instance"), 30, "the exit of the idle helper")


def check_new_map(holder):
    """A helper is not used again after the owners of the container's files have changed."""
    holder.rest.post(f"/1.0/instances?target={holder.name}",
                     {"name": "mapped", "source": {"type": "image", "alias": "busybox"}})
    owners = []
    for privileged in ("false", "true", "false"):
        holder.rest.patch("/1.0/instances/mapped", {"config": {"security.privileged": privileged}})
        holder.rest.put("/1.0/instances/mapped/state", {"action": "start"})
        push(holder, "mapped", f"/root/{len(owners)}", uid="7")
        owners.append(os.stat(f"{holder.dir}/containers/mapped/rootfs/root/{len(owners)}").st_uid)
        holder.rest.put("/1.0/instances/mapped/state", {"action": "stop", "force": True})
        holder.rest.delete(f"/1.0/instances/mapped/files?path=/root/{len(owners) - 1}")
    assert owners[0] == owners[2] > owners[1] == 7, owners


def check_new_locations(asked, holder):
    """A push that follows a rename, move or deletion never uses the location from before it."""
    create(holder, "a")
    create(holder, "b")
    push(asked, "a", "/before")
    holder.rest.post("/1.0/instances/a", {"name": "c"})
    refused(404, "Instance not found", push, asked, "a", "/lost")
    push(asked, "b", "/before")
    holder.rest.post(f"/1.0/instances/b?target={asked.name}", {"name": "b", "migration": True})
    push(asked, "b", "/moved")
    assert names(asked, "b") == ["before", "moved"]
    push(asked, "c", "/before")
    holder.rest.delete("/1.0/instances/c")
    create(asked, "c")
    push(asked, "c", "/new")
    assert names(asked, "c") == ["new"]


def check_other_tenant(asked, holder):
    """One client's lease gives another client no access."""
    base = client_certificate()
    asked.rest.post("/1.0/projects", {"name": "other"})
    asked.rest.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(base),
                                          "restricted": True, "projects": ["other"]})
    for member in (asked, holder):
        push(member, "c1", "/first")
        refused(403, "", member.tls(base).post, "/1.0/instances/c1/files?path=/foreign", b"data")
    assert "foreign" not in names(holder, "c1")


def path_of(event):
    return (event["metadata"].get("context") or {}).get("path", "")


def check_events(asked, holder):
    """Each kind of write emits one event, in the order of the requests. A refused write emits none."""
    events = asked.events("lifecycle")
    push(asked, "c1", "/event-file")
    push(asked, "c1", "/event-file", os.urandom(SMALL_FILE_BYTES + 1))
    push(asked, "c1", "/event-file", write="append")
    push(asked, "c1", "/event-directory", b"", type="directory")
    refused(400, "is a directory", push, asked, "c1", "/event-directory")
    push(asked, "c1", "/event-link", b"event-file", type="symlink")
    push(holder, "c1", "/event-last")
    events.wait_for(lambda event: path_of(event) == "/event-last", 30)
    seen = [path.removeprefix("/event-") for path in map(path_of, events.events) if path.startswith("/event-")]
    assert seen == ["file", "file", "file", "directory", "link", "last"], seen


@test(180)
def file_series():
    cluster = Cluster(2)
    cluster.import_image()
    asked, holder = cluster
    events = asked.events("lifecycle")
    create(holder, "c1")
    check_sizes(asked, holder)
    check_events(asked, holder)
    check_idle_helper(holder)
    check_other_tenant(asked, holder)
    check_new_locations(asked, holder)
    check_new_map(holder)
    for path in ("/second", "/moved"):  # written by a follower, and by the leader
        event = events.wait_for(lambda one: path_of(one) == path, 30)["metadata"]
        assert (event["action"], event["requestor"]["protocol"]) == ("instance-file-pushed", "unix"), event


main()
