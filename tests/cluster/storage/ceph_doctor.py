"""The doctor on a host that runs Ceph's programs slowly, and with a Ceph that is gone. A script replaces them."""
import json
import pathlib
import time

from background import wait_for_background
from ceph_hosts import problems
from harness import main, test, wait_until
from hidden_files import hidden
from host_cluster import HostCluster

SLOW_SECONDS = 12  # longer than the doctor waits
SCRIPT = """#!/bin/sh
case "$*" in
*" health "*) sleep "$(cat /usr/local/sbin/seconds)"; cat /usr/local/sbin/health.json ;;
*" df "*) echo '{"pools": [{"name": "data", "stats": {"stored": 0, "max_avail": 1000000000000}}]}' ;;
esac
"""
USERS = ("a", "b", "c", "d")  # each needs a question of its own


def complaints(member):
    """About Ceph, and about the doctor's own work. The doctor must not have given up on the member."""
    return [one["description"] for one in problems(member) if one["check"] in ("ceph", "checks", "member")]


@test(400, cost="long")
def ceph_answers_the_doctor_late():
    member = HostCluster(1)[1]
    programs = pathlib.Path(f"{member.dir}.ceph")
    programs.mkdir()
    for name in ("ceph", "rbd", "modprobe"):
        (programs / name).write_text(SCRIPT)
        (programs / name).chmod(0o755)

    def answer(seconds, **checks):
        (programs / "seconds").write_text(str(seconds))
        (programs / "health.json").write_text(json.dumps({"checks": checks}))
    with hidden(member, "/usr/local/sbin", source=programs):
        answer(SLOW_SECONDS)
        for user in USERS:
            member.covey("storage", "create", user, "ceph", "source=data", f"ceph.user.name={user}")
        assert complaints(member) in ([], ["Some checks could not be run: Ceph has not answered yet."])
        wait_for_background(member, "ceph-health")
        assert complaints(member) == []
        answer(SLOW_SECONDS, OSD_DOWN={"severity": "HEALTH_WARN"})
        complaints(member)
        wait_for_background(member, "ceph-health")
        assert ["OSDs are down" in one for one in complaints(member)] == [True] * len(USERS)

        def says_unknown():
            began = time.monotonic()
            said = complaints(member)
            assert len(said) == len(USERS) and time.monotonic() - began < 20, said
            return all("does not answer in time" in one for one in said)
        answer(3600, OSD_DOWN={"severity": "HEALTH_WARN"})
        wait_until(says_unknown, 90, "the doctor to miss Ceph", every=1)
        answer(0)
        wait_for_background(member, "ceph-health")
        assert complaints(member) == []


main()
