"""Drives guest_checker.c in a virtual machine: a guest that verifies its own memory, disk writes and TCP connection.

`member` is any member that can reach the machine. Call `install` first.
"""
import itertools
import json
import os
import re

import machines
from harness import wait_until

PROGRAM = "/usr/bin/checker"
ROOT_FILE = "/checked"  # 4 MiB on the root disk; a block device such as /dev/sdb is overwritten from its start
SECONDS = 120


def install(member, name):
    built = os.path.join(os.path.dirname(os.path.abspath(os.environ["COVEY_PREFIX"])), "tests", "covey_guest_checker")
    member.covey("file", "push", "--mode", "0755", built, name + PROGRAM)
    machines.shell(member, name, "sync")


def _detach(member, name, arguments, output="/dev/null"):
    machines.shell(member, name, f"setsid {PROGRAM} {arguments} </dev/null >{output} 2>&1 &\n"
                                 "until [ \"$(cat /proc/$!/comm)\" = checker ] || [ ! -e /proc/$! ]; do :; done")


def _report(member, name, path):
    result = member.covey("exec", name, "--", "cat", path, stdin="", check=False)
    return json.loads(result.stdout) if result.returncode == 0 else None


def start(member, name, disks=(ROOT_FILE,), mib=16):
    """Starts checking memory and disks. Each acknowledged write is also announced on the serial console."""
    for disk in disks:
        machines.shell(member, name, f"dd if=/dev/zero of={disk} bs=1M count=4 conv=fsync 2>/dev/null; sync")
    _detach(member, name, f"check {mib} {' '.join(disks)}", "/dev/ttyS0")
    return verify(member, name)


def dirty_fast(member, name, on=True):
    """Rewrites the memory as fast as the guest can."""
    machines.shell(member, name, f"{'touch' if on else 'rm -f'} /run/checker-fast")


def verify(member, name, writes=3, passes=0):
    """Waits for so many more writes and complete passes over the memory, and fails if the guest has seen an error.
    Also waits for the agent. Returns the report, whose "writes" is the number of the last acknowledged one."""
    first = wait_until(lambda: _report(member, name, "/run/checker.json"), SECONDS, f"the checker in {name}", every=0.2)

    def advanced():
        now = _report(member, name, "/run/checker.json")
        enough = now and now["writes"] >= first["writes"] + writes and now["passes"] >= first["passes"] + passes
        return now if enough else None
    report = wait_until(advanced, SECONDS, f"the progress of the checker in {name}", every=0.2)
    assert report["memory_errors"] == report["disk_errors"] == 0, report
    return report


def verify_all_memory(member, name):
    dirty_fast(member, name)
    report = verify(member, name, passes=2)
    dirty_fast(member, name, on=False)
    return report


def acknowledged(console_log):
    """The last write that this text of the serial console shows as acknowledged, or 0."""
    return max(map(int, re.findall(r"ack (\d+)\.", console_log)), default=0)


def verify_console_log(member, name):
    """The log lacks no announcement between the first and the last of this boot."""
    this_boot = machines.console_log(member, name).rpartition(machines.BOOTED)[2]
    numbers = [int(number) for number in re.findall(r"ack (\d+)\.", this_boot)]
    gaps = [pair for pair in itertools.pairwise(numbers) if pair[1] != pair[0] + 1]
    assert numbers and not gaps, gaps


def last_on_disk(member, name, disk=ROOT_FILE):
    """After a crash and a new boot: all writes up to this one are on the disk."""
    return int(machines.shell(member, name, f"{PROGRAM} last {disk}"))


def serve(member, name, port=7000):
    """Starts a TCP echo server."""
    _detach(member, name, f"serve {port}")
    wait_until(lambda: f":{port} " in machines.shell(member, name, "netstat -ltn"), SECONDS, "the echo server")


def hold(member, name, address, port=7000):
    """Opens one connection to `serve`, and uses it ten times a second."""
    _detach(member, name, f"hold {address} {port}")
    return verify_connection(member, name)


def verify_connection(member, name):
    """Waits until the connection has carried more data. Returns the report, with the "longest_ms" of an exchange."""
    first = wait_until(lambda: _report(member, name, "/run/checker-hold.json"), SECONDS, f"the connection of {name}")

    def advanced():
        now = _report(member, name, "/run/checker-hold.json")
        return now if now and (now["broken"] or now["exchanges"] > first["exchanges"] + 1) else None
    report = wait_until(advanced, SECONDS, f"data on the connection of {name}", every=0.2)
    assert not report["broken"], report
    return report
