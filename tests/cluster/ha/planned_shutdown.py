"""A planned shutdown never rolls an instance back, and an administrator can promote a replica."""
import os
import signal
import time

import leftovers
from harness import Cluster, main, test, wait_until
from replicated import HEALING, SECONDS, create, fails, forecast, locations, problems, settle, shell, start_cluster


def launch_with_unsent_write(member, name="db"):
    create(member, name)
    member.covey("start", name)
    shell(member, name, "echo sent >/data")
    member.covey("replica", "update", name)
    settle(member)
    wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), SECONDS, "the end of all updates")
    shell(member, name, "echo last >/data")


def data(member, name="db"):
    wait_until(lambda: name in locations(member, "Running"), SECONDS, f"{name} to run")
    return shell(member, name, "cat /data")


@test(300, cost="costly")
def shutdown_sends_last_changes():
    first, _, home = start_cluster(HEALING)
    launch_with_unsent_write(home)
    first.covey("config", "set", "db", "boot.host_shutdown_timeout=60")  # The stop takes longer than a lease lasts.
    shell(first, "db", """echo '::shutdown:/bin/sh -c "sleep 10; echo stopped >>/data"' >>/etc/inittab; kill -HUP 1""")
    home.stop(signal.SIGPWR, SECONDS)
    wait_until(lambda: locations(first)["db"] != home.name, SECONDS, "the failover")
    assert data(first) == "last\nstopped"
    assert "with all its data" in problems(first, "failover")[0] and not problems(first, "failover-suspended")


@test(300, cost="long")
def shutdown_cut_short_by_a_power_loss():
    """The host's disk has newer data than any replica, so only an administrator gives it up."""
    first, _, home = start_cluster(HEALING | {"cluster.shutdown_action": "evacuate"})
    launch_with_unsent_write(home)
    first.covey("config", "set", "db", "boot.host_shutdown_timeout=600")
    shell(first, "db", """echo '::shutdown:/bin/sh -c "touch /stopping; sleep 600"' >>/etc/inittab; kill -HUP 1""")
    pid = first.rest.get("/1.0/instances/db/state")["pid"]
    home.expected_down = True
    home.process.send_signal(signal.SIGPWR)
    wait_until(lambda: os.path.exists(f"/proc/{pid}/root/stopping"), SECONDS, "the evacuation to stop the instance")
    leftovers.power_off(home)
    wait_until(lambda: problems(first, "member"), SECONDS, "a silent member", every=1)
    wait_until(lambda: problems(first, "failover-suspended") and not first.rest.get("/1.0/operations").get("running"),
               SECONDS, "the condition, and the end of the evacuation", every=1)
    assert "suspended" in forecast(first, home)["db"]["reason"] and locations(first) == {"db": home.name}

    def promote():
        result = first.covey("replica", "promote", "db", "--force", seconds=2 * SECONDS, check=False)
        assert result.returncode == 0 or "is not offline yet" in result.stderr, result
        return result.returncode == 0
    wait_until(promote, SECONDS, "the promotion", every=1)
    assert data(first) == "sent"


def boot_one_late(cluster, delay_s=20):
    first, second, late = cluster
    first.start(wait=False)
    second.start()
    first.wait_ready()
    due = time.monotonic() + delay_s  # A suspended failover causes no event to wait for.
    wait_until(lambda: time.monotonic() > due or locations(first)["db"] != late.name, delay_s + SECONDS,
               "the time of a failover", every=1)
    if locations(first)["db"] == late.name:
        assert problems(first, "failover-suspended") and "suspended" in forecast(first, late)["db"]["reason"]
    late.start()
    assert data(first) == "last"
    wait_until(lambda: not problems(first, "failover-suspended"), SECONDS, "the end of the suspension", every=1)


def shut_down_together(cluster):
    launch_with_unsent_write(cluster[3])
    for member in cluster:
        member.expected_down = True
        member.process.send_signal(signal.SIGPWR)
    wait_until(lambda: not cluster.running(), 2 * SECONDS, "all daemons to exit")


@test(400, cost="long")
def shutdown_of_all_hosts_at_once():
    cluster = start_cluster(HEALING | {"cluster.shutdown_action": "evacuate"})
    shut_down_together(cluster)
    boot_one_late(cluster)


@test(600, cost="long")
def shutdown_with_boots_minutes_apart():
    """With the default timers, and the manual's threshold."""
    cluster = Cluster(3, config={"cluster.healing_threshold": "60"})
    cluster.import_image()
    shut_down_together(cluster)
    boot_one_late(cluster, delay_s=120)


@test(400, cost="long")
def shutdown_after_the_quorum_has_left():
    """The last host has nobody to announce its shutdown to."""
    cluster = start_cluster(HEALING)
    launch_with_unsent_write(cluster[3])
    for member in cluster:
        member.stop(signal.SIGPWR, SECONDS)
    boot_one_late(cluster)


@test(300, cost="slow")
def replica_promotion():
    """Without healing, nothing but the administrator knows that the host is off."""
    first, second, home = start_cluster({"cluster.offline_threshold": "6"})
    launch_with_unsent_write(home)
    first.covey("snapshot", "db", "unsent")
    promote = ("replica", "promote", "db")
    assert f"{home.name} is online" in first.covey(*promote, "--dry-run").stdout
    leftovers.power_off(home)
    wait_until(lambda: first.members()[home.name]["status"] == "Offline", SECONDS, "an offline member")
    assert first.covey("replica", "list", "db").stdout.count(" usable ") == 2
    fails(first, "may still be running", *promote, "--force")
    fails(first, "has no replica", *promote, "--host-is-off", "--target", home.name)
    plan = fails(first, "not promoted", *promote, "--host-is-off", stdin="no\n")
    assert "All changes since then would be lost" in plan and "lacks 1 snapshot." in plan, plan
    first.covey(*promote, "--host-is-off", "--dry-run")
    assert locations(first) == {"db": home.name}

    first.covey(*promote, "--host-is-off", "--target", second.name, stdin="yes\n")
    assert locations(first, "Running") == {"db": second.name} and data(first) == "sent"
    home.start()
    wait_until(lambda: "db-lost" in locations(first, "Stopped"), SECONDS, "the old copy")
    assert first.covey("file", "pull", "db-lost/data", "-").stdout == "last\n"
    first.covey("rename", "db-lost", "old")
    first.covey("cluster", "restore", home.name, "--force")
    assert locations(first, "Running") == {"db": home.name}
    assert problems(first, "failover"), "the lost writes are reported while their copy exists"
    first.covey("delete", "old")
    assert not problems(first, "failover")


main()
