"""The clients, one thread each. Registers are descriptions of profiles, and sets are the profiles of a project."""
import concurrent.futures
import contextlib
import itertools
import random
import re
import threading
import time

import connections
from checker import EVENT_CAUSES
from connections import Grpc, Refused, Rest, Unknown
from harness import wait_until
from record import OK, REFUSED, UNKNOWN

REGISTERS = ("register1", "register2")
PAUSE_SECONDS = 0.25          # mean, between two requests of a client
STEP_PAUSE_SECONDS = 0.8      # mean, between two steps of a life cycle
REQUEST_SECONDS = (1, 3, 15)  # only the longest outlasts a member's search for the leader
OPERATION_SECONDS = 40
WATCH_SECONDS = 2             # then the watcher resumes its stream at another member
HEALTHY_SECONDS = 60          # for a request when no fault is in place
OWNERS = 2
STEP_ATTEMPTS = 4
KEPT_EVERY = 10               # these instances are not deleted


class Client:
    """Makes requests and records them. `api` is the connection for the next one."""

    def __init__(self, workload, name):
        self.workload = workload
        self.name = name
        self.random = random.Random(workload.unique(f"{workload.seed} {name} "))
        self.rest = [Rest(member, workload.identity) for member in workload.lab]
        self.grpc = [Grpc(member, workload.channels, self.random) for member in workload.lab]
        self.api = None

    def use(self, choices=None):
        self.api = self.random.choice(choices or self.rest + self.grpc)
        self.api.seconds = self.random.choice(REQUEST_SECONDS)
        return self.api

    def pause(self, mean_seconds):
        self.workload.stopping.wait(self.random.uniform(0, 2 * mean_seconds))

    @contextlib.contextmanager
    def recorded(self, kind, name, action, argument=None):
        recorder = self.workload.recorder
        operation = recorder.begin(kind, name, action, argument, member=self.api.member.name,
                                   protocol=self.api.protocol)
        try:
            yield operation
        except Refused as refusal:
            operation.error = str(refusal)
            # "Not found" is the result of a read.
            operation.outcome = OK if refusal.code == 404 and action.startswith(("read", "count")) else REFUSED
            current = re.search(r"ETag doesn't match: (\w+)", operation.error)
            operation.etag = current.group(1) if current else ""
        except Unknown as unknown:
            operation.outcome, operation.error = UNKNOWN, str(unknown)
        recorder.finish(operation)

    def read_register(self, name):
        with self.recorded("register", name, "read") as operation:
            operation.result, operation.etag = self.api.read_profile(name)
        return operation

    def read_set(self, name):
        with self.recorded("set", name, "read") as operation:
            operation.result = []
            operation.result = [element for element in self.api.list_profiles(name) if element != "default"]
        return operation

    def read_instance(self, name):
        with self.recorded("instance", name, "read") as operation:
            operation.result = self.api.read_instance(name)
        return operation

    def count_snapshots(self, name):
        with self.recorded("instance", name, "count-snapshots") as operation:
            operation.result = self.api.count_snapshots(name)
        return operation

    def read_file(self, name):
        self.use(self.rest)
        with self.recorded("instance", name, "read-file") as operation:
            operation.result = False
            operation.result = self.api.read_file(name) == name.encode()
        return operation

    def insist(self, read, name):
        """Repeats a read through any member until it succeeds."""
        wait_until(lambda: self.use() and read(name).outcome == OK, HEALTHY_SECONDS, f"a read of {name}")


class Requester(Client):
    """Uses registers and sets, and watches instances. It stays with one member and protocol, so that a member that is
    cut off keeps receiving requests and delays no other member's clients."""

    def __init__(self, workload, index, protocol):
        super().__init__(workload, f"{protocol}{index}")
        self.own = [getattr(self, protocol)[index]]
        self.last_reads = {}

    def read(self, name):
        operation = self.read_register(name)
        if operation.etag:
            self.last_reads[name] = operation

    def write(self, name):
        with self.recorded("register", name, "write", self.workload.unique("v")) as operation:
            self.api.write_profile(name, operation.argument)

    def compare_and_set(self, name):
        if name not in self.last_reads or self.random.random() < 0.8:  # otherwise the ETag is probably outdated
            self.read(name)
        if name in self.last_reads:
            read, value = self.last_reads[name], self.workload.unique("v")
            with self.recorded("register", name, "cas", [read.result, value]):
                self.api.write_profile(name, value, read.etag)

    def add(self, name):
        with self.recorded("set", name, "add", self.workload.unique("e")) as operation:
            self.api.create_profile(name, operation.argument)

    def run(self):
        while not self.workload.stopping.is_set():
            sets, instances = self.workload.sets[-1:], self.workload.instances[-OWNERS:]
            names, weights = {"register": (REGISTERS, {self.read: 3, self.write: 1, self.compare_and_set: 3}),
                              "set": (sets, {self.add: 3, self.read_set: 2}),
                              "instance": (instances, {self.read_instance: 2, self.count_snapshots: 1}),
                              }[self.random.choice(self.workload.kinds)]
            if names:
                self.use(self.own)
                self.random.choices(list(weights), weights.values())[0](self.random.choice(names))
            self.pause(PAUSE_SECONDS)


class Owner(Client):
    """Takes one instance after another through its life cycle. Each request goes to any member, by either protocol."""

    def wait(self, operation):
        """A failed operation may have had an effect, such as a start whose member answered too late."""
        deadline = time.monotonic() + OPERATION_SECONDS
        while time.monotonic() < deadline:
            self.api.seconds = 4
            try:
                status, error = self.api.wait(operation, 2)
            except (Refused, Unknown) as failure:
                if isinstance(failure, Refused) and failure.code == 404:
                    raise Unknown(f"the operation has expired: {failure}") from None
                time.sleep(PAUSE_SECONDS)
                self.use()
                continue
            if status == "Success":
                return
            if status in ("Failure", "Cancelled"):
                raise Unknown(f"the operation failed: {error}")
        raise Unknown(f"the operation did not end in {OPERATION_SECONDS} s")

    def change(self, name, action, argument=None):
        api = self.use(self.rest if action == "push-file" else None)
        requests = {"create": lambda: self.wait(api.create_instance(name, argument)),
                    "push-file": lambda: api.push_file(name, name.encode()),
                    "start": lambda: self.wait(api.change_state(name, "start")),
                    "describe": lambda: api.describe_instance(name, argument),
                    "stop": lambda: self.wait(api.change_state(name, "stop")),
                    "snapshot": lambda: self.wait(api.create_snapshot(name)),
                    "move": lambda: self.wait(api.move_instance(name, argument)),
                    "delete": lambda: self.wait(api.delete_instance(name))}
        with self.recorded("instance", name, action, argument) as operation:
            requests[action]()
        return operation.outcome == OK

    def settled_status(self, name):
        """The status once no operation works on the instance, because concurrent operations run in any order."""
        def status():
            with contextlib.suppress(Refused, Unknown):
                if not self.use(self.rest).is_busy(name):
                    read = self.read_instance(name)
                    found = read.result["status"] if read.result else "absent"
                    return read.outcome == OK and found in ("Running", "Stopped", "absent") and found
            return None
        return wait_until(status, 3 * HEALTHY_SECONDS, f"a settled state of {name}", every=2 * PAUSE_SECONDS)

    def step(self, name, action, argument=None, goal=None):
        """Repeats the action until the status is `goal`. Returns whether the life cycle can continue."""
        for _ in range(STEP_ATTEMPTS):
            self.pause(STEP_PAUSE_SECONDS)
            if self.change(name, action, argument):
                self.use()
                self.read_instance(name)
                return True
            status = self.settled_status(name)
            if status == "absent" or goal in (None, status):
                return status != "absent"
        return False

    def live(self, name, keep):
        home, away = self.random.sample([member.name for member in self.workload.lab.instance_hosts], 2)
        # The start comes first, because version 4c64193 accepts files for an instance whose creation has failed.
        steps = [("create", home), ("start", None, "Running"), ("push-file",), ("describe", self.workload.unique("v")),
                 ("stop", None, "Stopped"), ("snapshot",), ("move", away)]
        if not all(self.step(name, *step) for step in steps):
            return
        self.count_snapshots(name)
        self.read_file(name)
        if keep:
            self.workload.kept.append(name)
        else:
            self.step(name, "delete", goal="absent")

    def run(self):
        for count in itertools.count(1):
            name = self.workload.unique("c")
            self.workload.instances.append(name)
            last = self.workload.stopping.is_set()  # this life cycle meets no fault
            self.live(name, keep=count % KEPT_EVERY == 0 and not last)
            if last:
                return


class Watcher(Client):
    """Follows the event stream from member to member. It begins a new stream only if no member can resume the old."""

    def run(self):
        stream, number, refusing = self.workload.unique("stream"), 0, set()
        while not self.workload.stopped.is_set():
            self.use(self.grpc).seconds = WATCH_SECONDS
            try:
                for number, action, name in self.api.watch(number):
                    refusing.clear()
                    if action in EVENT_CAUSES and re.fullmatch(r"[ce]\d+", name):
                        with self.recorded("event", name, action, stream) as operation:
                            operation.result = number
            except (Refused, Unknown) as failure:
                if isinstance(failure, Refused) and failure.code == 400:
                    refusing.add(self.api)
            if len(refusing) == len(self.grpc):
                stream, number, refusing = self.workload.unique("stream"), 0, set()
            time.sleep(PAUSE_SECONDS / 5)


class Workload:
    def __init__(self, lab, recorder, seed, kinds):
        self.lab, self.recorder, self.seed, self.kinds = lab, recorder, seed, kinds
        connections.generate_messages()
        self.identity = connections.Identity(lab[1])
        self.channels = {member: connections.open_channel(member, self.identity) for member in lab}
        self.numbers = itertools.count(1)
        self.sets, self.instances, self.kept = [], [], []
        self.stopping, self.stopped = threading.Event(), threading.Event()
        self.auditor = Client(self, "auditor")
        for name in REGISTERS:
            self.auditor.use().seconds = HEALTHY_SECONDS
            with self.auditor.recorded("register", name, "write", self.unique("v")) as operation:
                self.auditor.api.create_profile("default", name, operation.argument)
            assert operation.outcome == OK, str(operation)
        self.add_set()

    def unique(self, prefix):
        return f"{prefix}{next(self.numbers)}"

    def add_set(self):
        """Clients use only the newest set, which keeps their reads short. Call it when no fault is in place."""
        def create():
            name = self.unique("set")
            self.lab[1].rest.post("/1.0/projects", {"name": name, "config": {"features.profiles": "true"}})
            return name
        self.sets.append(wait_until(create, HEALTHY_SECONDS, "a new project"))

    @contextlib.contextmanager
    def running(self):
        """Yields a function that raises the exception of any client that has failed. When the block ends, every request
        is in the history."""
        clients = [Requester(self, index, protocol) for index in range(len(self.channels))
                   for protocol in ("rest", "grpc")]
        clients += [Owner(self, f"owner{index}") for index in range(OWNERS) if "instance" in self.kinds]
        self.stopping.clear()
        self.stopped.clear()
        with concurrent.futures.ThreadPoolExecutor(len(clients) + 1) as pool:
            threads = [pool.submit(client.run) for client in [Watcher(self, "watcher"), *clients]]

            def check():
                for thread in threads:
                    if thread.done():
                        thread.result()
            try:
                yield check
            finally:
                self.stopping.set()
                concurrent.futures.wait(threads[1:])
                self.stopped.set()
        check()

    def read_everything(self):
        auditor = self.auditor
        for read, names in ((auditor.read_register, REGISTERS), (auditor.read_set, self.sets),
                            (auditor.read_instance, self.instances), (auditor.count_snapshots, self.kept),
                            (auditor.read_file, self.kept)):
            for name in names:
                auditor.insist(read, name)
