"""A rehearsal proves a backup in an isolated copy, reports the truth, and leaves nothing behind."""
import json
import os
import pathlib
import re
import subprocess

import harness
import machines
from background import SHORT_OFFLINE, speed_up
from clock import Clock
from crashes import allow_crashes, crash_at, wait_for_crash
from faults import follow_fix
from harness import Cluster, main, needs_covey, refused, test, wait_until
from oci_images import application_file
from restic_program import use_restic
from s3_server import ENCRYPTION_KEY

SECONDS = 90
REHEARSE = "/1.0/backup-targets/off/rehearse"
FAILED = "Rehearsal of a backup has failed"


def prepare(count, archive_format="archive", config=None, clock=None):
    needs_covey("LXD has no rehearsals")
    speed_up(10)
    directory = pathlib.Path(harness.CURRENT.dir, "target")
    directory.mkdir()
    (directory / "covey-backup-target").touch()
    cluster = Cluster(0, formed=False)
    for _ in range(count):
        member = allow_crashes(cluster.add(start=False))
        member.extra_environment |= {"COVEY_TEST_CLOCK_OFFSET_S": f"@{clock.path}"} if clock else {}
        member.start()
    keys = {"directory": str(directory), "encryption_key": ENCRYPTION_KEY, "format": archive_format}
    cluster.form(config={f"backups.target.off.{key}": value for key, value in keys.items()} | (config or {}))
    return cluster, directory


def rehearse(member, *arguments, **options):
    return member.covey("backup", "rehearse", "off", *arguments, **options).stdout


def fails(member, text, *arguments):
    result = member.covey("backup", "rehearse", "off", *arguments, check=False)
    assert result.returncode == 1 and text in result.stderr, (arguments, result.stdout, result.stderr)


def conditions(member):
    return [one["last_message"] for one in member.rest.get("/1.0/warnings?recursion=1")
            if one["type"] == FAILED and one["status"] != "resolved"]


def restored(member):
    """The names of the instances that the leader's metrics show as restored."""
    metrics = member.rest.request("GET", "/1.0/metrics").body.decode()
    return set(re.findall(r'^covey_rehearsal_age_seconds\{.*name="(.*?)"', metrics, re.MULTILINE))


def traces(cluster):
    """The projects, volumes and scratch files of all members."""
    patterns = ("storage-pools/*/containers/*", "storage-pools/*/virtual-machines/*", "storage-pools/*/custom/*",
                "logs/rehearsal*", "backups/*/*")
    return ({str(path) for member in cluster for one in patterns for path in pathlib.Path(member.dir).glob(one)}
            | set(cluster.running()[0].rest.get("/1.0/projects")))


def wait_until_gone(cluster, before):
    before = {one for one in before if "/.tmp-gone-" not in one}  # deleted earlier, and still being removed

    def gone():
        if traces(cluster) != before:
            raise ValueError(traces(cluster) ^ before)
        return True
    wait_until(gone, SECONDS, "nothing to be left of the rehearsal", every=0.3)


def begin(member, name, **fields):
    """Starts a rehearsal that succeeds when /go exists in the copy. Returns the operation's URL."""
    reply = member.rest.request("POST", REHEARSE, {"instance": name, "command": "test -e /go"} | fields)
    assert reply.code == 202, reply.body
    return reply.json["operation"]


def wait_for_copy(member, operation, other_than=None):
    """Returns the operation's metadata when its copy runs."""
    def runs():
        metadata = member.rest.get(operation)["metadata"] or {}
        return metadata.get("stage") == "checking" and metadata["temporary_project"] != other_than and metadata
    return wait_until(runs, SECONDS, "the copy to run", every=0.2)


def finish(member, operation, name, project):
    member.rest.post(f"/1.0/instances/{name}/files?project={project}&path=/go", b"")
    assert member.rest.get(f"{operation}/wait", timeout=SECONDS)["status"] == "Success"


def launch_with_volume(member, name, *arguments):
    member.covey("launch", "busybox", name, *arguments)
    place = member.rest.get(f"/1.0/instances/{name}")["location"]
    member.covey("storage", "volume", "create", "default", "data", "snapshots.schedule=@yearly", "--target", place)
    member.covey("storage", "volume", "attach", "default", "data", name, "/data")
    member.covey("exec", name, "--", "sh", "-c", "echo root >/note; echo volume >/data/note")


def check_copy(member, directory, project):
    copy = member.rest.get(f"/1.0/instances/web?project={project}")
    assert set(copy["expanded_devices"]) == {"root", "data", "scratch"} and not copy["profiles"], copy
    keys = set(copy["expanded_config"])
    assert {"limits.processes", "environment.COLOUR"} <= keys and not keys & {
        "security.privileged", "security.protection.delete", "backups.schedule", "snapshots.schedule", "raw.lxc"}, keys
    script = ("ls /sys/class/net; cat /note /data/note; ls /host/files; test -c /dev/mine && echo device; "
              "echo copy >/data/note; awk '{print $2 != 0}' /proc/self/uid_map")
    seen = member.covey("exec", "web", "--project", project, "--", "sh", "-c", script).stdout.split()
    assert seen == ["lo", "root", "volume", "1"], seen
    volume = member.rest.get(f"/1.0/storage-pools/default/volumes/custom/data?project={project}")
    assert volume["config"]["snapshots.schedule"] == "@never"
    for command in ("backup create off web", "config device add web eth0 nic nictype=p2p"):
        assert member.covey(*command.split(), "--project", project, check=False).returncode == 1

    member.covey("profile", "create", "newer")  # so that the configuration is stored again
    member.covey("backup", "create", "off", "--database")
    catalog = member.covey("backup", "decrypt", str(max(directory.glob("*/configuration/*"))), "-", "--key-file", "-",
                           stdin=ENCRYPTION_KEY).stdout
    assert "newer" in catalog and project not in catalog and len(json.loads(catalog)["instances"]) == 1


@test(240, cost="long")
def rehearsal_is_isolated():
    cluster, directory = prepare(1)
    member = cluster[1]
    cluster.import_image()
    host_directory = pathlib.Path(harness.CURRENT.dir, "host")
    (host_directory / "secret").mkdir(parents=True)
    member.covey("profile", "set", "default", "limits.processes=200", "backups.schedule=@yearly", "backups.target=off")
    member.covey("profile", "device", "add", "default", "eth0", "nic", "nictype=p2p")
    launch_with_volume(member, "web", "-c", "security.privileged=true", "-c", "security.protection.delete=true",
                       "-c", "environment.COLOUR=green", "-c", "snapshots.schedule=@yearly",
                       "-c", "raw.lxc=lxc.tty.max = 1")
    for device in (["host", "disk", f"source={host_directory}", "path=/host/files"],
                   ["mine", "unix-char", "source=/dev/zero", "path=/dev/mine"],
                   ["scratch", "disk", "source=tmpfs:", "path=/scratch"],
                   ["port", "proxy", f"listen=tcp:{member.host}:8080", "connect=tcp:127.0.0.1:80"]):
        member.covey("config", "device", "add", "web", *device)
    fails(member, "no backup", "web")
    assert conditions(member)
    member.covey("backup", "create", "off", "web")
    member.covey("exec", "web", "--", "sh", "-c", "echo later >/note; echo later >/data/note")
    before = traces(cluster)

    operation = begin(member, "web")
    project = wait_for_copy(member, operation)["temporary_project"]
    waiting = begin(member, "web")
    check_copy(member, directory, project)
    assert member.rest.get(waiting)["metadata"]["stage"] == "waiting" and not restored(member)
    finish(member, operation, "web", project)
    wait_for_copy(member, waiting)
    member.rest.delete(waiting)
    assert member.rest.get(f"{waiting}/wait", timeout=SECONDS)["status"] == "Cancelled"
    wait_until_gone(cluster, before)
    assert member.covey("exec", "web", "--", "cat", "/note", "/data/note").stdout.split() == ["later", "later"]
    assert not conditions(member)
    wait_until(lambda: restored(member) == {"web"}, SECONDS, "the metric", every=0.5)

    for field, value in (("instance", "a/b"), ("command", "'open"), ("command", " "), ("command", "a" * 1000000),
                         ("timeout", -1)):
        refused(400, field, member.rest.post, REHEARSE, {"instance": "web", field: value})
    fails(member, "no backup", "absent")
    assert not conditions(member)
    fails(member, "ends with: no such table", "web", "--timeout", "3", "--command",
          "sh -c 'echo no such table >&2; exit 3'")
    assert "status 3" in conditions(member)[0] and "status 3" in member.admin("doctor", check=False).stdout
    assert "no such table" not in conditions(member)[0], "viewers can read that"
    fails(member, "has not ended", "web", "--timeout", "1", "--command", "sleep 600")
    volume_backup, = directory.glob("*/volume/*/*/data/*")
    sealed = volume_backup.read_bytes()
    volume_backup.write_bytes(sealed[:-1] + bytes([sealed[-1] ^ 1]))
    fails(member, "damaged", "web")
    volume_backup.unlink()
    fails(member, "no backup of the attached volume default/data", "web")
    member.covey("storage", "volume", "set", "default", "data", "backups.schedule=@never")
    follow_fix(member, "--command", "test ! -e /data/note", ends="rehearsal", does="backup rehearse")
    wait_until_gone(cluster, before)
    member.covey("config", "unset", "web", "security.protection.delete")
    member.covey("delete", "--force", "web")
    member.covey("init", "busybox", "web")
    fails(member, "no backup", "web", "--command", "true")  # the target has only that of the deleted instance


@test(240, cost="costly")
def rehearsal_of_applications():
    """In the other format. The backups are of a project that no longer exists."""
    use_restic()
    cluster, _ = prepare(1, "restic")
    member = cluster[1]
    member.covey("image", "import", application_file(["sh", "-c", "test ! -e /broken || exit 7; exec sleep 600"]),
                 "--alias", "app")
    member.covey("project", "create", "team", "-c", "features.images=false", "-c", "features.profiles=false")
    team = ("--project", "team")
    for name, file in (("good", "/ready"), ("ill", "/other"), ("dead", "/broken")):
        member.covey("init", "app", name, *team, "-c", "healthcheck.command=test -e /ready",
                     "-c", "healthcheck.interval=200ms", "-c", "boot.autorestart=true")
        member.rest.post(f"/1.0/instances/{name}/files?project=team&path={file}", b"")
    member.covey("backup", "create", "off", "good", "ill", "dead", *team)
    member.covey("project", "delete", "team", "--force", stdin="yes\n")
    before = traces(cluster)
    result = member.covey("backup", "rehearse", "off", "ill", "dead", "good", *team, check=False, seconds=200)
    assert result.returncode == 1 and "good: Restored" in result.stdout and "health check" in result.stdout, result
    for text in ("ill: The application is unhealthy", "dead: The application has exited with status 7", "2 of 3"):
        assert text in result.stderr, result
    wait_until_gone(cluster, before)


@test(180)
def rehearsal_checks_for_space():
    cluster, _ = prepare(1)
    member = cluster[1]
    cluster.import_image()
    disk = pathlib.Path(harness.CURRENT.dir, "small")
    subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", "size=64m", "small", disk], check=True)
    try:
        member.covey("storage", "create", "small", "dir", f"source={disk}")
        member.covey("init", "busybox", "web", "--storage", "small")
        member.rest.post("/1.0/instances/web/files?path=/compressible", b"x" * (20 << 20))
        member.covey("backup", "create", "off", "web")
        (disk / "filler").write_bytes(bytes(25 << 20))
        fails(member, "has too little free space", "web")
        (disk / "filler").write_bytes(bytes(19 << 20))  # the copy would fit, but leave no reserve
        fails(member, "but the copy needs", "web")
        (disk / "filler").unlink()
        fails(member, "has less than 3 MiB free", "web", "--command", "sh -c 'cat /dev/zero >/all; sleep 600'")
        assert "has kept running" in rehearse(member, "web", "--timeout", "1") and not conditions(member)
        wait_until(lambda: len(harness.volumes_in(disk / "containers")) == 1, SECONDS, "the removal of the copies")
        member.covey("delete", "web")
        member.covey("storage", "delete", "small")
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


@test(240)
def rehearsals_follow_their_schedule():
    clock = Clock()
    cluster, _ = prepare(1, clock=clock)
    member = cluster[1]
    cluster.import_image()
    member.covey("profile", "set", "default", "backups.target=off", "backups.schedule=30 * * * *",
                 "backups.rehearsal.schedule=0 * * * *", "backups.rehearsal.command=true")
    for name, *keys in (("first",), ("second",), ("never", "backups.rehearsal.schedule=@never"),
                        ("lost", "backups.target=absent", "backups.schedule=@never")):
        member.covey("init", "busybox", name, *(f"-c{key}" for key in keys))
    events = member.events("lifecycle", "&all-projects=true")
    clock.next_hour()
    wait_until(lambda: conditions(member), SECONDS, "the refusal", every=0.3)
    clock.set(31)  # the others have waited for their first backup
    wait_until(lambda: restored(member) == {"first", "second"}, SECONDS, "two rehearsals", every=0.5)
    failure, = conditions(member)
    assert "absent" in failure, failure
    assert len(events.matching(lambda event: event["metadata"]["action"] == "instance-started")) == 2


@test(240)
def missed_rehearsals_are_reported():
    clock = Clock()
    cluster, _ = prepare(1, clock=clock)
    member = cluster[1]
    cluster.import_image()

    def missed():
        return {one["entity_url"].split("/")[-1] for one in member.rest.get("/1.0/warnings?recursion=1")
                if "has not taken place" in one["last_message"] and one["status"] != "resolved"}

    def known():
        return member.covey("admin", "sql", "global", "SELECT 'known=' || count(*) FROM scheduled_failures"
                            " WHERE work = 'backups.rehearsal.known'").stdout

    member.covey("profile", "set", "default", "backups.target=off", "backups.rehearsal.command=true")
    for name in ("db", "web", "later"):
        member.covey("init", "busybox", name, *["-cbackups.rehearsal.schedule=0 * * * *"] * (name != "later"))
    wait_until(lambda: "known=2" in known(), SECONDS, "the leader to know the schedules", every=0.3)
    member.stop()
    clock.next_hour(20)
    member.start()
    member.covey("config", "set", "later", "backups.rehearsal.schedule=0 * * * *")
    wait_until(lambda: "known=3" in known() and missed(), SECONDS, "the report", every=0.3)
    assert missed() == {"db", "web"} and not conditions(member), (missed(), conditions(member))

    fails(member, "has no backup", "db")
    assert missed() == {"web"}
    assert '"covey backup create off db"' in member.covey("admin", "doctor", check=False).stdout
    for name in ("db", "web"):
        member.covey("backup", "create", "off", name)
        rehearse(member, name)
    assert not missed() and not conditions(member)

    member.covey("delete", "later")
    wait_until(lambda: "known=2" in known(), SECONDS, "the deleted instance to be forgotten", every=0.3)
    events = member.events("lifecycle", "&all-projects=true")
    clock.next_hour()
    wait_until(lambda: events.matching(lambda event: event["metadata"]["action"] == "instance-started"), SECONDS,
               "a scheduled rehearsal", every=0.3)
    clock.set(20)
    member.covey("init", "busybox", "last", "-cbackups.rehearsal.schedule=0 * * * *")
    wait_until(lambda: "known=3" in known(), SECONDS, "another round", every=0.3)
    assert not missed()


@test(400, cost="long")
def rehearsal_outlives_members():
    cluster, _ = prepare(3, config=SHORT_OFFLINE)
    cluster.import_image()
    leader = cluster.leader()
    member, third = (one for one in cluster if one is not leader)
    launch_with_volume(member, "web", "--target", leader.name, "-c", "cluster.evacuate=stop")
    member.covey("backup", "create", "off", "web")
    before = traces(cluster)

    crash_at(leader, "rehearsal started")  # which leaves a running copy on a member that is down
    operation = begin(member, "web")
    wait_for_crash(leader)
    second = wait_for_copy(member, operation)
    assert second["member"] != leader.name and len(member.rest.get("/1.0/projects")) == 3
    leader.start()
    cluster.wait_online()

    member.covey("cluster", "evacuate", second["member"], "--action", "migrate", "--force")
    last = wait_for_copy(member, operation, other_than=second["temporary_project"])
    assert last["member"] != second["member"]
    finish(third, operation, "web", last["temporary_project"])
    wait_until_gone(cluster, before)
    assert not conditions(member)


@test(900, cost="long", needs="machine")
def rehearsal_of_a_machine():
    machines.need_machines()
    use_restic()
    cluster, _ = prepare(1, "restic")
    member = cluster[1]
    machines.prepare(cluster)
    machines.init(member, "vm", "-d", "root,size=160MiB")
    member.covey("storage", "volume", "create", "default", "data", "--type", "block", "size=8MiB")
    member.covey("storage", "volume", "attach", "default", "data", "vm")
    member.covey("config", "device", "add", "vm", "eth0", "nic", "nictype=p2p")
    member.covey("start", "vm")
    machines.wait_for_agent(member, "vm")
    token = os.urandom(8).hex()
    machines.shell(member, "vm", f"for disk in /dev/sd?; do [ -e ${{disk}}1 ] || echo {token} >$disk; done; sync")
    member.covey("backup", "create", "off", "vm", seconds=300)
    member.covey("stop", "--force", "vm")
    before = traces(cluster)
    script = f'[ "$(ls /sys/class/net)" = lo ] && head -qc 16 /dev/sd? | grep -q {token}'
    assert "has succeeded" in rehearse(member, "vm", "--command", f"sh -c '{script}'", seconds=400)
    assert "agent has answered" in rehearse(member, "vm", seconds=400)
    fails(member, "agent does not answer", "vm", "--timeout", "1")
    wait_until_gone(cluster, before)


main()
