"""What the cluster must contain. This is plain data, which a step may copy. Dictionaries of files never change."""
import dataclasses
import time

CEPH, CEPHFS = "ceph", "cephfs"  # the shared pools


@dataclasses.dataclass
class Snapshot:
    files: dict
    attached: tuple | None = None  # the pool and name of the volume that the instance had
    companion: str = ""  # the name of that volume's snapshot, if both were taken together
    created: float = dataclasses.field(default_factory=time.time)


@dataclasses.dataclass(eq=False)
class Disk:
    """What the root of an instance and a custom volume have in common."""
    name: str
    member: str
    pool: str
    files: dict = dataclasses.field(default_factory=dict)
    snapshots: dict = dataclasses.field(default_factory=dict)
    backups: dict = dataclasses.field(default_factory=dict)  # on the server; by name, each a result of copy()
    history: list = dataclasses.field(default_factory=list)  # former files, and when they were replaced

    @property
    def shared(self):
        return self.pool in (CEPH, CEPHFS)

    def store(self, files):
        self.history.append((self.files, time.time()))
        self.files = files

    def states_since(self, moment):
        """The contents that a copy may have if it was taken at this time or later."""
        return [self.files, *(files for files, replaced in self.history if replaced >= moment)]

    def copy(self, **changes):
        snapshots = {name: Snapshot(one.files, one.attached) for name, one in self.snapshots.items()}
        return dataclasses.replace(self, **({"snapshots": snapshots, "backups": {}, "history": []} | changes))


@dataclasses.dataclass(eq=False)
class Volume(Disk):
    block: bool = False

    @property
    def key(self):
        return self.pool, self.name

    @property
    def location(self):
        """A shared volume belongs to no member, so its `member` has no meaning."""
        return "" if self.shared else self.member

    def is_on(self, member):
        return self.location in ("", member)

    def url(self, path=""):
        return f"/1.0/storage-pools/{self.pool}/volumes/custom/{self.name}{path}?target={self.location}"

    def __str__(self):
        return f"{self.pool} {self.name}"


@dataclasses.dataclass(eq=False)
class Instance(Disk):
    kind: str = ""
    project: str = "default"
    running: bool = False
    attached: tuple | None = None  # the key of its volume
    port: int = 0  # on the published address, once it has run
    generation: int = 0  # grows when a new instance replaces this one under its name

    @property
    def location(self):
        return self.member

    def copy(self, **changes):
        return super().copy(**({"running": False, "port": 0} | changes))

    def url(self, path=""):
        return f"/1.0/instances/{self.name}{path}?project={self.project}"

    def __str__(self):
        """As a command line names it."""
        return f"--project {self.project} {self.name}"


@dataclasses.dataclass(eq=False)
class BackupSet:
    target: str
    disks: dict  # by key, each a result of copy(): an instance, and then any volume that it attached

    @property
    def key(self):
        return next(iter(self.disks))

    @property
    def instance(self):
        return self.disks[self.key]

    @property
    def volume(self):
        return next((disk for disk in self.disks.values() if isinstance(disk, Volume)), None)


@dataclasses.dataclass
class Model:
    instances: list = dataclasses.field(default_factory=list)
    volumes: list = dataclasses.field(default_factory=list)
    sets: list = dataclasses.field(default_factory=list)  # in the targets, oldest first

    def volume(self, key):
        return next((one for one in self.volumes if one.key == key), None)

    def users(self, volume):
        return [one for one in self.instances if one.attached == volume.key]

    def on(self, member):
        return [one for one in self.instances if one.member == member]

    def disks(self, instance):
        return [instance, self.volume(instance.attached)] if instance.attached else [instance]

    def place(self, instance, member):
        for disk in self.disks(instance):
            disk.member = member

    def rename_volume(self, volume, pool, name):
        for instance in self.instances:
            for holder in (instance, *instance.snapshots.values()):
                if holder.attached == volume.key:
                    holder.attached = pool, name
        volume.pool, volume.name = pool, name

    def visible_files(self, instance):
        """A volume hides what the root disk has in /data."""
        if not instance.attached:
            return instance.files
        return ({path: file for path, file in instance.files.items() if not path.startswith("data/")}
                | self.volume(instance.attached).files)
