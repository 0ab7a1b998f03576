"""What the cluster must contain. This is plain data, which a step may copy. Dictionaries of files never change.

Names are reused all the time, so one object refers to another only by its `identity`.
"""
import dataclasses
import itertools
import time

CEPH, CEPHFS = "ceph", "cephfs"  # the shared pools
UNNAMED = "?"  # the name of a volume, or of a volume's snapshot, that covey chooses and the next check reads
UNREACHABLE = -1  # in a copy's snapshots, the identity of a volume that was not copied
new_identity = itertools.count(1).__next__


@dataclasses.dataclass
class Project:
    has_volumes: bool  # or else it uses those of "default"
    identity: int = dataclasses.field(default_factory=new_identity)


@dataclasses.dataclass
class Snapshot:
    files: dict
    attached: int | None = None  # the volume that the instance had
    instant: int | None = None  # equal in the snapshots of an instance and its volume that were taken together
    created: float = dataclasses.field(default_factory=time.time)


@dataclasses.dataclass(eq=False)
class Disk:
    """What the root of an instance and a custom volume have in common."""
    name: str
    member: str
    pool: str
    project: str = "default"
    files: dict = dataclasses.field(default_factory=dict)
    snapshots: dict = dataclasses.field(default_factory=dict)
    backups: dict = dataclasses.field(default_factory=dict)  # on the server; by name, each a result of Model.save()
    history: list = dataclasses.field(default_factory=list)  # former files, and when they were replaced
    identity: int = dataclasses.field(default_factory=new_identity)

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
        """The same object, as a backup records it, or as it would be after a change."""
        snapshots = {name: Snapshot(one.files, one.attached, one.instant) for name, one in self.snapshots.items()}
        return dataclasses.replace(self, **({"snapshots": snapshots, "backups": {}, "history": []} | changes))

    def twin(self, **changes):
        """A new object with the same data."""
        return self.copy(identity=new_identity(), **changes)


@dataclasses.dataclass(eq=False)
class Volume(Disk):
    block: bool = False

    @property
    def key(self):
        """Equal for namesakes on different members."""
        return self.project, self.pool, self.name

    @property
    def location(self):
        """A shared volume belongs to no member, so its `member` has no meaning."""
        return "" if self.shared else self.member

    def is_on(self, member):
        return self.location in ("", member)

    def companion(self, snapshot):
        """The name of the volume's snapshot that was taken with this snapshot of an instance, or None."""
        return next((name for name, one in self.snapshots.items() if one.instant and one.instant == snapshot.instant),
                    None)

    def url(self, path=""):
        return (f"/1.0/storage-pools/{self.pool}/volumes/custom/{self.name}{path}"
                f"?project={self.project}&target={self.location}")

    def __str__(self):
        """As a command line names it."""
        target = f" --target {self.member}" * (not self.shared)
        return f"--project {self.project}{target} {self.pool} {self.name}"


@dataclasses.dataclass(eq=False)
class Instance(Disk):
    kind: str = ""
    running: bool = False
    attached: int | None = None  # the identity of its volume
    port: int = 0  # on the published address, once it has run

    @property
    def key(self):
        return self.project, self.name

    @property
    def location(self):
        return self.member

    def copy(self, **changes):
        return super().copy(**({"running": False, "port": 0} | changes))

    def map_volume(self, former, new, others=UNREACHABLE):
        """In a copy. With others=None, the snapshots keep their other volumes."""
        for holder in (self, *self.snapshots.values()):
            if holder.attached:
                holder.attached = new if holder.attached == former else others or holder.attached

    def url(self, path=""):
        return f"/1.0/instances/{self.name}{path}?project={self.project}"

    def __str__(self):
        """As a command line names it."""
        return f"--project {self.project} {self.name}"


@dataclasses.dataclass(eq=False)
class BackupSet:
    target: str
    project: Project
    disks: dict  # by key, each a result of copy(): an instance, and then any volume that was backed up with it

    @property
    def key(self):
        return next(iter(self.disks))

    @property
    def instance(self):
        return self.disks[self.key]

    @property
    def volume(self):
        return next((disk for disk in self.disks.values() if isinstance(disk, Volume)), None)

    def restored(self):
        """The disks after a restore in place. Snapshots that come back can refer only to the volume of the set."""
        disks = [disk.copy() for disk in self.disks.values()]
        disks[0].map_volume(self.instance.attached, self.instance.attached)
        return disks


@dataclasses.dataclass
class Model:
    instances: list = dataclasses.field(default_factory=list)
    volumes: list = dataclasses.field(default_factory=list)
    sets: list = dataclasses.field(default_factory=list)  # in the targets, oldest first
    projects: dict = dataclasses.field(default_factory=lambda: {"default": Project(has_volumes=True)})

    def volume(self, identity):
        return next((one for one in self.volumes if one.identity == identity), None)

    def users(self, volume):
        return [one for one in self.instances if one.attached == volume.identity]

    def on(self, member):
        return [one for one in self.instances if one.member == member]

    def disks(self, instance):
        return [instance, self.volume(instance.attached)] if instance.attached else [instance]

    def volume_project(self, project):
        return project if self.projects[project].has_volumes else "default"

    def reaches(self, instance, volume):
        return volume and volume.is_on(instance.member) and volume.project == self.volume_project(instance.project)

    def namesakes(self, volume):
        """In the same project and pool, on any member."""
        return [one for one in self.volumes if one.key == volume.key and one.identity != volume.identity]

    def is_taken(self, volume):
        """Whether another volume has this one's name and place."""
        return any(one.is_on(volume.member) for one in self.namesakes(volume))

    def meets_namesake(self, instance, member, project=None):
        """Whether another volume has the place to which the instance's volume would follow it."""
        volume = self.volume(instance.attached)
        return bool(volume) and self.is_taken(
            volume.copy(member=member, project=self.volume_project(project or instance.project)))

    def place(self, instance, member, project=None):
        assert not self.meets_namesake(instance, member, project), \
            f"{instance.name} is on {member}, where another volume has the name of its own"
        instance.member, instance.project = member, project or instance.project
        for volume in self.disks(instance)[1:]:
            volume.member, volume.project = member, self.volume_project(instance.project)

    def save(self, disk):
        """What a backup or a copy has: a volume, or an instance and then its volume."""
        return [one.copy() for one in ([disk] if isinstance(disk, Volume) else self.disks(disk))]

    def add_volume_for(self, instance, original):
        own = original.twin(name=UNNAMED, member=instance.member, project=self.volume_project(instance.project))
        self.volumes.append(own)
        return own

    def add_twin(self, instance, volume=None, *, place):
        """Adds a new instance with this data, and with a volume of its own."""
        twin = instance.twin(**place)
        self.instances.append(twin)
        if volume:
            twin.map_volume(volume.identity, self.add_volume_for(twin, volume).identity)
        else:
            twin.map_volume(None, None)
        return twin

    def add_sharer(self, instance, volume, *, place):
        """Adds a new instance with this data, which attaches an existing volume."""
        twin = instance.twin(**place)
        twin.map_volume(instance.attached, volume.identity)
        self.instances.append(twin)
        return twin

    def volume_after_restore(self, instance, snapshot):
        """The instance keeps its present disk if the snapshot's volume is gone, out of reach, or another instance's."""
        former = self.volume(snapshot.attached)
        if not snapshot.attached or (self.reaches(instance, former)
                                     and (instance in self.users(former) or not self.users(former))):
            return former
        return self.volume(instance.attached)

    def remove(self, instance):
        """With its volume."""
        self.volumes = [one for one in self.volumes if one.identity != instance.attached]
        self.instances.remove(instance)

    def visible_files(self, instance):
        """A volume hides what the root disk has in /data."""
        if not instance.attached:
            return instance.files
        return ({path: file for path, file in instance.files.items() if not path.startswith("data/")}
                | self.volume(instance.attached).files)
