"""Starts the two servers of the differential tests, each in a network namespace of its own without a way out."""
import os
import subprocess
import types

import harness
from namespaces import NetworkCluster
from peer_daemons import PeerDaemon

ROOT_DISK = {"root": {"type": "disk", "path": "/", "pool": "default"}}


def start_lxd():
    """LXD runs in the test's own namespace, because it looks for interfaces in /sys, which shows that namespace."""
    name = f"{harness.CURRENT.id}-own"
    harness.CURRENT.record_path()
    harness.CURRENT.note("netns", name)
    subprocess.run(["ip", "netns", "attach", name, str(os.getpid())], check=True)
    return PeerDaemon("lxd", beside=types.SimpleNamespace(namespace=name, host="127.0.0.1")).start()


def start_covey():
    """A standalone server with the same pool and default profile as LXD's."""
    member = NetworkCluster(1, formed=False)[1]
    member.preseed({"storage_pools": [{"name": "default", "driver": "dir"}],
                    "profiles": [{"name": "default", "devices": ROOT_DISK}]})
    return member
