"""Runs of tests/history: three minutes of faults, and defects that are planted to show that the test finds them."""
import os
import sys

from harness import ROOT, main, needs_covey, test
from planted import planted_tree

sys.path.insert(0, os.path.join(ROOT, "tests", "history"))
SECONDS = 180
PLANTED_ATTEMPTS = 8  # a defect shows only if a request meets it at the right moment


@test(900, cost="slow")
def history_under_faults():
    needs_covey("uses its gRPC API")
    import experiment
    experiment.run(int(os.environ.get("COVEY_SEED", 1)), SECONDS)


def assert_found(defect, object_kind, anomaly_kind):
    needs_covey("plants a defect in coveyd")
    import checker
    import experiment
    import record
    os.environ["COVEY_PLANTED"] = defect
    run = experiment.Experiment(1, planted_tree(), kinds=[object_kind])
    for _ in range(PLANTED_ATTEMPTS):
        run.run([["isolate"]])
        anomalies = checker.check_safety(record.load(run.recorder.path))
        found = [one for one in anomalies if one.kind == anomaly_kind and one.operations[-1].kind == object_kind]
        if found:
            print(checker.describe(found))
            return
    raise AssertionError(f"the defect {defect} was not found\n{checker.describe(anomalies)}")


@test(300, cost="long")
def history_finds_stale_reads():
    assert_found("stale-read", "register", "stale")


@test(300, cost="slow")
def history_finds_early_acknowledgements():
    assert_found("early-ack", "set", "lost")


@test(300, cost="long")
def history_finds_repeated_writes():
    assert_found("repeat", "set", "refused")


main()
