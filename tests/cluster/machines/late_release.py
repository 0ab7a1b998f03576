"""QEMU frees a removed device in its RCU thread, which a busy host runs late. Until then, the back end is in use."""
import concurrent.futures
import contextlib
import ctypes
import os
import pathlib

import machines
from harness import Cluster, main, test, wait_until
from live_moves import qemu_pid

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
SECONDS = 60
STALL_SECONDS = 8  # a guest may take five to release a device


@contextlib.contextmanager
def stalled_rcu_thread(pid):
    """It is the first thread that QEMU starts."""
    thread = int(os.listdir(f"/proc/{pid}/task")[1])

    def trace(request):
        assert ctypes.CDLL(None, use_errno=True).ptrace(request, thread, None, None) == 0, ctypes.get_errno()
    trace(PTRACE_SEIZE)
    trace(PTRACE_INTERRUPT)
    os.waitpid(thread, 0)
    try:
        yield
    finally:
        trace(PTRACE_DETACH)


def replace_device(member, name, setting):
    """Returns whether the change had to wait for the thread."""
    with concurrent.futures.ThreadPoolExecutor() as pool, stalled_rcu_thread(qemu_pid(member, "v1")):
        change = pool.submit(member.covey, "config", "device", "set", "v1", name, setting)
        waiting = concurrent.futures.wait([change], STALL_SECONDS).not_done
    change.result()
    return bool(waiting)


def wait_in_guest(member, script, text):
    wait_until(lambda: text in machines.shell(member, "v1", script, check=False), SECONDS, f"{text} from {script}")


@test(600, cost="long", needs="machine")
def machine_devices_are_replaced_on_a_busy_host():
    member, = cluster = Cluster(1)
    machines.prepare(cluster)
    share, disk = pathlib.Path(f"{member.dir}.share"), pathlib.Path(f"{member.dir}.disk")
    share.mkdir()
    (share / "file").write_text("shared")
    disk.write_bytes(bytes(1 << 20))
    machines.init(member, "v1")
    add = ("config", "device", "add", "v1")
    member.covey(*add, "share", "disk", f"source={share}", "path=/first")
    member.covey(*add, "drive", "disk", f"source={disk}", "io.bus=virtio-blk")
    member.covey(*add, "card", "nic", "nictype=p2p")
    member.covey("start", "v1")
    machines.wait_for_agent(member, "v1")
    machines.shell(member, "v1", "modprobe virtio_blk")

    assert replace_device(member, "share", "path=/second")
    assert machines.shell(member, "v1", "cat /second/file") == "shared"
    assert replace_device(member, "drive", "readonly=true")
    wait_in_guest(member, "cat /sys/block/vd?/ro", "1")
    replace_device(member, "card", "hwaddr=00:16:3e:00:00:07")
    wait_in_guest(member, "cat /sys/class/net/*/address", "00:16:3e:00:00:07")


main()
