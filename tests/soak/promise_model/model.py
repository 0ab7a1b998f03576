"""What the test knows without asking covey: what each disk has contained and when, and which keys the user has set.

A disk's content is one line of text in the file /v, or EMPTY. All times are true times, whatever the hosts' clocks say.
"""
import dataclasses
import datetime
import math

EMPTY = ""
ROOT = "root"  # the name of the root disk's device; the device of a volume is named after the volume's uid


@dataclasses.dataclass
class Period:
    """The content may have been visible from the start of its write until the end of the next write."""
    content: str
    begin: float
    end: float = math.inf


@dataclasses.dataclass(eq=False)
class Disk:
    uid: str  # stays the same under all names; covey has it as user.model
    history: list = dataclasses.field(default_factory=list)
    name: str = ""  # this field and the next three follow what covey reports
    project: str = "default"
    pool: str = ""
    member: str = ""
    keys: dict = dataclasses.field(default_factory=dict)  # the protection keys that the user has set

    @property
    def content(self):
        return self.history[-1].content

    def record(self, content, begin, end):
        if self.history:
            self.history[-1].end = end
        self.history.append(Period(content, begin))

    def periods_of(self, content):
        return [one for one in self.history if one.content == content]


@dataclasses.dataclass(eq=False)
class Volume(Disk):
    @property
    def mount_point(self):
        return f"/{self.uid}"

    def url(self, rest=""):
        return f"/1.0/storage-pools/{self.pool}/volumes/custom/{self.name}{rest}?target={self.member}"


@dataclasses.dataclass(eq=False)
class Instance(Disk):
    running: bool = False
    volumes: list = dataclasses.field(default_factory=list)  # follows what covey reports
    snapshots: dict = dataclasses.field(default_factory=dict)  # the root's content, by the snapshot's name
    passed_rehearsal: str = ""  # the key of the last backup that has passed one
    rehearsal_fails: bool = False
    proven: tuple = ()  # identifies the last promise that a real restore has confirmed
    mount_point = ""

    def __str__(self):
        return f"{self.name} --project {self.project}"

    def url(self, rest=""):
        return f"/1.0/instances/{self.name}{rest}?project={self.project}"

    @property
    def disks(self):
        """By the names of their devices."""
        return {ROOT: self} | {one.uid: one for one in self.volumes}


@dataclasses.dataclass(eq=False)
class Backup:
    """An object in a target, as it was when the test first saw it."""
    key: str
    target: str
    disk: Disk | None  # None for the configuration, and for a disk that the model does not have
    has_contents: bool
    number: int  # the true order
    clock_error: int  # of the hosts at that time, in seconds
    scheduled: bool
    stamp: str  # the time in its key, which the parts of a set share
    made_as: tuple  # the project and the name in its key
    torn: bool  # covey lists it as inconsistent
    harmed: bool = False  # the test has damaged or deleted a part of its set
    gone: bool = False  # the test has deleted it, or has accepted its deletion

    @property
    def is_sound(self):
        return not self.torn and not self.harmed

    @property
    def is_renamed(self):
        """Its instance now has another name or project."""
        return self.made_as != (self.disk.project, self.disk.name)

    @property
    def time(self):
        """The true time at which it was requested."""
        return datetime.datetime.fromisoformat(self.stamp).timestamp() - self.clock_error


def instants(contents):
    """The periods in which each of these disks had its content, as pairs of times."""
    found = [(-math.inf, math.inf)]
    for disk, content in contents.items():
        found = [(max(begin, one.begin), min(end, one.end)) for begin, end in found for one in disk.periods_of(content)]
        found = [(begin, end) for begin, end in found if begin <= end]
    return found
