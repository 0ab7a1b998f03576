"""A start is cut short after liblxc has started the container, and before the daemon has attached all devices."""
import os
import pathlib
import socket

from harness import main, needs_covey, test, wait_until
from host_cluster import HostCluster
from namespaces import inside

SECONDS = 60


def add_proxy(member, name):
    """Returns the path of the socket on which the proxy listens."""
    path = f"{member.dir}.{name}"
    member.covey("config", "device", "add", name, "web", "proxy", f"listen=unix:{path}", "connect=tcp:127.0.0.1:80")
    return path


def listens(path):
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(path) == 0


def check_crash(member, name, point, *devices):
    member.covey("init", "busybox", name)
    for device in devices:
        member.covey("config", "device", "add", name, *device)
    path = add_proxy(member, name)
    member.crash_at(point)
    member.lxc("start", name, check=False)
    pathlib.Path(path).unlink(missing_ok=True)  # Only a proxy that the next daemon starts can pass.
    member.revive()
    wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), SECONDS, "the resumed start")
    wait_until(lambda: listens(path), SECONDS, f"the proxy after a crash at {point}")
    member.covey("stop", name, "--force")
    assert not os.path.exists(path)


@test(300, cost="costly")
def start_survives_its_daemon():
    """The next daemon attaches the remaining devices, also if one of them fails."""
    needs_covey("crash points")
    cluster = HostCluster(1)
    member = cluster[1]
    cluster.import_image()
    check_crash(member, "before", "start:running")
    check_crash(member, "during", "start:attached")
    with inside(member):
        taken = socket.create_server(("127.0.0.1", 0))
    with taken:
        blocked = ("blocked", "proxy", f"listen=tcp:127.0.0.1:{taken.getsockname()[1]}", "connect=tcp:127.0.0.1:80")
        check_crash(member, "partly", "start:running", blocked)
    assert "Address already in use" in member.log_tail(1000)


main()
