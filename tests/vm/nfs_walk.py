"""The step `walk` of nfs.py: random operations on the volumes of nfs pools, compared with a model of their files.

tests/soak/walk cannot have such pools, because it needs btrfs, which the kernel with the NFS client lacks."""
import dataclasses
import hashlib
import pathlib
import sys

from nfs_servers import ADDRESS, NAME

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "soak"))
from random_session import NotApplicable, Session, require  # noqa: E402

SHARED, LOCAL = ("nas", "second"), "default"
GUESTS = {"one": "node1", "two": "node2", "isolated": "node1"}  # the last has another UID/GID map
TARGETS = {"archives": "archive", "incremental": "restic"}
VOLUMES_MAX = 4
LIST_FILES = "cd /data; for f in f*; do [ ! -e $f ] || echo $f $(stat -c %u $f) $(md5sum <$f); done"


@dataclasses.dataclass
class Volume:
    pool: str
    name: str
    files: dict = dataclasses.field(default_factory=dict)  # the owner and digest of each; never changed in place
    snapshots: dict = dataclasses.field(default_factory=dict)

    def __str__(self):
        return f"{self.pool} {self.name}"

    @property
    def path(self):
        return f"{self.pool}/{self.name}"


class Walk(Session):
    def __init__(self, seed, cluster, nas):
        super().__init__(seed)
        self.hosts, self.nas, self.volumes = cluster, nas, []
        cluster.named = {member.name: member for member in cluster}.get
        for pool, server in zip(SHARED, (NAME, ADDRESS)):
            self.covey(f"storage create {pool} nfs source={server}:/open")
        for name, kind in TARGETS.items():
            (nas.root.parent / name).mkdir()
            self.covey(f"backup target add {name} {nas.root.parent / name} format={kind}")
        for name, member in GUESTS.items():
            self.covey(f"launch busybox {name} --target {member} -c security.idmap.isolated={name == 'isolated'}")

    def in_guest(self, volume, script):
        guest = self.dice.choice([name for name, host in GUESTS.items() if volume.pool != LOCAL or host == "node1"])
        self.covey(f"storage volume attach {volume} {guest} data /data")
        printed = self.covey(f"exec {guest} -- sh -ec", script)
        self.covey(f"config device remove {guest} data")
        return printed

    def check(self, volume):
        rows = map(str.split, self.in_guest(volume, LIST_FILES).splitlines())
        found = {name: (int(owner), digest) for name, owner, digest, _ in rows}
        assert found == volume.files, f"{volume} has {found}, expected {volume.files}"
        urls = self.rest.get(f"/1.0/storage-pools/{volume.pool}/volumes/custom/{volume.name}/snapshots")
        assert sorted(url.split("?")[0].rpartition("/")[2] for url in urls) == sorted(volume.snapshots), urls

    def twin_of(self, volume, pools=(*SHARED, LOCAL)):
        return Volume(self.dice.choice(pools), self.new_name("v"), volume.files, dict(volume.snapshots))

    def transfer(self, verb, source, destination, snapshot=""):
        self.covey(f"storage volume {verb} {source.path}{snapshot and '/'}{snapshot} {destination.path}"
                   + " --target node1" * (source.pool == LOCAL)
                   + " --destination-target node1" * (destination.pool == LOCAL))

    def admit(self, volume):
        self.volumes.append(volume)
        self.check(volume)
        if len(self.volumes) > VOLUMES_MAX:
            self.delete(self.dice.choice(self.volumes[:-1]))

    def delete(self, volume):
        self.check(volume)
        self.covey(f"storage volume delete {volume}")
        self.volumes.remove(volume)

    # ---- the steps ----

    def write(self, volume):
        """Files keep their size, so only their contents show a change. On NFS, root cannot give a file away."""
        name, removed = (f"f{self.dice.randrange(5)}" for _ in range(2))
        text, owner = self.new_name("text"), 33 if volume.pool == LOCAL else 0
        is_foreign = name in volume.files and volume.files[name][0] != owner
        self.in_guest(volume, f"cd /data; rm -f {removed} {name * is_foreign}")
        self.covey(f"storage volume file push - {volume}/{name} --uid {owner} --gid {owner}", stdin=text)
        kept = {key: value for key, value in volume.files.items() if key != removed}
        volume.files = kept | {name: (owner, hashlib.md5(text.encode()).hexdigest())}

    def snapshot(self, volume):
        name = self.new_name("s")
        self.covey(f"storage volume snapshot {volume} {name}")
        volume.snapshots[name] = volume.files

    def restore(self, volume):
        name = self.dice.choice(sorted(require(volume.snapshots)))
        self.covey(f"storage volume restore {volume} {name}")
        volume.files = volume.snapshots[name]

    def delete_snapshot(self, volume):
        name = self.dice.choice(sorted(require(volume.snapshots)))
        self.covey(f"storage volume delete {volume}/{name}")
        del volume.snapshots[name]

    def copy(self, volume):
        twin, snapshot = self.twin_of(volume), self.dice.choice(["", *sorted(volume.snapshots)])
        if snapshot:
            twin.files, twin.snapshots = volume.snapshots[snapshot], {}
        self.transfer("copy", volume, twin, snapshot)
        self.admit(twin)

    def refresh(self, volume):
        twin = self.twin_of(volume)
        self.transfer("copy", volume, twin)
        self.snapshot(volume)
        self.write(volume)
        self.transfer("copy --refresh", volume, twin)
        twin.files, twin.snapshots = volume.files, dict(volume.snapshots)
        self.admit(twin)

    def move(self, volume):
        twin = self.twin_of(volume)
        self.transfer("move", volume, twin)
        volume.pool, volume.name = twin.pool, twin.name

    def export(self, volume):
        twin = self.twin_of(volume, SHARED)
        archive = self.nas.root.parent / f"{twin.name}.tar.gz"
        self.covey(f"storage volume export {volume} {archive}")
        self.covey(f"storage volume import {twin.pool} {archive} {twin.name}")
        self.admit(twin)

    def back_up(self, volume):
        """On NFS, restic cannot read the snapshots that have another UID/GID map."""
        target, saved = self.dice.choice(sorted(TARGETS)), volume.files
        create = f"backup create {target} {volume.path}" + " --no-snapshots" * (TARGETS[target] == "restic")
        self.covey(create)
        self.write(volume)
        if self.dice.random() < 0.5:
            self.covey(create)
            saved = volume.files
            self.write(volume)
        self.covey(f"backup restore {target} {volume.path} --in-place")
        volume.files = saved

    def restart_server(self, _):
        self.nas.stop()
        self.nas.start()
        for pool in SHARED:  # the server grants no opens during its grace period
            self.eventually("the pool", lambda: self.attempt(f"storage info {pool}").returncode)

    def kill_daemon(self, _):
        member = self.dice.choice(self.hosts.members)
        member.kill()
        member.start()
        self.hosts.wait_online()

    STEPS = (write, write, write, snapshot, snapshot, restore, delete_snapshot, copy, refresh, move, move, export,
             back_up, back_up, restart_server, kill_daemon)


def run(seed, steps, cluster, nas):
    walk = Walk(seed, cluster, nas)
    walk.covey("storage volume create nas first")
    walk.admit(Volume("nas", "first"))
    while len(walk.taken) < steps:
        step, volume = walk.dice.choice(Walk.STEPS), walk.dice.choice(walk.volumes)
        walk.note(f"seed {seed}, step {len(walk.taken) + 1}: {step.__name__}")
        try:
            step(walk, volume)
        except NotApplicable:
            continue
        walk.taken.append(step.__name__)
        if volume in walk.volumes:
            walk.check(volume)
    for volume in list(walk.volumes):
        for name, files in volume.snapshots.items():
            walk.covey(f"storage volume restore {volume} {name}")
            volume.files = files
            walk.check(volume)
        walk.delete(volume)
