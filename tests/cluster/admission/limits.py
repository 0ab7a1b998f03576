"""Changes to configuration and profiles update the limits of running containers on every member, or are refused."""
import os

from harness import Cluster, main, refused, test, wait_until

V2 = os.path.exists("/sys/fs/cgroup/cgroup.controllers")
MIB = 1 << 20


def in_force(pid, v1_file, v2_file):
    """The kernel's value for the cgroup of a process."""
    controller = v1_file.partition(".")[0]
    with open(f"/proc/{pid}/cgroup", encoding="utf-8") as file:
        groups = dict(line.strip().split(":", 2)[1:] for line in file)
    path = groups[""] if V2 else f"/{controller}{groups[controller]}"
    with open(f"/sys/fs/cgroup{path}/{v2_file if V2 else v1_file}", encoding="utf-8") as file:
        return file.read().strip()


def memory(pid):
    return in_force(pid, "memory.limit_in_bytes", "memory.max")


def cpus(pid):
    return in_force(pid, "cpuset.cpus", "cpuset.cpus")


def launch(cluster, name, target, profiles):
    cluster[1].rest.post(f"/1.0/instances?target={target}",
                         {"name": name, "profiles": profiles, "source": {"type": "image", "alias": "busybox"}})
    cluster[1].rest.put(f"/1.0/instances/{name}/state", {"action": "start", "timeout": 30})
    return wait_until(lambda: cluster[1].rest.get(f"/1.0/instances/{name}/state")["pid"], 20, f"{name} running")


@test(120)
def limits_follow():
    cluster = Cluster(3)
    cluster.import_image()
    member = cluster[1]
    member.lxc("profile", "create", "limited")
    member.lxc("profile", "set", "limited", "limits.memory=256MiB")
    one = launch(cluster, "one", "node1", ["default", "limited"])
    two = launch(cluster, "two", "node2", ["default", "limited"])
    assert memory(one) == memory(two) == str(256 * MIB)

    member.lxc("config", "set", "one", "limits.memory=512MiB")
    assert memory(one) == str(512 * MIB)
    member.lxc("profile", "set", "limited", "limits.memory=300MiB")
    assert (memory(one), memory(two)) == (str(512 * MIB), str(300 * MIB))
    every = cpus(two)
    member.rest.patch("/1.0/instances/two", {"config": {"limits.cpu": "0"}})
    assert cpus(two) == "0"
    member.lxc("profile", "assign", "two", "default")
    assert memory(two) != str(300 * MIB)
    member.lxc("profile", "assign", "two", "default,limited")
    member.lxc("config", "unset", "two", "limits.cpu")
    assert (memory(two), cpus(two)) == (str(300 * MIB), every)

    # An impossible limit is refused by name and changes nothing.
    for path in ("/1.0/profiles/limited", "/1.0/instances/two"):
        refused(400, "This host does not allow containers to use user 12345", member.rest.patch, path,
                {"config": {"raw.idmap": "both 12345 1000"}})
    refused(400, "Cannot apply limits.cpu: this host has no CPU 900", member.rest.patch, "/1.0/profiles/limited",
            {"config": {"limits.cpu": "0,900"}})
    if not V2:  # with cgroup v2 the kernel kills processes instead
        member.lxc("exec", "two", "--", "sh", "-c", "mount -t tmpfs none /tmp && head -c 4000000 /dev/zero >/tmp/used")
        refused((400, 500), 'Failed to change limits of running instance "two": The kernel refuses 1048576',
                member.rest.patch, "/1.0/profiles/limited", {"config": {"limits.memory": "1MiB"}})
    assert member.rest.get("/1.0/profiles/limited")["config"] == {"limits.memory": "300MiB"}
    assert (memory(one), memory(two)) == (str(512 * MIB), str(300 * MIB))

    # An offline member applies the change when it returns.
    cluster[2].stop()
    member.lxc("profile", "set", "limited", "limits.memory=200MiB")
    assert memory(two) == str(300 * MIB)
    cluster[2].start()
    wait_until(lambda: memory(two) == str(200 * MIB), 40, "the limit on the member that was away")
    for name in ("one", "two"):
        member.rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "timeout": 30, "force": True})


main()
