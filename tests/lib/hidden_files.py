"""Hides files of the host from one member of a HostCluster, which has a private mount namespace."""
import contextlib
import os
import subprocess


def in_mounts_of(member, *command):
    subprocess.run(["nsenter", "--target", str(member.process.pid), "--mount", *command], check=True)


@contextlib.contextmanager
def hidden(member, *paths, source=os.devnull, options="bind"):
    """These files are empty for the daemon."""
    with contextlib.ExitStack() as stack:
        for path in paths:
            in_mounts_of(member, "mount", "-o", options, source, path)
            stack.callback(in_mounts_of, member, "umount", "--lazy", path)
        yield


def without_kvm(member):
    """The daemon cannot open /dev/kvm, whether or not this host has it."""
    return hidden(member, *filter(os.path.exists, ["/dev/kvm"]), source=member.stderr, options="bind,ro")
