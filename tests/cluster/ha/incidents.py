"""`covey status`, the doctor and the alerts show one incident for one cause, and none for a planned reboot."""
import json
import os
import re
import shutil
import signal

import grants
import replicated
from alert_receivers import WebReceiver, receiver_config
from background import SHORT_OFFLINE, speed_up
from faults import follow_fix, is_about_the_test_host, run_fix
from harness import Cluster, main, needs_covey, test, wait_until
from hidden_files import in_mounts_of

SECONDS = 120


def status(member):
    result = member.covey("status", "--format", "json", check=False)
    shown = json.loads(result.stdout)
    assert result.returncode == {"healthy": 0, "no-leader": 3}.get(shown["health"], 2), result
    return shown


def serious(report):
    return [one for one in report["incidents"] if not all(map(is_about_the_test_host, one["problems"]))]


def await_status(member, what, matches):
    def check():
        shown = status(member)
        if not matches(shown):
            raise ValueError(shown)
        return shown
    return wait_until(check, SECONDS, what, every=0.5)


def states(shown):
    return {one["name"]: one["state"] for one in shown["members"]}


def names(instances):
    return sorted(one["name"] for one in instances)


def only_incident_has(checks):
    return lambda shown: [{one["check"] for one in incident["problems"]} >= checks
                          for incident in serious(shown)] == [True]


def printed(member, command):
    text = member.covey(command, "--details", check=False).stdout
    print(text)
    return text


def add_receiver(member, web, severity):
    keys = web.keys("webhook", "/hook") | {"severity": severity}
    member.rest.patch("/1.0", {"config": receiver_config("hook", keys)})


@test(600, cost="long")
def incident_of_a_dead_host_ends_by_its_advice():
    needs_covey("LXD has no incidents")
    cluster = replicated.start_cluster(replicated.HEALING)
    asked, dead = cluster.leader(), cluster.followers()[0]
    replicated.create(dead, "db", count=1)
    dead.covey("init", "busybox", "web", "--target", dead.name, "-c", "boot.host_shutdown_timeout=1")
    dead.covey("start", "--all")
    dead.covey("replica", "update", "db")
    replicated.settle(dead)
    shown = await_status(asked, "a healthy cluster", lambda shown: shown["leader"] and not serious(shown)
                         and shown["instances"]["running"] == 2 and len(shown["pools"]) == 3
                         and all(one["cpus"] > 0 for one in shown["members"]))
    assert names(shown["instances"]["unprotected"]) == ["web"] and not shown["alerts_work"], shown
    printed(asked, "status")

    dead.kill()
    shown = await_status(asked, "one incident", lambda shown: only_incident_has(
        {"member", "instance-down", "failover"})(shown) and shown["instances"]["running"] == 1
        and names(shown["instances"]["down"]) == ["web"])
    incident, = serious(shown)
    assert incident["title"] == f"{dead.name} is offline" and incident["needs_action"], incident
    assert shown["health"] == "attention" and states(shown)[dead.name] == "offline", shown
    assert '"db" moved to' in incident["lost"][0]["text"] and "moved db to" in incident["done"][0]["text"], incident
    *steps, deletion, last = incident["steps"]
    assert last["destructive"] and "only there: web." in last["text"] and "too: db-lost." in last["text"], last
    assert f"Later writes are missing; they are on {dead.name}, in" in incident["lost"][0]["text"], incident
    assert f'When {dead.name} is back, run "covey file pull db-lost/PATH ." to copy what you need' in str(steps), steps
    assert deletion["destructive"] and '"covey delete db-lost"' in deletion["text"], deletion
    assert not any(step["destructive"] or "replica update" in step["text"] for step in steps), steps
    printed(asked, "status")
    wait_until(lambda: only_incident_has({"member", "quorum"})(asked.rest.get("/1.0/incidents")), SECONDS, "the doctor")
    printed(asked, "doctor")

    dead.start()
    await_status(asked, "the return", lambda shown: shown["leader"] and states(shown)[dead.name] == "online")
    text = wait_until(lambda: next((step["text"] for one in serious(status(asked)) for step in one["steps"]
                                    if "cluster restore" in step["text"]), None), SECONDS, "the advice to restore")
    asked.covey(*text.split('"')[1].split()[1:], "--force")
    assert "root:" in asked.covey("file", "pull", "db-lost/etc/passwd", "-").stdout
    follow_fix(asked, ends="failover")
    await_status(asked, "the end of the incident", lambda shown: not serious(shown))
    dead.covey("stop", "--all", "--force")


@test(600, cost="long")
def incident_keeps_its_lost_data_when_it_is_acknowledged():
    needs_covey("LXD has no incidents")
    cluster, web = replicated.start_cluster(replicated.HEALING), WebReceiver()
    asked, dead = cluster.leader(), cluster.followers()[0]
    asked.covey("project", "create", "team", "-c", "features.images=false", "-c", "features.profiles=false")
    projects = [("--project", name) for name in ("default", "team")]
    for project in projects:
        replicated.create(dead, "db", *project, count=1)
        dead.covey("start", "db", *project)
        dead.covey("replica", "update", "db", *project)
    replicated.settle(dead)
    add_receiver(asked, web, "moderate")
    dead.kill()
    await_status(asked, "both failovers", lambda shown: any(len(one["lost"]) == 2 for one in serious(shown)))
    wait_until(lambda: web.alerts("/hook", "failover"), 2 * SECONDS, "the alert")

    def expect_loss():
        incident, = (one for one in serious(asked.rest.get("/1.0/incidents")) if one["lost"])
        text = printed(asked, "doctor")
        assert incident["acknowledged"] and "Lost: " in text and "covey file pull db-lost/" in text, incident
        assert 'Lost: Instance "db" moved' in text and 'Lost: In project team, instance "db" moved' in text, text
        listing = re.search(r'"covey (warning list[^"]*)" has each fix', text)[1].split()
        assert "covey delete db-lost --project team" in asked.covey(*listing, "--format", "csv").stdout
        assert {"delete", "file pull"} <= {one["command"] for step in incident["steps"]
                                           for one in step.get("actions", [])}, incident
        return incident
    replicated.fails(asked, "Incident not found", "doctor", "--acknowledge", "0" * 16)
    incident, = serious(status(asked))
    assert f"  Acknowledge: covey doctor --acknowledge {incident['id']}\n" in printed(asked, "doctor")
    next(one for one in cluster.running() if one is not asked).covey("doctor", "--acknowledge", incident["id"])
    assert not expect_loss().get("closed") and all(one["acknowledged"] for one in serious(status(asked)))
    for one in status(asked)["incidents"]:  # also those about the test's host
        asked.covey("doctor", "--acknowledge", one["id"])
    assert printed(asked, "status").startswith("The cluster has only acknowledged incidents.")

    dead.start()
    cluster.wait_online()
    asked.covey("cluster", "restore", dead.name, "--force")
    wait_until(lambda: web.alerts("/hook", "member")[-1]["state"] == "ended", SECONDS, "the alert about the end")
    assert expect_loss()["closed"] and not replicated.problems(asked, "failover")
    assert not [one for message in web.messages("/hook") for one in message["alerts"] if "worse" in one["note"]]
    report = asked.covey("doctor", "--format", "json", check=False)
    assert report.returncode == (len(json.loads(report.stdout)["incidents"]) > 1), report
    for project in projects:
        asked.covey("delete", "db-lost", *project)
        dead.covey("stop", "db", "--force", *project)
    await_status(asked, "the end of the report", lambda shown: not serious(shown))


@test(300, cost="long")
def incident_of_a_dead_host_names_its_volumes():
    needs_covey("LXD has no incidents")
    speed_up()
    cluster = Cluster(3, config=SHORT_OFFLINE)
    cluster.import_image()
    asked, dead = cluster.leader(), cluster.followers()[0]
    replicated.create(dead, "db", "--volume", "data:/data", "--volume", "old:/old", count=1)
    dead.covey("replica", "update", "db")
    replicated.settle(dead)
    dead.covey("storage", "volume", "detach", "default", "old", "db")  # its copy stays until the next update
    dead.kill()
    await_status(asked, "the cost of a removal", lambda shown: any(
        "only there: the custom volume default/old. " in step["text"]
        for one in serious(shown) for step in one["steps"]))
    said = asked.covey("cluster", "remove", "--force", "--host-is-off", "--yes", dead.name, seconds=SECONDS).stderr
    assert "volumes were deleted with the member: default/old\n" in said, said


@test(600, cost="long")
def incident_of_a_reboot_begins_when_it_is_overdue():
    needs_covey("LXD has no incidents")
    speed_up(10)
    cluster, web = Cluster(3, config=SHORT_OFFLINE), WebReceiver()
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    asked, member = cluster[1], cluster[3]
    add_receiver(asked, web, "low")

    def reboot():
        member.stop(signal.SIGPWR, SECONDS)
        return await_status(asked, "the planned reboot", lambda shown: any(
            problem["check"] == "member" for one in shown["planned"] for problem in one["problems"]))
    shown = reboot()
    assert states(shown)[member.name] == "rebooting" and shown["planned"][0]["title"] == f"{member.name} is rebooting"

    def planned_report():  # Only the leader knows of the reboot, and a slow second voter costs it the quorum.
        text = printed(asked, "doctor")
        return text if "Planned: " in text else None
    assert "cluster remove" not in wait_until(planned_report, SECONDS, "the doctor")
    member.start()
    await_status(asked, "the return", lambda shown: shown["leader"] and states(shown)[member.name] == "online"
                 and not shown["planned"])

    reboot()
    asked.covey("config", "set", "cluster.reboot_timeout=1")
    wait_until(lambda: any(one["state"] == "began" and one["location"] == member.name
                           for one in web.alerts("/hook", "member")), SECONDS, "the alert")
    about = [one for one in web.alerts("/hook", "member") if one["location"] == member.name]
    assert [one["state"] for one in about] == ["began"] and not about[0]["note"], about
    titles = [one["title"] for message in web.messages("/hook") for one in message.get("incidents", [])]
    assert f"{member.name} has shut down, and has not come back" in titles, titles

    cluster[2].kill()
    shown = await_status(asked, "the lost quorum", lambda shown: shown["health"] == "no-leader")
    incident, = serious(shown)
    assert states(shown) == {"node1": "online", "node2": "silent", "node3": "silent"} and shown["alerts_work"], shown
    assert incident["check"] == "quorum" and "cluster rescue" in incident["steps"][-1]["text"], incident
    assert "cluster remove" not in printed(asked, "doctor") and "no leader" in printed(asked, "status")

    cluster[2].start()
    shown = await_status(asked, "only the overdue member", lambda shown: shown["leader"] and [
        one["members"] for one in serious(shown) if one["check"] == "member"] == [[member.name]])
    offline, = (one for one in serious(shown) if one["check"] == "member")
    run_fix(asked, offline["problems"][0], "--yes", ends="member")
    await_status(asked, "its removal", lambda shown: shown["leader"] and member.name not in states(shown)
                 and all(one["check"] != "member" for one in shown["incidents"]))


@test(300, cost="long")
def incident_of_a_pool_is_sent_again_when_it_is_full():
    needs_covey("LXD has no incidents")
    speed_up(10)
    member, web = Cluster(0, formed=False).add(start=False), WebReceiver()
    member.launcher = ("unshare", "--mount", "--propagation", "slave")
    member.start()
    member.rest.patch("/1.0", {"config": {"core.https_address": member.address}})
    disk = f"{member.dir}.small"
    os.mkdir(disk)
    in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=100m", "tmpfs", disk)
    in_mounts_of(member, "mkdir", f"{disk}/pool")
    member.covey("storage", "create", "small", "dir", f"source={disk}/pool")
    add_receiver(member, web, "moderate")

    def sent():
        member.rest.get("/1.0/incidents")  # runs the checks
        return [(one["state"], one["severity"]) for one in web.alerts("/hook", "pool") if "small" in one["entity_url"]]
    in_mounts_of(member, "fallocate", "-l", "95m", f"{disk}/first")
    wait_until(lambda: sent() == [("began", "moderate")], SECONDS, "the first alert", every=0.5)
    warning, = (one for one in member.rest.get("/1.0/warnings?recursion=1") if "small" in one["entity_url"])
    member.covey("warning", "ack", warning["uuid"])
    assert [one["acknowledged"] for one in serious(status(member))] == [True]

    in_mounts_of(member, "sh", "-c", f"cat /dev/zero >{disk}/second || true")
    wait_until(lambda: sent() == [("began", "moderate"), ("began", "high")], SECONDS, "the second alert", every=0.5)
    shown = await_status(member, "one incident", only_incident_has({"pool", "pool-write"}))
    incident, = serious(shown)
    assert incident["title"] == "Storage pool is short of space (small)" and not incident["acknowledged"], incident
    assert incident["steps"][-1]["destructive"] and not shown["clustered"], shown
    assert "Enlarge its disk" in incident["steps"][0]["text"], incident
    printed(member, "doctor")

    in_mounts_of(member, "rm", f"{disk}/first", f"{disk}/second")
    wait_until(lambda: not serious(member.rest.get("/1.0/incidents")), SECONDS, "the end", every=0.5)


@test(300, cost="long")
def incident_of_a_full_loop_file_ends_by_its_advice():
    needs_covey("LXD has no incidents")
    member = Cluster(1)[1]
    member.covey("storage", "create", "small", "btrfs", "size=300MiB")
    pool = f"{member.dir}/storage-pools/small"
    in_mounts_of(member, "sh", "-c", f"fallocate -l $(($(stat -f -c '%a * %S' {pool}) * 95 / 100)) {pool}/filler"
                 f" && sync -f {pool}")
    printed(member, "doctor")
    follow_fix(member, ends="pool", about="pool small is", **{"size=SIZE": "size=600MiB"})


@test(120, cost="long")
def incident_of_an_oversized_pool_is_foretold():
    needs_covey("LXD does not warn")
    member = Cluster(1)[1]
    size = (shutil.disk_usage(member.dir).total >> 30) + 1
    said = member.covey("storage", "create", "huge", "btrfs", f"size={size}GiB").stderr
    assert f"a size of {size}.0 GiB, but the host's disk has only" in said, said
    member.covey("storage", "delete", "huge")
    assert not member.covey("storage", "create", "small", "btrfs", "size=300MiB").stderr


def unchecked(shown):
    return [(one["name"], one["location"]) for one in shown["unchecked_pools"]]


@test(300, cost="long")
def status_names_the_pools_that_it_could_not_check():
    needs_covey("LXD has no status")
    cluster = Cluster(3, config={"cluster.offline_threshold": "600"})
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    asked, broken, frozen = cluster
    source = f"{broken.dir}.disk"
    os.mkdir(source)
    for one in cluster:
        asked.covey("storage", "create", "extra", "dir", *[f"source={source}"] * (one is broken), "--target", one.name)
    asked.covey("storage", "create", "extra", "dir")
    await_status(asked, "all pools", lambda shown: len(shown["pools"]) == 6 and not unchecked(shown)
                 and not shown["incomplete"])

    broken.stop()
    os.rename(source, f"{source}.away")
    broken.start()
    await_status(asked, "the failed pool", lambda shown: unchecked(shown) == [("extra", broken.name)]
                 and "is not available" in shown["unchecked_pools"][0]["reason"]
                 and "storage pools" in shown["incomplete"])
    wait_until(lambda: f"Not checked: pool extra on {broken.name}: " in printed(asked, "status"), SECONDS, "the text")

    frozen.pause()
    try:
        await_status(asked, "the pools of the silent member", lambda shown: len(shown["pools"]) == 3 and unchecked(
            shown) == [("default", frozen.name), ("extra", broken.name), ("extra", frozen.name)])
        broken.pause()
        shown = await_status(asked, "the lost quorum", lambda shown: shown["health"] == "no-leader")
        assert list(states(shown).values()) == ["online", "silent", "silent"], shown
    finally:
        broken.resume()
        frozen.resume()


@test(120)
def status_shows_a_restricted_client_only_its_projects():
    needs_covey("LXD has no status")
    member = Cluster(1)[1]
    member.covey("project", "create", "shop", "-c", "features.profiles=false")
    for project in ("default", "shop"):
        member.covey("init", "--empty", f"of-{project}", "--project", project)
    add_receiver(member, WebReceiver(), "high")
    shown = status(member)
    assert names(shown["instances"]["unprotected"]) == ["of-default", "of-shop"] and shown["alerts_work"], shown
    shown = grants.holder(member, "clerk", {"shop": "viewer"}).client(member).get("/1.0/status")
    assert shown["restricted"] and shown["instances"]["total"] == 1 and "of-default" not in json.dumps(shown), shown
    assert not (shown["incidents"] or shown["receivers"] or shown["health"]) and states(shown) == {"node1": "online"}
    replicated.fails(member, "covey info web", "status", "web")
    replicated.fails(member, "use table, json or yaml", "doctor", "--format", "csv")


main()
