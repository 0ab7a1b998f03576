"""What the cluster must contain. This is plain data, which a step may copy. Dictionaries of files, and of
attached volumes, never change.

Names are reused all the time, so one object refers to another only by its `identity`.
"""
import dataclasses
import itertools
import time

CEPH, CEPHFS = "ceph", "cephfs"  # the shared pools
UNNAMED = "?"  # the name of a volume, or of a volume's snapshot, that covey chooses and the next check reads
UNREACHABLE = -1  # in a copy's snapshots, the identity of a volume that was not copied
DEVICES = {"data": "", "more": "more/"}  # the disks for volumes, each with the parent of its mount point "data"
new_identity = itertools.count(1).__next__


@dataclasses.dataclass
class Project:
    has_volumes: bool  # or else it uses those of "default"
    identity: int = dataclasses.field(default_factory=new_identity)


@dataclasses.dataclass
class Snapshot:
    files: dict
    attached: dict = dataclasses.field(default_factory=dict)  # as the instance had
    instant: int | None = None  # equal in the snapshots of an instance and its volumes that were taken together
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
    device: str = "data"  # the only one that ever attaches it

    @property
    def key(self):
        """Equal for namesakes on different members."""
        return self.project, self.pool, self.name

    @property
    def location(self):
        """A shared volume belongs to no member, so its `member` has no meaning."""
        return "" if self.shared else self.member

    @property
    def disk_options(self):
        path = {} if self.block else {"path": f"/{DEVICES[self.device]}data"}
        return {"pool": self.pool, "source": self.name} | path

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
    attached: dict = dataclasses.field(default_factory=dict)  # the identities of its volumes, by device
    port: int = 0  # on the published address, once it has run

    @property
    def key(self):
        return self.project, self.name

    @property
    def location(self):
        return self.member

    def copy(self, **changes):
        return super().copy(**({"running": False, "port": 0} | changes))

    def map_volumes(self, new, others=UNREACHABLE):
        """In a copy. `new` has the new identities by the former ones. With others=None, all other volumes stay."""
        for holder in (self, *self.snapshots.values()):
            holder.attached = {device: new.get(former, others or former) for device, former in holder.attached.items()}

    def keep_attached(self):
        """In a copy whose snapshots can refer only to the volumes that it attaches."""
        self.map_volumes({one: one for one in self.attached.values()})

    def url(self, path=""):
        return f"/1.0/instances/{self.name}{path}?project={self.project}"

    def __str__(self):
        """As a command line names it."""
        return f"--project {self.project} {self.name}"


def visible_files(instance, *volumes):
    """A volume at /data hides what the root disk has there."""
    hides = any(one.device == "data" for one in volumes)
    return ({path: file for path, file in instance.files.items() if not (hides and path.startswith("data/"))}
            | {DEVICES[one.device] + path: file for one in volumes for path, file in one.files.items()})


@dataclasses.dataclass(eq=False)
class BackupSet:
    target: str
    project: Project
    disks: dict  # by key, each a result of copy(): an instance, and then the volumes that were backed up with it
    has_inherited_disks: bool

    @property
    def key(self):
        return next(iter(self.disks))

    @property
    def instance(self):
        return self.disks[self.key]

    @property
    def volumes(self):
        return list(self.disks.values())[1:]

    def restored(self):
        """The disks after a restore in place."""
        disks = [disk.copy() for disk in self.disks.values()]
        disks[0].keep_attached()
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
        return [one for one in self.instances if volume.identity in one.attached.values()]

    def on(self, member):
        return [one for one in self.instances if one.member == member]

    def volumes_of(self, instance):
        return [self.volume(identity) for _, identity in sorted(instance.attached.items())]

    def disks(self, instance):
        return [instance, *self.volumes_of(instance)]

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
        """Whether another volume has a place to which one of the instance's volumes would follow it."""
        return any(self.is_taken(volume.copy(member=member, project=self.volume_project(project or instance.project)))
                   for volume in self.volumes_of(instance))

    def place(self, instance, member, project=None):
        assert not self.meets_namesake(instance, member, project), \
            f"{instance.name} is on {member}, where another volume has the name of its own"
        instance.member, instance.project = member, project or instance.project
        for volume in self.volumes_of(instance):
            volume.member, volume.project = member, self.volume_project(instance.project)

    def save(self, disk):
        """What a backup or a copy has: a volume, or an instance and then its volumes."""
        return [one.copy() for one in ([disk] if isinstance(disk, Volume) else self.disks(disk))]

    def add_volume_for(self, instance, original):
        own = original.twin(name=UNNAMED, member=instance.member, project=self.volume_project(instance.project))
        self.volumes.append(own)
        return own

    def add_twin(self, instance, *volumes, place, shared=None):
        """Adds a new instance with this data, and with copies of these volumes. `shared` has the identities of the
        existing volumes that it attaches instead of the others."""
        twin = instance.twin(**place)
        self.instances.append(twin)
        twin.map_volumes({one.identity: self.add_volume_for(twin, one).identity for one in volumes} | (shared or {}))
        return twin

    def volumes_after_restore(self, instance, snapshot, withdrawn):
        """The instance keeps its present disk if the snapshot's volume is gone, out of reach, or another instance's,
        and for the `withdrawn` devices, whose profiles no longer attach that volume."""
        def choose(device, former):
            if (device not in withdrawn and self.reaches(instance, former)
                    and (instance in self.users(former) or not self.users(former))):
                return former
            return self.volume(instance.attached.get(device))
        chosen = (choose(device, self.volume(identity)) for device, identity in sorted(snapshot.attached.items()))
        return [one for one in chosen if one]

    def remove(self, instance):
        """With its volumes."""
        self.volumes = [one for one in self.volumes if one.identity not in instance.attached.values()]
        self.instances.remove(instance)

    def visible_files(self, instance):
        return visible_files(*self.disks(instance))


def attachments(volumes):
    return {one.device: one.identity for one in volumes}
