"""The cluster under test: five members, each with its own network namespace, disk, clock and installed version."""
import contextlib
import json
import os
import socket
import struct
import subprocess
import time
import types

from harness import wait_until
from namespaces import NETWORK, NetworkCluster, NetworkMember, inside

MEMBERS = 5
INSTANCE_HOSTS = 2  # the other members hold no instances, so they can be removed
DISK_BYTES = 2 << 30
RECOVERY_SECONDS = 180  # on an overloaded machine, restarting all members takes a minute
PROBE_DATAGRAMS = 100
PROBE_SECONDS = 0.3
# Three voters, a stand-by and a spare.
CONFIG = {"cluster.offline_threshold": "11", "cluster.max_standby": "1"}


@contextlib.contextmanager
def installed(prefix):
    """Selects the installed tree whose programs the harness runs."""
    former = os.environ.get("COVEY_PREFIX", "")
    os.environ["COVEY_PREFIX"] = prefix
    try:
        yield
    finally:
        os.environ["COVEY_PREFIX"] = former


class LabMember(NetworkMember):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.prefix = os.environ["COVEY_PREFIX"]  # of its next start
        self.clock_file = self.dir + ".clock"
        with open(self.clock_file, "wb") as file:
            file.write(struct.pack("q", 0))
        self._mount()

    def _mount(self):
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=711", "tmpfs", self.dir], check=True)

    def replace_disk(self):
        subprocess.run(["umount", "--lazy", self.dir], check=True)
        self._mount()

    def resize_disk(self, size):
        subprocess.run(["mount", "-o", f"remount,size={size}", self.dir], check=True)

    def environment(self):
        return super().environment() | {"COVEY_TEST_CLOCK_OFFSET_S": "@" + self.clock_file}

    def start(self, **options):
        with installed(self.prefix):
            return super().start(**options)

    def set_clock(self, offset_seconds):
        with open(self.clock_file, "r+b") as file:
            file.write(struct.pack("q", offset_seconds))

    def _ask(self, method):
        """The daemon's response, or None if the call fails."""
        result = self.covey("rpc", method, "{}", check=False)
        return None if result.returncode else json.loads(result.stdout)

    def applied_index(self):
        """The last entry of the log that the daemon has applied, or None if it does not respond."""
        answer = self._ask("covey.internal.v1.Admin/Status")
        return None if answer is None else int(answer["applied_index"])

    def clock_offset(self):
        """The lowest and the highest offset that the daemon's own reading of its clock allows, or None if it does not
        respond."""
        before = time.time()
        answer = self._ask("covey.v1.Diagnosis/ExamineMember")
        if answer is None:
            return None
        reading = int(answer["clock_ns"]) / 1e9
        return reading - time.time(), reading - before

    def schema(self):
        """The schema step that the cluster's database has reached."""
        query = {"database": "global", "query": "SELECT max(version) FROM schema"}
        return self.rest.post("/internal/sql", query)["Results"][0]["rows"][0][0]


class Lab(NetworkCluster):
    """Starts with the version in `first_prefix`. Members are upgraded to the version in `last_prefix`."""

    member_class = LabMember

    def __init__(self, first_prefix, last_prefix):
        self.last_prefix = last_prefix
        with installed(first_prefix):
            super().__init__(MEMBERS, config=CONFIG)
            self.import_image()
        self.instance_hosts = self.members[:INSTANCE_HOSTS]
        self.voters = 3
        self.wait_healthy()
        self.first_schema = self[1].schema()

    def network(self, count):
        """Clients run in the switch's namespace. Their packets are not forwarded, so no cut applies to them."""
        prefix = super().network(count)
        # Without a fixed MAC address, the bridge changes its address when ports are added.
        self.on_switch("ip", "-batch", "-", stdin="link set bridge0 address 02:00:00:00:00:fe\n"
                                                  f"address add {NETWORK}.254/24 dev bridge0\n")
        return prefix

    def client_network(self):
        """Applies to the calling thread and to the threads that it starts."""
        return inside(types.SimpleNamespace(namespace=self.switch))

    def switch_command(self, *command):
        return ["nsenter", f"--net=/run/netns/{self.switch}", "--", *command]

    def on_switch(self, *command, stdin=None):
        subprocess.run(self.switch_command(*command), input=stdin, text=True, check=True)

    def wait_healthy(self):
        """Every member serves and is online, and the voters are complete."""
        def serves(member):
            assert member.alive(), f"the daemon of {member.name} exited with {member.process.returncode}"
            return member.rest.get("/1.0/profiles/default")
        for member in self:
            wait_until(lambda: serves(member), RECOVERY_SECONDS, f"{member.name} serves", every=0.25)
        self.wait_online(RECOVERY_SECONDS)
        wait_until(lambda: list(self.roles().values()).count("voter") == self.voters, RECOVERY_SECONDS,
                   f"{self.voters} voters", every=0.25)

    @staticmethod
    def probe(source, target):
        """Sends datagrams between two members. Returns the seconds after which each arrived, without the lost ones."""
        with inside(target):
            receiver = socket.socket(type=socket.SOCK_DGRAM)
        with inside(source):
            sender = socket.socket(type=socket.SOCK_DGRAM)
        arrivals = []
        with receiver, sender, contextlib.suppress(TimeoutError):
            receiver.bind((target.host, 0))
            receiver.settimeout(PROBE_SECONDS)
            begun = time.monotonic()
            for _ in range(PROBE_DATAGRAMS):
                sender.sendto(b"probe", receiver.getsockname())
            while len(arrivals) < PROBE_DATAGRAMS:
                receiver.recv(16)
                arrivals.append(time.monotonic() - begun)
        return arrivals
