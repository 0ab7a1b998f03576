"""The screen of a virtual machine, in a SPICE client that covey, lxc and incus start."""
import os
import struct
import subprocess

import boot_media
import harness
import machines
from harness import Cluster, main, program, refused, test, wait_until
from rest import Execution

SECONDS = 90
GREEN = bytes([0, 168, 0])


class Screen(Execution):
    """Holds the screen, and has exchanged the first message of SPICE's main channel."""

    def __init__(self, client, instance, **fields):  # pylint: disable=super-init-not-called
        self.open(client, instance, "console", {"type": "vga", **fields}, ["control", "0"])
        self.streams["0"].send(b"REDQ" + struct.pack("<4I2B3I", 2, 2, 18, 0, 1, 0, 0, 0, 18))
        assert self.streams["0"].receive()[1].startswith(b"REDQ")


def install_viewer():
    """Returns the environment in which the viewer saves a picture and exits, and the picture's path."""
    directory = os.path.join(harness.CURRENT.dir, "viewer")
    picture = f"{directory}/screen.ppm"
    os.mkdir(directory)
    with open(os.open(f"{directory}/remote-viewer", os.O_WRONLY | os.O_CREAT, 0o755), "w", encoding="utf-8") as file:
        file.write(f'#!/bin/sh\nexec spicy-screenshot --uri="$1" -o {picture}\n')
    return {"PATH": f"{directory}:{os.environ['PATH']}", "TMPDIR": directory}, picture


def check_clients(member):
    environment, picture = install_viewer()
    environment |= {"LXD_CONF": environment["TMPDIR"], "INCUS_CONF": environment["TMPDIR"], "INCUS_DIR": member.dir}

    def shows_green(client):
        wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), SECONDS, "the last session's end")
        member.run([client, "console", "v1", "--type=vga"], stdin="", env=environment)
        with open(picture, "rb") as file:
            pixels = file.read()
        os.unlink(picture)
        return pixels.count(GREEN) > 600 * 400
    for client in (program("covey"), "lxc", "incus"):
        wait_until(lambda client=client: shows_green(client), SECONDS, f"the guest's picture with {client}")


def check_sessions(member):
    """One viewer at a time. The serial console is independent, and the session ends with the machine."""
    first = Screen(member.rest, "v1")
    environment = member.environment() | {"PATH": "/nonexistent", "TMPDIR": harness.CURRENT.dir}
    command = [program("covey"), "console", "v1", "--type=vga"]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=SECONDS, check=False)
    assert result.returncode and "already connected" in result.stderr, result.stderr
    with subprocess.Popen([*command, "--force"], env=environment, stdout=subprocess.PIPE, text=True) as second:
        assert "Connect a SPICE client" in second.stdout.readline()
        socket = second.stdout.readline().strip().removeprefix("spice+unix://")
        first.read_all("control")
        assert os.stat(socket).st_mode & 0o777 == 0o600
        member.covey("stop", "--force", "v1")
        assert second.wait(SECONDS) == 0
    assert not os.path.exists(socket)
    command = [program("covey"), "start", "v1", "--console=vga"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as third:
        assert "Connect a SPICE client" in third.stdout.readline()
        third.terminate()
        assert third.wait(SECONDS) == 0


@test(300, cost="costly")
def machine_screen():
    cluster = Cluster(2)
    member = cluster[1]
    machines.allow_emulation(*cluster)
    boot_media.init_empty(member, "v1", "--target", cluster[2].name)
    member.covey("config", "device", "add", "v1", "cd", "disk", f"source={boot_media.echo_cd('ready')}")
    refused(400, "not running", Screen, member.rest, "v1")
    member.covey("init", "c1", "--empty")
    refused(400, "only supported by virtual machines", Screen, member.rest, "c1")
    member.covey("start", "v1")
    machines.wait_for_console(member, "v1", "ready", seconds=SECONDS)
    check_clients(member)
    check_sessions(member)


main()
