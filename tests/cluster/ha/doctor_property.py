"""The doctor, the warnings and the metrics name every injected fault, and nothing after its repair. The faults are in
the directory `faults`, and tests/lib/faults.py explains how to add one. Each scenario here is a lab: one cluster that
its faults share."""
import pathlib
import re

from advised_actions import COMMANDS, TYPES
from background import speed_up
from clock import Clock
from faults import load_faults, run_faults
from harness import ROOT, Cluster, main, test
from host_cluster import HostCluster
from restic_program import use_restic
from restic_targets import directory_config


@test(1200, cost="costly", emulated=True)
def doctor_names_faults_of_a_cluster():
    """The lab "cluster": three voters with their own network namespaces, the dir pool `default` and the image
    `busybox`."""
    def create():
        cluster = HostCluster(3, config={"cluster.offline_threshold": "10"})
        cluster.import_image()
        return cluster
    run_faults("cluster", create)


@test(600, cost="long")
def restic_faults_are_named_by_the_doctor():
    """The lab "restic": one member with the target `off`, and its wall clock as `cluster.clock`."""
    def create():
        cluster = Cluster(0, formed=False)
        cluster.clock = Clock()
        member = cluster.add(start=False)
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{cluster.clock.path}"
        member.start()
        cluster.form(config=directory_config())
        return cluster
    use_restic()
    speed_up(10)
    run_faults("restic", create)


@test(300)
def doctor_names_faults_of_disk_space():
    """The lab "space": one member with private mounts, and its wall clock as `cluster.clock`."""
    def create():
        cluster = Cluster(0, formed=False)
        cluster.clock = Clock()
        member = cluster.add(start=False)
        member.launcher = ("unshare", "--mount", "--propagation", "slave")
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{cluster.clock.path}"
        member.start()
        cluster.form()
        return cluster
    run_faults("space", create)


def read(path):
    with open(f"{ROOT}/{path}", encoding="utf-8") as file:
        return file.read()


@test(60)
def every_condition_has_a_fault_and_a_section_in_the_manual():
    kinds = sorted(re.findall(r'\.check = "(.+)",\s+\.name = "(.+)",', read("server/model/conditions.c")))
    assert len(kinds) == len(re.findall(r"^    WARNING_\w+ = ", read("server/model/conditions.h"), re.M)) > 0, kinds
    # Incident.manual links to the heading with the kind's check, so no other heading may take that anchor.
    page = read("docs/reference/conditions.md")
    rows = sorted(re.findall(r"^### `([a-z-]+)`\n\n\*\*(.+?)\.\*\*", page, re.M))
    anchors = [heading.strip("`").lower().replace(" ", "-") for heading in re.findall(r"^#+ (.+)", page, re.M)]
    assert len(anchors) == len(set(anchors)) and "conditions" in anchors, anchors
    assert rows == kinds, set(rows) ^ set(kinds)
    without = {check for check, _ in kinds} ^ {check for one in load_faults() for check in one.checks}
    assert not without, f"kinds without a fault, or faults without a kind: {sorted(without)}"


@test(60)
def every_condition_with_a_command_has_a_test_that_follows_it():
    """A last resort is not the remedy, so it needs no such test. Neither does a command of the host, such as apt."""
    remedied = set()
    kinds = re.findall(r'\.check = "([^"]+)"(.*?)\.severity', read("server/model/conditions.c"), re.S)
    for check, fields in kinds:
        count = re.sub(r'(?<!\\)"\s+"', "", fields.partition(".last_resort")[0].partition(".actions")[0]).count("{}")
        if any(TYPES[COMMANDS[name]].effect == "CHANGES" for name in re.findall(r"\{ACTION_(\w+)", fields)[:count]):
            remedied.add(check)
    followed = {check for path in pathlib.Path(ROOT, "tests").glob("c*/**/*.py")
                for checks in re.findall(r'\bends=("[a-z-]+"|\([^)]+\))', path.read_text(encoding="utf-8"))
                for check in re.findall(r'"([a-z-]+)"', checks)}
    assert {"restore", "replica", "crash-consistent"} <= remedied, remedied
    assert remedied <= followed, f"no test runs the fix of these kinds with run_fix(): {sorted(remedied - followed)}"


main()
