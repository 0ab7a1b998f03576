"""Two backup targets, a directory and a bucket, with the faults that each can have."""
import contextlib
import pathlib
import shutil
import subprocess

import harness
from overlay_cluster import OUTSIDE
from s3_relay import S3Relay
from s3_server import ENCRYPTION_KEY, S3Server

MANUAL_MAINTENANCE = {"verify_schedule": "@never", "prune_schedule": "@never"}


class Directory:
    """A file system of its own. Create it before the hosts, whose mount namespaces then share it."""
    name = "nas"
    faults = ("full", "read-only", "unmounted")
    expires_superseded = False
    SIZE = "2g"

    def __init__(self, kind):
        self.format, self.mount_point = kind, pathlib.Path(harness.CURRENT.dir, "nas")
        self.files = self.mount_point / "backups"
        subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", f"size={self.SIZE}", "nas", self.mount_point],
                       check=True)
        self.files.mkdir()
        (self.files / "covey-backup-target").touch()

    def config(self):
        keys = {"directory": str(self.files), "format": self.format, "encryption_key": ENCRYPTION_KEY}
        return {f"backups.target.{self.name}.{key}": value for key, value in (keys | MANUAL_MAINTENANCE).items()}

    def remove_tree(self, path):
        shutil.rmtree(path)

    def remount(self, options):
        """This changes the file system itself, and so all its mounts."""
        subprocess.run(["mount", "-o", f"remount,{options}", self.mount_point], check=True)

    @contextlib.contextmanager
    def broken(self, fault):
        hidden = self.mount_point / "hidden"
        if fault == "unmounted":
            self.files.rename(hidden)
            self.files.mkdir()
        elif fault == "full":
            used = subprocess.check_output(["df", "--output=used", "-k", self.mount_point], text=True).split()[1]
            self.remount(f"size={max(int(used), 4)}k")
        else:
            self.remount("ro")
        yield
        self.remount(f"rw,size={self.SIZE}")
        if fault == "unmounted":
            self.files.rmdir()  # fails if covey has written below the empty mount point
            hidden.rename(self.files)

    def close(self):
        subprocess.run(["umount", "--lazy", self.mount_point], check=True)


class Bucket:
    name = "cloud"
    faults = ("read-only", "unreadable", "archived")
    expires_superseded = False

    def __init__(self, kind, hosts):
        self.format = kind
        self.s3 = S3Server(OUTSIDE, launcher=("nsenter", f"--net=/run/netns/{hosts.switch}"), tls=False)
        self.relay, self.files = S3Relay(self.s3, hosts.outside), pathlib.Path(self.s3.bucket)

    def config(self):
        return self.s3.config(self.name, url=self.relay.url, format=self.format, **MANUAL_MAINTENANCE)

    def remove_tree(self, path):
        """A running server would list the objects from its cache for minutes."""
        self.s3.stop()
        shutil.rmtree(path)
        self.s3.start()

    def is_bulk_data(self, key):
        return "/data/" in key or "/index/" in key if self.format == "restic" else "/instance/" in key

    @contextlib.contextmanager
    def broken(self, fault):
        """An archive storage class lists its objects, but does not return them."""
        self.relay.refuses = {
            "read-only": lambda method, key: method not in ("GET", "HEAD"),
            "unreadable": lambda method, key: method == "GET" and key != "",
            "archived": lambda method, key: method == "GET" and self.is_bulk_data(key)}[fault]
        yield
        self.relay.allow_all()


def objects(target):
    """The files that a restore may need."""
    def is_needed(parts):
        if parts[0] == "restic":
            return len(parts) > 4 and parts[3] in ("data", "index", "snapshots")
        return len(parts) > 2 and parts[1] in ("instance", "volume", "configuration")
    return sorted(path for path in target.files.rglob("*")
                  if path.is_file() and is_needed(path.relative_to(target.files).parts) and path.stat().st_size > 64)


def flip_bytes(path):
    """Damages the middle of a file. The same call repairs it."""
    with path.open("r+b") as file:
        middle = file.seek(path.stat().st_size // 2)
        found = file.read(4)
        file.seek(middle)
        file.write(bytes(one ^ 0xff for one in found))
