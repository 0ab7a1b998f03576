"""Block devices for pools."""
import os
import subprocess

import harness
from harness import wait_until


class Disk:
    """A loop device, linked in the directory `disks`. The kernel detaches it once it is closed here and unused."""

    def __init__(self, name, mebibytes=512, formatted=True):
        self.image = os.path.join(harness.CURRENT.dir, name)
        self.link = os.path.join(harness.CURRENT.dir, "disks", name)
        with open(self.image, "wb") as file:
            file.truncate(mebibytes << 20)
        if formatted:
            subprocess.run(["mkfs.ext4", "-q", self.image], check=True)
        os.makedirs(os.path.dirname(self.link), exist_ok=True)
        self.connect()

    def connect(self):
        self.path = subprocess.run(["losetup", "--find", "--show", self.image], check=True, capture_output=True,
                                   text=True).stdout.strip()
        self.file = open(self.path, "rb")
        subprocess.run(["losetup", "--detach", self.path], check=True)
        os.symlink(self.path, self.link)
        if self.content() == "btrfs":  # as udev does when a disk appears
            subprocess.run(["btrfs", "device", "scan", self.path], check=False, capture_output=True)

    def disconnect(self):
        # A mirror that is mounted without this disk would keep its device number from other tests' pools.
        subprocess.run(["btrfs", "device", "scan", "--forget", self.path], check=False, capture_output=True)
        self.file.close()
        os.unlink(self.link)
        wait_until(lambda: not subprocess.check_output(["losetup", "--associated", self.image]), 60,
                   f"{self.path} is unused")

    def content(self, field="TYPE"):
        return subprocess.run(["blkid", "-p", "-o", "value", "-s", field, self.path], check=False, capture_output=True,
                              text=True).stdout.strip()
