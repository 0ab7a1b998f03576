"""Where disks and device nodes appear in a container: inside each other, and behind symbolic links."""
import os

from host_cluster import pid_of, run_inside
from harness import Cluster, execute, main, refused, test, wait_until


def disk(member, name, path, links=()):
    """A directory whose file "mark" holds its name."""
    source = f"{member.test.dir}/{name}"
    os.makedirs(source)
    os.chmod(source, 0o777)
    with open(f"{source}/mark", "w", encoding="ascii") as file:
        file.write(f"{name}\n")
    for link, target in links:
        os.symlink(target, f"{source}/{link}")
    return {"type": "disk", "source": source, "path": path}


def add(member, **devices):
    member.rest.patch("/1.0/instances/c1", {"devices": devices})


def marks(member, *directories):
    return run_inside(member, "c1", "".join(f"cat {one}/mark 2>/dev/null || echo -;" for one in directories)).split()


def reboot(member):
    """Checks from inside, because liblxc mounts the disks that the container had at its start."""
    pid = pid_of(member, "c1")
    execute(member.rest, "c1", ["reboot"])  # init may kill the command before it exits
    wait_until(lambda: pid_of(member, "c1") not in (0, pid), 60, "the reboot")


def check_nested(member):
    """The names of the devices are in the opposite order of their paths."""
    paths = ("/srv/www", "/srv/www/cache", "/srv/www/cache/deep")

    def expect(*names):
        assert marks(member, *paths) == list(names), marks(member, *paths)
        run_inside(member, "c1", "[ -c /srv/www/cache/null ]")
    add(member, c=disk(member, "outer", paths[0]), b=disk(member, "inner", paths[1]),
        a=disk(member, "deep", paths[2] + "/"), N={"type": "unix-char", "source": "/dev/null",
                                                   "path": "/srv/www/cache/null"})
    member.lxc("start", "c1")
    expect("outer", "inner", "deep")
    member.lxc("config", "device", "remove", "c1", "c")
    expect("-", "inner", "deep")
    add(member, c=disk(member, "second", paths[0]))
    expect("second", "inner", "deep")
    add(member, c=disk(member, "third", paths[0]))
    expect("third", "inner", "deep")
    # A read-only disk cannot get the inner mount point: the change fails as a whole.
    refused(403, "Read-only file system", add, member, c=disk(member, "full", paths[0]) | {"readonly": "true"})
    expect("third", "inner", "deep")

    reboot(member)
    wait_until(lambda: marks(member, *paths) == ["third", "inner", "deep"], 60, "the disks after the reboot")

    add(member, memory={"type": "disk", "source": "tmpfs:", "path": "/srv/www/tmp"})
    refused(400, "would lose its files", add, member, c=disk(member, "fourth", paths[0]))
    member.lxc("config", "device", "remove", "c1", "a", "b", "c", "N", "memory")
    assert "/srv/" not in run_inside(member, "c1", "cat /proc/mounts")


def check_links(member):
    outside = f"{member.test.dir}/outside"
    os.mkdir(outside)
    run_inside(member, "c1", "mkdir -p /usr/share /real /opt && echo own >/usr/share/UTC && "
               "ln -s /usr/share/UTC /etc/localtime && ln -s ../../../real /opt/up && ln -s up /opt/chain && "
               f"ln -s /real/one /short && ln -s {outside} /escape && ln -s loop /loop && ln -s / /top")
    zone = disk(member, "zone", "/etc/localtime")
    add(member, zone=zone | {"source": zone["source"] + "/mark"},
        one=disk(member, "one", "/opt/chain/one", links=[("next", "/elsewhere")]),
        inner=disk(member, "nested", "/short/in"), through=disk(member, "through", "/real/one/next/x"),
        escape=disk(member, "escape", "/escape/x"),
        node={"type": "unix-char", "source": "/dev/null", "path": "/opt/up/null"})
    for again in (False, True):
        if again:
            member.lxc("restart", "-f", "c1")
        found = marks(member, "/real/one", "/real/one/in", "/elsewhere/x", f"{outside}/x")
        assert found == ["one", "nested", "through", "escape"], found
        run_inside(member, "c1", "[ -c /real/null ] && grep zone /etc/localtime")
        assert not os.listdir(outside), "a link led out of the container"
    for path, error in (("/loop/x", "too many levels of symbolic links"), ("/top", "leads to the root directory")):
        refused(400, error, add, member, bad=zone | {"path": path})
    # A mount is found again, even if the link has changed.
    run_inside(member, "c1", "rm /etc/localtime && ln -s /etc/passwd /etc/localtime")
    member.lxc("config", "device", "remove", "c1", "inner", "through", "escape", "node")
    run_inside(member, "c1", "grep zone /usr/share/UTC && ! grep zone /etc/passwd")
    member.lxc("config", "device", "remove", "c1", "zone", "one")
    run_inside(member, "c1", "grep own /usr/share/UTC && ! grep -e /real -e /elsewhere /proc/mounts")
    reboot(member)
    wait_until(lambda: not run_inside(member, "c1", "grep -e /real -e UTC /proc/mounts; true"), 60, "no disk")


@test(240)
def disk_paths():
    cluster = Cluster(1)
    member = cluster[1]
    cluster.import_image()
    member.lxc("init", "busybox", "c1")
    check_nested(member)
    check_links(member)


if __name__ == "__main__":
    main()
