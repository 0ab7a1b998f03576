"""The doctor's advice fits the state of the members, and its commands work."""
import os
import shlex

from background import speed_up
from harness import Cluster, main, needs_covey, test, wait_until
from leftovers import power_off
from lost_hosts import NO_HEALING, advice, follow, launch, lose, marks, start
from replicated import SECONDS, create, fails, locations, problems, settle


def doctor(member):
    return member.covey("doctor", "--details", check=False).stdout


@test(400, cost="long")
def advice_restores_the_evacuated_survivor_of_a_rescue():
    first, other, home = start(NO_HEALING)
    launch(home, "db", count=2)
    launch(first, "web")
    first.covey("backup", "create", "off", "web")
    first.covey("cluster", "evacuate", first.name, "--force", seconds=2 * SECONDS)
    for member in other, home:
        power_off(member)
    wait_until(lambda: not first.status(digest=False).get("leader_id"), SECONDS, "no leader")
    first.admin("cluster", "rescue", stdin="yes\n", seconds=2 * SECONDS)
    first.wait_ready()
    backup = advice(first, "web back from its backup")
    wait_until(lambda: first.members()[home.name]["status"] == "Offline", SECONDS, "an offline member")

    restore = f"covey cluster restore {first.name}"
    assert "give-up" not in doctor(first)
    fails(first, restore, *shlex.split(backup.split('"')[1])[1:], stdin="yes\n")
    fails(first, restore, "replica", "promote", "db", "--host-is-off", stdin="yes\n")
    command = shlex.split(advice(first, restore).split('"')[1])[1:]
    result = first.covey(*command, stdin="yes\n", check=False)
    assert "LEFT STOPPED" not in result.stdout and "are stopped" not in result.stderr, result
    assert first.members()[first.name]["status"] == "Online", result
    follow(first, advice(first, "db back from its replica"))
    follow(first, backup)
    assert marks(first, "db") == marks(first, "web") == ["early", "early"]


@test(300, cost="long")
def advice_boots_only_the_member_that_is_down():
    needs_covey("LXD has no replicas")
    speed_up()
    first, second = cluster = Cluster(2, config=NO_HEALING)
    cluster.import_image()
    launch(first, "db", count=1)
    second.expected_down = True
    second.admin("shutdown")
    wait_until(lambda: first.members()[second.name]["status"] == "Offline", SECONDS, "an offline member")
    assert not problems(first, "failover-suspended"), doctor(first)


@test(300, cost="long")
def advice_waits_for_a_running_evacuation():
    first, _, home = start(NO_HEALING)
    create(first, "db")
    settle(first)
    first.covey("launch", "busybox", "slow", "--target", home.name, "-c", "boot.host_shutdown_timeout=600",
                "-c", "raw.lxc=lxc.signal.halt=SIGWINCH")
    first.rest.post(f"/1.0/cluster/members/{home.name}/state", {"action": "evacuate"}, wait=False)
    wait_until(lambda: first.members()[home.name]["status"] == "Evacuated", SECONDS, "the start of the evacuation")
    first.covey("replica", "update", "db", check=False)
    wait_until(lambda: "[replica-missing]" in doctor(first), SECONDS, "an effect of the evacuation", every=1)
    assert "covey cluster restore" not in doctor(first), doctor(first)
    first.covey("stop", "--force", "slow", check=False)
    wait_until(lambda: "covey cluster restore" in doctor(first), SECONDS, "the end of the evacuation", every=1)


@test(400, cost="long")
def advice_knows_that_a_pool_was_created_again():
    first, _, home = cluster = start(NO_HEALING)
    old, new, target = f"{first.test.dir}/old-disk", f"{first.test.dir}/new-disk", ("--target", home.name)
    for directory in old, new:
        os.mkdir(directory)
    for one in cluster:
        first.covey("storage", "create", "worn", "dir", *[f"source={old}"] * (one is home), "--target", one.name)
    first.covey("storage", "create", "worn", "dir")
    launch(home, "db", "--storage", "worn", count=1)
    first.covey("launch", "busybox", "web", "--storage", "worn", *target)
    lose(first, home)
    first.covey("replica", "promote", "db", "--host-is-off", stdin="yes\n", seconds=2 * SECONDS)
    os.rename(old, f"{old}.lost")
    home.start()
    wait_until(lambda: "db-lost" in locations(first, "Stopped"), SECONDS, "the old copy")
    recovery = "If its disk comes back, copy what you need from db-lost"
    wait_until(lambda: recovery in doctor(first), SECONDS, "the advice for the unavailable pool", every=1)
    first.covey("storage", "create", "worn", "dir", f"source={new}", "--recreate", *target)
    text = doctor(first)
    assert recovery not in text and "covey file pull db-lost" not in text and "after db-lost last started" in text, text

    def has_no_cured_error():
        if "is not available on this member" in (text := doctor(first)):
            raise ValueError(text)
        return True
    wait_until(has_no_cured_error, SECONDS, "the end of the pool's errors", every=1)


@test(300, cost="long")
def autostart_warning_has_the_latest_error():
    needs_covey("LXD keeps the first error")
    member, = cluster = Cluster(1)
    cluster.import_image()
    member.covey("init", "busybox", "web", "-c", "boot.autostart=true", "-c", "raw.lxc=lxc.hook.pre-start=/bin/false")
    power_off(member)
    member.start()
    first_error, = wait_until(lambda: problems(member, "autostart"), SECONDS, "the failed start", every=1)
    member.covey("config", "unset", "web", "raw.lxc")
    member.covey("config", "device", "add", "web", "lan", "nic", "nictype=macvlan", "parent=absent0")
    fails(member, "absent0", "start", "web")
    latest, = problems(member, "autostart")
    assert "absent0" in latest, (first_error, latest)


main()
