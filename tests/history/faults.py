"""The faults. Each is a generator: it applies the fault, verifies that it is in place, yields a description, and then
removes it. Its arguments are the Lab, a random generator, and the member that led when the round began."""
import contextlib
import errno
import os
import signal
import socket
import subprocess
import tempfile

import harness
from harness import RestError, Skip, wait_until
from lab import DISK_BYTES, PROBE_DATAGRAMS, RECOVERY_SECONDS

VERIFY_SECONDS = 30
LOSS_PERCENTS = (10, 20, 30)
DELAYS_MS = (30, 80, 150)
CLOCK_STEPS_S = (-86400, -900, -20, 20, 900, 86400)  # 900 s is longer than request IDs are kept
DISK_SLACK_BYTES = 16 << 20
PADDING_BYTES = 60000
PADDING_WRITES = 10  # between two probes
STALLED_ENTRIES = 200  # a member that is this far behind has stopped applying the log
JOIN_ATTEMPTS = 3
FAULTS = {}


def fault(function):
    FAULTS[function.__name__.replace("_", "-")] = contextlib.contextmanager(function)
    return function


def _victim(random, leader, candidates):
    candidates = list(candidates)
    return leader if leader in candidates and random.random() < 0.6 else random.choice(candidates)


def _others(lab, *members):
    return [one for one in lab if one not in members]


def _voters(lab):
    roles = wait_until(lab.roles, RECOVERY_SECONDS, "the roles")
    return [member for member in lab if roles[member.name] == "voter"]


def _names(members, leader):
    return ", ".join(member.name + (" (leader)" if member is leader else "") for member in members)


# --- processes --------------------------------------------------------------------------------------------------------

def _killed(members, leader):
    for member in members:
        member.process.kill()
    for member in members:
        member.process.wait(VERIFY_SECONDS)
        assert member.process.returncode == -signal.SIGKILL, f"{member.name} had exited: {member.process.returncode}"
    yield _names(members, leader)
    for member in members:
        member.start(wait=False)


@fault
def kill(lab, random, leader):
    yield from _killed([_victim(random, leader, lab)], leader)


@fault
def kill_voters(lab, random, leader):
    """Two voters, or all members."""
    yield from _killed(random.choice((random.sample(_voters(lab), 2), lab.members)), leader)


@fault
def pause(lab, random, leader):
    member = _victim(random, leader, lab)

    def stopped():
        with open(f"/proc/{member.process.pid}/stat", encoding="utf-8") as file:
            return file.read().rpartition(")")[2].split()[0] == "T"
    member.pause()
    wait_until(stopped, VERIFY_SECONDS, f"{member.name} is paused", every=0.01)
    yield _names([member], leader)
    member.resume()


# --- the network ------------------------------------------------------------------------------------------------------

def _partition(lab, some, others, leader):
    lab.cut_between(some, others)
    assert not lab.probe(some[0], others[0]), "datagrams pass the partition"
    yield f"{_names(some, leader)} | {_names(others, leader)}"
    lab.heal()


@fault
def isolate(lab, random, leader):
    yield from _partition(lab, [leader], _others(lab, leader), leader)


@fault
def split(lab, random, leader):
    """Two members against the other three, or against two of them, so that one member reaches both sides."""
    first = _victim(random, leader, lab)
    second, *others = random.sample(_others(lab, first), len(lab.members) - 1)
    yield from _partition(lab, [first, second], others[random.randrange(2):], leader)


@fault
def one_way(lab, random, leader):
    member = _victim(random, leader, lab)
    sends = random.random() < 0.5
    links = [(other, member) if sends else (member, other) for other in _others(lab, member)]
    for link in links:
        lab.cut_one_way(*link)
    assert not lab.probe(*links[0]), "datagrams pass the one-way partition"
    yield f"{_names([member], leader)} can only {'send' if sends else 'receive'}"
    lab.heal()


@fault
def loss(lab, random, leader):
    percent = random.choice(LOSS_PERCENTS)
    lab.on_switch("nft", "-f", "-", stdin=f"""add table bridge loss
        add chain bridge loss forward {{ type filter hook forward priority 1; }}
        add rule bridge loss forward numgen random mod 100 < {percent} drop\n""")
    wait_until(lambda: 0 < len(lab.probe(leader, _others(lab, leader)[0])) < PROBE_DATAGRAMS, VERIFY_SECONDS,
               "some datagrams are lost")
    yield f"{percent} % on all links"
    lab.on_switch("nft", "delete", "table", "bridge", "loss")


def _listens(path):
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(path) == 0


@contextlib.contextmanager
def _wirefilter(lab, member, milliseconds):
    """Leads the member's link through a program that delays it: port, bridge1, tap0, wirefilter, tap1, bridge0."""
    def start(*command):
        return subprocess.Popen(lab.switch_command(*command), env=member.environment(), stdin=subprocess.PIPE,
                                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    hub = os.path.join(tempfile.mkdtemp(dir=harness.CURRENT.dir), "hub")
    lab.on_switch("ip", "-batch", "-", stdin="""link add bridge1 up type bridge
        tuntap add tap0 mode tap
        tuntap add tap1 mode tap
        link set tap0 master bridge1 up
        link set tap1 master bridge0 up\n""")
    programs = [start("vde_switch", "--hub", "--tap", "tap0", "--sock", hub)]
    wait_until(lambda: _listens(f"{hub}/ctl"), VERIFY_SECONDS, "vde_switch listens", every=0.02)
    programs.append(start("wirefilter", "-v", f"{hub}:tap://tap1", "-d", f"{milliseconds}+{milliseconds // 3}"))
    lab.on_switch("ip", "link", "set", f"port{member.index}", "master", "bridge1")
    yield
    lab.on_switch("ip", "link", "set", f"port{member.index}", "master", "bridge0")
    for program in reversed(programs):
        program.kill()
        program.communicate()
    lab.on_switch("ip", "-batch", "-", stdin="link del tap0\nlink del tap1\nlink del bridge1\n")


@fault
def delay(lab, random, leader):
    member, milliseconds = _victim(random, leader, lab), random.choice(DELAYS_MS)
    with contextlib.ExitStack() as stack:
        try:
            lab.latency(member, milliseconds)
            stack.callback(lab.latency, member, 0)
        except Skip:  # the kernel has no netem
            stack.enter_context(_wirefilter(lab, member, milliseconds))
        wait_until(lambda: min(lab.probe(member, _others(lab, member)[0]), default=0) > milliseconds / 2000,
                   VERIFY_SECONDS, "datagrams are delayed")
        yield f"{milliseconds} ms at {_names([member], leader)}"


# --- clocks and disks -------------------------------------------------------------------------------------------------

def _step_clock(member, seconds):
    member.set_clock(seconds)
    # Another fault of the round may just have restarted the daemon.
    lowest, highest = wait_until(member.clock_offset, RECOVERY_SECONDS, f"{member.name} reads its clock")
    assert lowest - 1 < seconds < highest + 1, f"the clock of {member.name} is off by {lowest:.0f} s, not {seconds} s"


@fault
def clock(lab, random, leader):
    member, seconds = _victim(random, leader, lab), random.choice(CLOCK_STEPS_S)
    _step_clock(member, seconds)
    yield f"{seconds:+} s at {_names([member], leader)}"
    _step_clock(member, 0)


def _fill(path):
    with open(path, "ab", buffering=0) as file:
        try:
            while True:
                file.write(bytes(1 << 20))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise


def _stalled(lab, member):
    """Whether the member has fallen far behind another one. A member without disk space cannot name the leader."""
    ahead = max(other.applied_index() or 0 for other in _others(lab, member))
    own = member.applied_index()
    return own is not None and ahead - own >= STALLED_ENTRIES


@fault
def full_disk(lab, random, leader):
    """Raft allocates its files in advance, so large writes follow until the daemon runs out of space. If SQLite is the
    first to need space, the daemon restarts and waits. If Raft is, it retries, and the member falls behind."""
    member = _victim(random, leader, _voters(lab))
    writer, ballast = _others(lab, member)[0], os.path.join(member.dir, "ballast")
    disk = os.statvfs(member.dir)
    member.resize_disk((disk.f_blocks - disk.f_bfree) * disk.f_frsize + DISK_SLACK_BYTES)
    with open(member.logfile, encoding="utf-8", errors="replace") as log:
        log.seek(0, os.SEEK_END)
        text = ""

        def out_of_space():
            nonlocal text
            for _ in range(PADDING_WRITES):
                assert member.alive(), f"the daemon of {member.name} exited with {member.process.returncode}"
                _fill(ballast)
                with contextlib.suppress(RestError, OSError):  # the write only has to use up space
                    writer.rest.patch("/1.0/projects/default", {"description": os.urandom(PADDING_BYTES // 2).hex()})
                text += log.read()
                if "daemon.no-space" in text:
                    return True
            return _stalled(lab, member)
        wait_until(out_of_space, RECOVERY_SECONDS, f"{member.name} runs out of disk space", every=0)
    yield _names([member], leader)
    os.unlink(ballast)
    member.resize_disk(DISK_BYTES)


# --- membership and versions ------------------------------------------------------------------------------------------

def _remove(lab, random, member, query):
    asked = random.choice(_others(lab, member))

    def removed():
        if member.name in asked.members():
            asked.rest.delete(f"/1.0/cluster/members/{member.name}{query}")
        return member.name not in asked.members()
    wait_until(removed, RECOVERY_SECONDS, f"the removal of {member.name}", every=0.5)


def _join(lab, random, member):
    """An overloaded cluster may change its leader during a join, which then fails or loses its response."""
    for attempt in range(1, JOIN_ATTEMPTS + 1):
        member.wait_ready(RECOVERY_SECONDS)
        if attempt > 1 and member.rest.get("/1.0/cluster")["enabled"]:
            return
        try:
            member.join(random.choice(_others(lab, member)), "token")
            return
        except (AssertionError, RestError, OSError) as failure:
            if attempt == JOIN_ATTEMPTS:
                raise
            print(f"{member.name} failed to join, and tries again: {failure}", flush=True)
            lab.leader(RECOVERY_SECONDS)


@fault
def leave(lab, random, leader):
    """A member is removed, and joins again."""
    member = _victim(random, leader, _others(lab, *lab.instance_hosts))
    _remove(lab, random, member, "")
    wait_until(lambda: not member.rest.get("/1.0/cluster")["enabled"], RECOVERY_SECONDS, f"{member.name} is standalone")
    yield _names([member], leader)
    _join(lab, random, member)


@fault
def replace(lab, random, leader):
    """A member dies and is removed by force. A server with an empty disk takes its name and address."""
    member = _victim(random, leader, _others(lab, *lab.instance_hosts))
    member.kill()
    _remove(lab, random, member, "?force=1")
    yield _names([member], leader)
    member.replace_disk()
    _join(lab, random, member.start(wait=False))


def _set_voters(lab, count):
    lab.voters = count
    wait_until(lambda: lab[1].rest.patch("/1.0", {"config": {"cluster.max_voters": str(count)}}) or True,
               RECOVERY_SECONDS, f"cluster.max_voters={count}")
    lab.wait_healthy()


@fault
def voters(lab, random, leader):
    _set_voters(lab, 5)
    yield "five voters"
    _set_voters(lab, 3)


@fault
def upgrade(lab, random, leader):
    """Upgrades the members in turn. Without an older version to start from, the new one has one more schema step."""
    order = random.sample(lab.members, len(lab.members))
    order[0].stop()
    yield _names(order, leader)
    simulated = order[0].prefix == lab.last_prefix
    for member in order:
        member.stop()
        if simulated:
            member.extra_environment["COVEY_TEST_SCHEMA_LEVEL_BUMP"] = "1"
        member.prefix = lab.last_prefix
        member.start(wait=False).admin("waitready", "--or-blocked", f"--timeout={RECOVERY_SECONDS}")
        program = os.readlink(f"/proc/{member.process.pid}/exe")
        assert program.startswith(lab.last_prefix + os.sep), f"{member.name} runs {program}"
    wait_until(lambda: all(one["message"] == "Fully operational" for one in member.members().values())
               and (not simulated or member.schema() > lab.first_schema), RECOVERY_SECONDS, "the upgrade completes")
