"""Runs one container with many keys and devices on a server, and records what can be seen of them."""
import os
import re

from harness import busybox_image, execute

CONFIG = {
    "environment.NOTE": "two words",
    "limits.cpu": "0-0",
    "limits.cpu.allowance": "25/100",
    "limits.kernel.nofile": "1024:4096",
    "limits.memory": "268435456 bytes",
    "limits.processes": "500",
    "linux.sysctl.net.ipv4.ip_local_port_range": "2000 3000",
    "raw.lxc": "lxc.net.1.ipv4.address=10.67.0.77/24\nlxc.net.1.ipv4.gateway=10.67.0.1\n",
    "security.syscalls.deny": "sethostname errno 95",
    "snapshots.pattern": "{{ creation_date|date:'2006' }}-%d",
}
# What is compared: the output of each command in the container.
COMMANDS = {
    "environment": "echo $NOTE",
    "CPU set": "grep Cpus_allowed_list /proc/1/status",
    "open files": "grep 'open files' /proc/1/limits",
    "sysctl": "cat /proc/sys/net/ipv4/ip_local_port_range",
    "denied system call": "hostname other 2>&1 || hostname",
    "NICs": "cd /sys/class/net && grep . */mtu && cat eth0/address",
    "addresses": "ip -4 -o address show | awk '{print $2, $4}' | sort",
    "default route": "ip -4 route show | grep default",
    "device node": "stat -c '%F %t:%T %u:%g %a' /dev/extra",
    "nested disks": "cat /srv/www/name /srv/www/cache/name",
    "read-only disk": "cat /mnt/ro/name; touch /mnt/ro/new 2>&1 || true",
    "disk whose source is a link": "cat /mnt/linked/name",
    "file over a link": "cat /etc/linked-file",
}
# Files of the container's cgroups, for version 2 and version 1.
CGROUP_FILES = ("memory.max", "memory.limit_in_bytes", "pids.max", "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us")
# A disk has series only after the container has used it, which depends on the page cache.
OPTIONAL_SERIES = "lxd_disk_"
LXD_FILE_SYSTEMS = ("btrfs", "ext4", "nfs", "tmpfs", "xfs", "zfs")  # LXD shows a number for any other


def create_sources(directory):
    """Returns a directory with four directories, each with a file that holds its name."""
    for name in ("www", "cache", "ro", "data"):
        os.makedirs(f"{directory}/{name}/cache")
        with open(f"{directory}/{name}/name", "w", encoding="ascii") as file:
            file.write(name + "\n")
    os.symlink("data", f"{directory}/link")
    return directory


def devices(sources):
    def disk(source, path, **options):
        return {"type": "disk", "source": f"{sources}/{source}", "path": path, **options}
    return {
        "eth0": {"type": "nic", "network": "br0", "name": "eth0", "hwaddr": "00:16:3E:AB:CD:EF"},
        "eth1": {"type": "nic", "nictype": "p2p", "name": "eth1", "mtu": "1300"},
        "extra": {"type": "unix-char", "source": "/dev/zero", "path": "/dev/extra", "uid": "7", "mode": "00640"},
        "a-inner": disk("cache", "/srv/www/cache"),
        "z-outer": disk("www", "/srv/www"),
        "ro": disk("ro", "mnt/ro/", readonly="yes"),
        "linked": disk("link", "/mnt/linked"),
        "volume": {"type": "disk", "pool": "default", "source": "data", "path": "/mnt/volume"},
    }


def cgroup_values(pid):
    """The limits on the host, which may be set on the init process's cgroup or on one above it."""
    found = set()
    with open(f"/proc/{pid}/cgroup", encoding="utf-8") as file:
        groups = [line.strip().split(":", 2)[1:] for line in file]
    for controllers, path in groups:
        while "c1" in path:
            for name in CGROUP_FILES:
                if os.path.exists(f"/sys/fs/cgroup/{controllers}{path}/{name}"):
                    with open(f"/sys/fs/cgroup/{controllers}{path}/{name}", encoding="ascii") as file:
                        found.add((name, file.read().strip()))
            path = os.path.dirname(path)
    return sorted(one for one in found if re.fullmatch(r"\d{1,12}( \d+)?", one[1]))


def metric_series(text):
    """For each metric of instances, its type and its label sets."""
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    series = {}
    for name, labels in re.findall(r'^(\w+)\{(.*name="c1".*)\} \S+$', text, re.MULTILINE):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', labels))
        if "cpu" in labels:
            labels["cpu"] = "*"  # each server has its own choice of CPUs
        if name.startswith("lxd_filesystem_"):
            labels.pop("type", None)  # "Labels of metrics" in the manual lists these differences
            labels["mountpoint"] = "/" + labels["mountpoint"].strip("/")
            if labels["mountpoint"] == "/":
                del labels["device"]
            if labels["fstype"] not in LXD_FILE_SYSTEMS:
                del labels["fstype"]
        series.setdefault(name, set()).add(tuple(sorted(labels.items())))
    return {f"metric {name}": (types[name], sorted(labels)) for name, labels in series.items()
            if not name.startswith(OPTIONAL_SERIES)}


def observe(server):
    """Maps a description of each observation to its value."""
    rest = server.rest
    name = f"c1{os.getpid()}{os.path.basename(server.dir)}"  # both servers use the host's cgroup tree

    def shell(command):
        code, out, err = execute(rest, name, ["sh", "-c", command])
        assert code == 0, (server.dir, command, out, err)
        return out.decode().replace(name, "c1")

    sources = create_sources(server.dir + "-sources")
    with open(busybox_image(), "rb") as image:
        fingerprint = rest.post("/1.0/images", image.read())["metadata"]["fingerprint"]
    rest.post("/1.0/networks", {"name": "br0", "config": {
        "ipv4.address": "10.66.0.1/24", "ipv4.dhcp": "false", "ipv6.address": "none", "bridge.mtu": "1400"}})
    rest.post("/1.0/storage-pools/default/volumes/custom", {"name": "data"})
    rest.post("/1.0/instances", {"name": name, "source": {"type": "image", "fingerprint": fingerprint},
                                 "config": CONFIG, "devices": devices(sources)})
    path = f"/1.0/instances/{name}"
    rest.put(f"{path}/state", {"action": "start"})
    shell("mkdir /mnt/real && ln -s real /mnt/link && touch /etc/target && ln -s /etc/target /etc/linked-file")
    rest.patch(path, {"devices": {"below": {"type": "disk", "source": f"{sources}/data", "path": "/mnt/link/data"},
                                  "over": {"type": "disk", "source": f"{sources}/www/name",
                                           "path": "/etc/linked-file"}}})
    found = {what: shell(command) for what, command in COMMANDS.items()}
    found["disk below a link"] = shell("cat /mnt/real/data/name")
    instance = rest.get(path)
    del instance["devices"]["below"]  # LXD cannot start a container that has it
    rest.put(path, instance)
    rest.put(f"{path}/state", {"action": "restart", "force": True})
    found |= {f"{what}, after a restart": shell(command) for what, command in COMMANDS.items()}
    found["cgroup limits"] = cgroup_values(rest.get(f"{path}/state")["pid"])
    metrics = rest.request("GET", "/1.0/metrics").body.decode()
    series = metric_series(metrics.replace(f'"{name}"', '"c1"').replace(sources, "SOURCES"))
    assert found["cgroup limits"] and series
    rest.put(f"{path}/state", {"action": "stop", "force": True})
    rest.post(f"{path}/snapshots", {})
    found["snapshot name"] = re.sub(r".*/\d{4}", "YEAR", rest.get(f"{path}/snapshots")[0])
    rest.delete(path)
    rest.delete("/1.0/networks/br0")
    return found | series
