"""Checks that an instance's own volume is part of its snapshots, copies and exports, in the pools of any driver."""
import os
from typing import Any

import harness

SECONDS = 900


class Check:
    """Each instance has the same word in a file of its root and in a file of its volume."""

    def __init__(self, cluster: harness.Cluster, root_pool: str, volume_pool: str, owner: str = "12:34") -> None:
        self.home, self.other = cluster[1], cluster.members[-1]
        self.root_pool, self.volume_pool, self.owner = root_pool, volume_pool, owner

    def covey(self, line: str, *arguments: str) -> Any:
        print("covey", line, *arguments, flush=True)
        return self.home.covey(*line.split(), *arguments, seconds=SECONDS, stdin="").stdout

    def write(self, name: str, word: str) -> None:
        self.covey(f"exec {name} -- sh -ec",
                   f"echo {word} | tee /root/word >/data/word; chown {self.owner} /data/word")

    def expect(self, name: str, word: str) -> None:
        if self.home.rest.get(f"/1.0/instances/{name}")["status"] != "Running":
            self.covey(f"start {name}")
        seen = self.covey(f"exec {name} -- sh -ec", "cat /root/word /data/word; stat -c %u:%g /data/word").split()
        assert seen == [word, word, self.owner], (name, seen, word)

    def volumes(self) -> list[str]:
        return sorted(self.home.rest.get(f"/1.0/storage-pools/{self.volume_pool}/volumes/custom"))

    def check_independent(self, name: str) -> None:
        """The new instance has the snapshot, and its writes and its restore leave the original alone."""
        self.write(name, "changed")
        self.expect("db", "new")
        self.covey(f"restore {name} s0")
        self.expect(name, "old")
        self.expect("db", "new")
        self.covey(f"delete --force --volumes {name}")

    def check_copies(self) -> None:
        self.covey(f"copy db twin --stateless --target {self.other.name}")
        self.expect("twin", "new")
        self.write("twin", "stale")
        self.covey("stop --force twin")
        self.covey("copy db twin --stateless --refresh")
        self.expect("twin", "new")
        self.check_independent("twin")

        self.covey(f"copy db/s0 early --target {self.home.name}")
        self.expect("early", "old")
        self.covey("delete --force --volumes early")

    def check_export(self) -> None:
        file = os.path.join(harness.CURRENT.dir, "db.tar")
        self.covey(f"export db {file} --compression none")
        self.covey(f"import {file} imported")
        os.unlink(file)
        self.expect("imported", "new")
        self.check_independent("imported")

    def run(self) -> None:
        before = self.volumes()
        self.covey(f"storage volume create {self.volume_pool} words")
        self.covey(f"init busybox db --storage {self.root_pool} --target {self.home.name}")
        self.covey(f"storage volume attach {self.volume_pool} words db data /data")
        self.covey("start db")
        self.write("db", "old")
        self.covey("snapshot db s0")
        self.write("db", "new")

        self.check_copies()
        self.check_export()
        self.covey("restore db s0")
        self.expect("db", "old")
        self.covey("delete db/s0")
        assert self.home.rest.get(f"/1.0/storage-pools/{self.volume_pool}/volumes/custom/words/snapshots") == []
        self.covey("delete --force --volumes db")
        assert self.volumes() == before, self.volumes()
