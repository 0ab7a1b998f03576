"""The history of a run: operations with their times and outcomes, stored as one JSON object per line."""
import dataclasses
import json
import math
import threading
import time

OK = "ok"            # took effect once, between `start` and `end`
REFUSED = "refused"  # had no effect
UNKNOWN = "unknown"  # took effect at most once, at any time after `start`


@dataclasses.dataclass(eq=False)
class Operation:
    kind: str  # register, set, instance, event or fault
    name: str
    action: str
    argument: object = None
    result: object = None
    outcome: str = OK
    start: int = 0  # nanoseconds of the test's monotonic clock
    end: int = 0
    etag: str = ""  # the register's ETag, as a read or a refused compare-and-set reported it
    error: str = ""
    member: str = ""
    protocol: str = ""

    @property
    def deadline(self):
        """The last moment at which the operation can take effect."""
        return math.inf if self.outcome == UNKNOWN else self.end

    def __str__(self):
        argument = "" if self.argument is None else f" {self.argument}"
        result = self.error if self.result is None else self.result
        return (f"{self.start / 1e9:.4f}-{self.end / 1e9:.4f} s {self.member} {self.protocol}: "
                f"{self.action} {self.name}{argument}: {self.outcome} {str(result)[:200]}")


@dataclasses.dataclass
class Anomaly:
    kind: str  # see README.md
    text: str
    operations: list = dataclasses.field(default_factory=list)

    def __str__(self):
        witnesses = sorted(dict.fromkeys(self.operations), key=lambda one: one.start)
        return "\n    ".join([f"{self.kind}: {self.text}", *map(str, witnesses)])


class Recorder:
    """Appends finished operations to a file. Any thread may call it."""

    def __init__(self, path):
        self.path = path
        self.origin = time.monotonic_ns()
        self.lock = threading.Lock()
        self.file = open(path, "w", encoding="utf-8", buffering=1)

    def now(self):
        return time.monotonic_ns() - self.origin

    def begin(self, kind, name, action, argument=None, **fields):
        return Operation(kind, name, action, argument, start=self.now(), **fields)

    def finish(self, operation):
        operation.end = self.now()
        line = json.dumps({key: value for key, value in vars(operation).items() if value not in (None, "")})
        with self.lock:
            self.file.write(line + "\n")
        return operation


def load(path):
    with open(path, encoding="utf-8") as file:
        try:
            return [Operation(**json.loads(line)) for line in file]
        except (TypeError, ValueError) as reason:
            raise AssertionError(f"{path} is not a saved history: {reason}") from None
