#!/usr/bin/python3
"""For tests/vm/run: `covey admin migrate-from` takes over a virtual machine that is running under Debian's LXD.

    machine_from_lxd.py IMAGE

IMAGE is from deploy/make-vm-image. LXD raises QEMU's resource limits, which a test host's root may be forbidden to do.
"""
import os
import pathlib
import shutil
import socket
import subprocess
import sys

sys.path += [str(pathlib.Path(__file__).resolve().parents[1] / name) for name in ("lib", "compat")]
sys.dont_write_bytecode = True
import harness  # noqa: E402
import machines  # noqa: E402
from namespaces import NetworkCluster  # noqa: E402
from peer_machines import connect, peer_root, start_lxd  # noqa: E402

SECONDS = 1800
ROOT_OFFSET = 41 << 20  # of the image's second partition
EMULATING_QEMU = r"""#!/bin/bash
for word; do
  [[ $word != */qemu.conf ]] || sed -i 's/^accel = .*/accel = "tcg"/; /^\[device "qemu_vsock"\]/,/^$/d' "$word"
done
exec %s "${@/#host*/max,la57=off}"
"""
SCRIPT_RULES = "/** rwmix,"  # LXD's profile allows only QEMU itself
# The guest writes /root/last when it is shut down, which is after the first copy.
RC_LOCAL = """#!/bin/sh
grep -q /root/last /etc/acpi/PWRF/00000080 || sed -i '1a echo shut down >/root/last' /etc/acpi/PWRF/00000080
"""


def write_program(path, text):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
    return path


def emulate_for_lxd(directory):
    """LXD insists on KVM and vhost-vsock, which the user-mode kernel lacks."""
    pathlib.Path("/dev/kvm").touch()
    subprocess.run(["modprobe", "vsock_loopback"], check=True)
    qemu = "qemu-system-x86_64"
    write_program(directory / "emulation" / qemu, EMULATING_QEMU % shutil.which(qemu))
    return f"{directory}/emulation:{os.environ['PATH']}"


def start_original(peer, image, directory):
    peer.client("image", "import", image, "--alias", "machine", seconds=SECONDS)
    peer.client("init", "machine", "v1", "--vm", "-s", "default", "-c", "limits.memory=256MiB", "-c",
                "security.secureboot=false", "-c", f"raw.apparmor={SCRIPT_RULES}", "-d", "root,size=136MiB",
                seconds=SECONDS)
    subprocess.run(["debugfs", "-w", "-R", f"write {write_program(directory / 'rc.local', RC_LOCAL)} /etc/rc.local",
                    f"{peer_root(peer, 'v1')}/root.img?offset={ROOT_OFFSET}"], check=True)
    peer.client("snapshot", "v1", "s0", seconds=SECONDS)
    peer.client("start", "v1", seconds=SECONDS)
    with socket.socket(socket.AF_UNIX) as console:
        console.settimeout(SECONDS)
        console.connect(f"{peer.dir}/logs/v1/qemu.console")
        assert any(machines.BOOTED.encode() in line for line in console.makefile("rb")), "the original did not boot"


def check(image):
    directory = pathlib.Path(harness.CURRENT.dir)
    socket.sethostname("host")  # lxc connects only to servers whose certificates have a name
    subprocess.run(["modprobe", "-a", "bridge", "veth", "tun"], check=False)  # some are part of the kernel
    member = NetworkCluster(1)[1]
    machines.allow_emulation(member)
    os.environ["PATH"] = emulate_for_lxd(directory)
    peer = start_lxd(member)
    connect(peer, member)
    start_original(peer, image, directory)
    print(member.admin("migrate-from", "old", "--yes", "--timeout=600", seconds=SECONDS).stdout, flush=True)
    original, copy = (server.rest.get("/1.0/instances/v1") for server in (peer, member))
    assert original["status"] == "Stopped" and copy["created_at"][:19] == original["created_at"][:19]
    assert copy["config"]["volatile.uuid"] == original["config"]["volatile.uuid"]
    assert member.rest.get("/1.0/instances/v1/snapshots") == ["/1.0/instances/v1/snapshots/s0"]
    machines.wait_for_agent(member, "v1", SECONDS)
    assert machines.shell(member, "v1", "cat /root/last", seconds=SECONDS) == "shut down"


if __name__ == "__main__":
    harness.CURRENT = harness.Test("machine-from-lxd")
    try:
        check(sys.argv[1])
    except BaseException:
        for one in harness.CURRENT.members:
            print(one.name, one.log_tail(), flush=True)
        raise
