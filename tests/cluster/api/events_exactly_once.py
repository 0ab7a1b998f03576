"""Event streams deliver each change once and in order while leaders are killed, paused and partitioned."""
import os
import random
import threading
import time

from harness import RestError, main, needs_covey, test, wait_until
from namespaces import NetworkCluster

ROUNDS = int(os.environ.get("COVEY_ROUNDS", "3"))  # each fault once
FAULTS = ("kill", "pause", "cut")
WRITERS = 6
FAULT_SECONDS = 2.5  # longer than any election


class Writer(threading.Thread):
    """Creates profiles one after another through any member. The database records which ones succeeded."""

    def __init__(self, cluster, number):
        super().__init__(daemon=True)
        self.cluster, self.number = cluster, number
        self.written = 0
        self.stopping = threading.Event()

    def run(self):
        members = list(self.cluster)
        turn = self.number
        while not self.stopping.is_set():
            try:
                name = f"w{self.number}-{self.written}"
                members[turn % len(members)].rest.post("/1.0/profiles", {"name": name}, timeout=8)
                self.written += 1
            except RestError as error:
                self.written += "already exists" in error.text
                turn += 1
            except Exception:  # any error that http.client raises for a dead member
                turn += 1
                time.sleep(0.02)


class Watch:
    """The profiles that one member's stream reported, in order."""

    def __init__(self, member):
        self.member = member
        self.stream = member.events("lifecycle")

    def told(self):
        return [event["metadata"]["source"].rsplit("/", 1)[1] for event in
                self.stream.matching(lambda one: one["metadata"]["action"] == "profile-created")]

    def compare(self, history, first):
        """Returns the stream's problems. A stream that has ended may lack only later events.

        The stream of a lagging member begins before `first`."""
        told = self.told()
        if not told:
            return [] if self.stream.error else ["told nothing"]
        begin = history.index(told[0])
        if begin > history.index(first):
            return [f"began with {told[0]}, not {first}"]
        wanted = history[begin:] if not self.stream.error else history[begin:begin + len(told)]
        missed = [name for name in wanted if name not in set(told)]
        twice = sorted({name for name in told if told.count(name) > 1}) if len(set(told)) < len(told) else []
        wrong = []
        if missed:
            wrong.append(f"missed {len(missed)} of {len(wanted)}: {missed[:5]}")
        if twice:
            wrong.append(f"had twice {len(twice)}: {twice[:5]}")
        if not wrong and told != wanted:
            at = next(i for i, (a, b) in enumerate(zip(told, wanted)) if a != b)
            wrong.append(f"another order from event {at}: {told[at:at + 3]}, not {wanted[at:at + 3]}")
        return wrong


def profiles_made(member):
    """The profiles' names in commit order."""
    answer = member.rest.post("/internal/sql", {"database": "global", "query": "SELECT name FROM profiles ORDER BY id"})
    return [row[0] for row in answer["Results"][0]["rows"]]


def strike(cluster, leader, fault):
    """Injects the fault while the writers continue, and then ends it."""
    if fault == "kill":
        leader.kill()
    elif fault == "pause":
        leader.pause()
    else:
        cluster.cut(leader)
    time.sleep(FAULT_SECONDS)
    if fault == "kill":
        leader.start()
    elif fault == "pause":
        leader.resume()
    else:
        cluster.heal()


@test(150, cost="slow")
def events_exactly_once():
    needs_covey("LXD loses events whenever a member is away")
    seed = int(os.environ.get("COVEY_SEED", random.randrange(1 << 30)))
    print(f"COVEY_SEED={seed}")
    chance = random.Random(seed)
    cluster = NetworkCluster(4, config={"cluster.max_standby": "0"})  # three with a copy of the database, one without
    wait_until(lambda: sorted(cluster.roles()[one.name] for one in cluster) == ["spare"] + 3 * ["voter"], 30, "roles")
    findings = []
    for number in range(ROUNDS):
        fault = FAULTS[number % len(FAULTS)]
        watches = [Watch(member) for member in cluster]
        cluster[1].rest.post("/1.0/profiles", {"name": f"begin{number}"})
        for watch in watches:
            wait_until(watch.told, 10, f"the first event on {watch.member.name}")
        writers = [Writer(cluster, number * WRITERS + one) for one in range(WRITERS)]
        for writer in writers:
            writer.start()
        time.sleep(0.3 + chance.random())
        leader = cluster.leader()
        strike(cluster, leader, fault)
        for writer in writers:
            writer.stopping.set()
        for writer in writers:
            writer.join(30)
        cluster.wait_online()
        last = f"end{number}"
        wait_until(lambda: cluster[1].rest.post("/1.0/profiles", {"name": last}) is not None or True, 20, "a write")
        history, first = profiles_made(cluster[1]), f"begin{number}"
        open_watches = [watch for watch in watches if not watch.stream.error]
        ended = [watch.member.name for watch in watches if watch.stream.error]
        try:
            wait_until(lambda: all(last in watch.told() or watch.stream.error for watch in open_watches), 10,
                       "the last event everywhere")
        except AssertionError as error:
            findings.append(f"round {number}, {fault}: {error}")
        for watch in watches:
            findings += [f"round {number}, {fault} of {leader.name}, stream of {watch.member.name}: {wrong}"
                         for wrong in watch.compare(history, first)]
            watch.stream.close()
        print(f"round {number}: {fault} of {leader.name}, {len(history) - history.index(first)} changes, "
              f"streams ended: {ended}", flush=True)
    assert not findings, "\n".join(findings)


main()
