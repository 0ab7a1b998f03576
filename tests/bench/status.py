"""The time that `covey status` takes while members do not answer."""
import json
import time

import harness
from loads import FAILURES, begin_test, end_test, three_voters

TARGET_SECONDS = 2
FAULT_SECONDS = 25  # covers the times before and after the offline threshold
PAUSE_SECONDS = 0.5


def time_status(member):
    began = time.monotonic()
    result = member.covey("status", "--format", "json", check=False)
    seconds = time.monotonic() - began
    assert result.returncode != 1 and len(json.loads(result.stdout)["members"]) == 3, result
    return seconds


def longest_answer(choose):
    """`choose` takes the leader and the followers, and returns the member to ask and those to freeze."""
    cluster = harness.Cluster(3)
    three_voters(cluster)
    asked, frozen = choose(cluster.leader(), cluster.followers())
    for member in frozen:
        member.pause()
    try:
        until, longest = time.monotonic() + FAULT_SECONDS, 0
        while time.monotonic() < until:
            longest = max(longest, time_status(asked))
            time.sleep(PAUSE_SECONDS)
        return longest
    finally:
        for member in frozen:
            member.resume()


FAULTS = {
    "a frozen follower": lambda leader, followers: (followers[0], followers[1:]),
    "a frozen leader": lambda leader, followers: (followers[0], [leader]),
    "no quorum, asking the leader": lambda leader, followers: (leader, followers),
    "no quorum, asking a follower": lambda leader, followers: (followers[0], [leader, followers[1]]),
}


def measure(kind, _options):
    """Time of `covey status` with a frozen follower, a frozen leader, and without a quorum."""
    if kind != "covey":
        return {}
    rows = {}
    for number, (fault, choose) in enumerate(FAULTS.items()):
        begin_test(kind, f"status-{number}")
        try:
            seconds = longest_answer(choose)
        finally:
            end_test()
        if seconds > TARGET_SECONDS:
            FAILURES.append(f"covey status took {seconds:.1f} s with {fault}.")
        rows[f"covey status with {fault}, longest (target: {TARGET_SECONDS} s)"] = (seconds, "s", False)
    return rows


PARTS = {"status": measure}
