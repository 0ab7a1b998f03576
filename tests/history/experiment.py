"""One run: schedules the faults, applies them while the clients work, and checks the history."""
import contextlib
import itertools
import os
import random
import time

import checker
import harness
import record
from faults import FAULTS
from lab import RECOVERY_SECONDS, Lab
from workload import Workload

HOLD_SECONDS = (1.5, 5)
LONG_HOLD_SECONDS = 13  # longer than the offline threshold, and than a member's search for the leader
LONG_HOLD_SHARE = 0.1
CALM_SECONDS = 1
SECONDS_PER_MIXED_FAULT = 400  # of the run's length, for each fault before the upgrade
# No server can join while versions differ. Version 4c64193 cannot step its clock, and aborts if its disk fills up
# during a checkpoint.
AFTER_UPGRADE = ("leave", "replace", "clock", "full-disk")
# Later rounds may add a fault of the second group to one of the first.
LASTING = ("isolate", "split", "one-way", "loss", "delay", "clock", "voters")
ADDED = ("kill", "pause")


def _decks(generator, names):
    while names:
        yield from generator.sample(names, len(names))


def schedule(seed, seconds, names):
    """Returns the rounds that must run, which include every fault, and an iterator of further rounds. A round is a list
    of faults that are in place together."""
    generator = random.Random(seed)
    repeatable = [name for name in names if name != "upgrade"]
    required = []
    if "upgrade" in names:
        mixed = _decks(generator, [name for name in repeatable if name not in AFTER_UPGRADE])
        required += [*itertools.islice(mixed, max(1, int(seconds / SECONDS_PER_MIXED_FAULT))), "upgrade"]
    missing = [name for name in repeatable if name not in required]
    required += generator.sample(missing, len(missing))
    added = [name for name in ADDED if name in names]
    further = ([name, generator.choice(added)] if name in LASTING and added and generator.random() < 0.5 else [name]
               for name in _decks(generator, repeatable))
    return [[name] for name in required], further


class Experiment:
    def __init__(self, seed, prefix, upgrade_from=None, kinds=tuple(checker.ACTIONS)):
        self.seed = seed
        self.rounds = itertools.count()
        self.lab = Lab(os.path.realpath(upgrade_from or prefix), os.path.realpath(prefix))
        self.recorder = record.Recorder(os.path.join(harness.CURRENT.dir, "history.jsonl"))
        with self.lab.client_network():
            self.workload = Workload(self.lab, self.recorder, seed, kinds)

    def _note_scheduled(self, rounds):
        for name in itertools.chain(*rounds):
            self.recorder.finish(self.recorder.begin("fault", name, "schedule"))

    def _round(self, names):
        generator = random.Random(f"{self.seed} round {next(self.rounds)}")
        hold = LONG_HOLD_SECONDS if generator.random() < LONG_HOLD_SHARE else generator.uniform(*HOLD_SECONDS)
        time.sleep(CALM_SECONDS)
        leader = self.lab.leader(RECOVERY_SECONDS)
        with contextlib.ExitStack() as stack:
            applied = []
            for name in names:
                description = stack.enter_context(FAULTS[name](self.lab, generator, leader))
                applied.append(self.recorder.begin("fault", name, "apply", description))
                print(f"{applied[-1].start / 1e9:7.1f} s  {name} for {hold:.1f} s: {description}", flush=True)
            time.sleep(hold)
            for operation in applied:
                self.recorder.finish(operation)
        self.lab.wait_healthy()
        self.workload.add_set()

    def run(self, required, further=(), seconds=0):
        """Runs the required rounds, and further ones until the time is over. Then it reads every object once more."""
        deadline = time.monotonic() + seconds
        self._note_scheduled(required)
        with self.lab.client_network():
            with self.workload.running() as check_clients:
                for names in required:
                    self._round(names)
                    check_clients()
                for names in itertools.takewhile(lambda _: time.monotonic() < deadline, further):
                    self._note_scheduled([names])
                    self._round(names)
                    check_clients()
            self.workload.read_everything()


def verify(path):
    """Raises AssertionError unless the saved history passes every check."""
    history = record.load(path)
    print(checker.summarize(history), flush=True)
    anomalies = checker.check_safety(history) + checker.check_evidence(history)
    assert not anomalies, f"{checker.describe(anomalies)}\nTo check it again: tests/history/run --check {path}"
    print("no anomalies")


def run(seed, seconds, upgrade_from=None, names=tuple(FAULTS)):
    """The body of a scenario."""
    print(f"seed {seed}", flush=True)
    experiment = Experiment(seed, os.environ["COVEY_PREFIX"], upgrade_from)
    try:
        experiment.run(*schedule(seed, seconds, names), seconds)
    except Exception:
        # The remaining faults cannot be applied, so only anomalies of safety say anything.
        anomalies = checker.check_safety(record.load(experiment.recorder.path))
        print("The run ends early, with the error below.", checker.describe(anomalies) if anomalies else "", sep="\n")
        raise
    verify(experiment.recorder.path)
    experiment.lab.assert_equal_state(RECOVERY_SECONDS)
