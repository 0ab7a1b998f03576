"""A change that covey makes to a stopped instance reaches its replicas, and its failover waits until then."""
import concurrent.futures
import contextlib
import pathlib
from collections.abc import Callable, Iterator

import harness
import leftovers
import sftp_client
from crashes import allow_crashes, waiting_at
from harness import Member, main, test, wait_until
from replicated import HEALING, SECONDS, create, forecast, locations, problems, settle, start_cluster, wait_for_updates
from sftp_client import Sftp, text

INSTANCE, VOLUME = "/1.0/instances/db", "/1.0/storage-pools/default/volumes/custom/data"
NEVER = ("-c", "replica.schedule=@never")  # so that only the scenario's own updates end a suspension


def create_database(home: Member, *options: str) -> None:
    create(home, "db", "-c", "volumes.follow=true", *options, count=1)
    home.covey("storage", "volume", "create", "default", "data", "--target", home.name)
    home.covey("storage", "volume", "attach", "default", "data", "db", "/data")


def push(member: Member, path: str, content: str = "new") -> None:
    member.covey("file", "push", "-", path, stdin=content)


class Watch:
    """Reads from the forecast whether an instance would wait for its member."""

    def __init__(self, asked: Member, home: Member, name: str = "db") -> None:
        self.asked, self.home, self.name = asked, home, name

    def fate(self) -> dict:
        return forecast(self.asked, self.home)[self.name]

    def update(self) -> None:
        self.asked.covey("replica", "update", self.name)
        wait_until(lambda: self.fate()["fails_over"], SECONDS, "a possible failover")

    def waits(self, what: str) -> None:
        fate = self.fate()
        assert not fate["fails_over"] and "waits for its host" in fate["reason"], (what, fate)

    @contextlib.contextmanager
    def notices(self, what: str) -> Iterator[None]:
        yield
        self.waits(what)
        self.update()

    def notices_commands(self, *commands: str) -> None:
        for command in commands:
            with self.notices(command):
                self.asked.covey(*command.split(), stdin="properties: {note: new}\n")


def check_sessions(watch: Watch, url: str) -> None:
    with Sftp(watch.asked, url) as session:
        handle = session.open("/log", sftp_client.REPLACING)
        watch.waits("a new file")
        watch.update()  # the session survives it
        assert session.call(sftp_client.LSTAT, text("/log")) and session.read("/kept") == "new"
        assert watch.fate()["fails_over"], "a session has only read"
        changes: dict[str, Callable[[], object]] = {
            "a write to an open file": lambda: session.call(sftp_client.WRITE, handle, bytes(8), text("line")),
            "a mode": lambda: session.call(sftp_client.SETSTAT, text("/log"), b"\0\0\0\4\0\0\1\0"),
            "a rename": lambda: session.call(sftp_client.RENAME, text("/log"), text("/old")),
            "a removal": lambda: session.call(sftp_client.REMOVE, text("/old"))}
        for what, change in changes.items():
            with watch.notices(what):
                change()


def check_reads(watch: Watch) -> None:
    first = watch.asked
    first.covey("file", "pull", "db/kept", "-")
    first.covey("file", "pull", "db/data/kept", "-")
    first.covey("storage", "volume", "file", "pull", "default", "data/kept", "-")
    first.covey("config", "metadata", "show", "db")
    first.covey("config", "set", "db", "user.note=read")
    assert first.covey("file", "push", "-", "db/missing/file", stdin="", check=False).returncode != 0
    first.covey("export", "db", str(pathlib.Path(harness.CURRENT.dir, "db.tar.gz")))
    assert watch.fate()["fails_over"], watch.fate()


@test(600, cost="costly")
def each_write_to_a_stopped_instance_suspends_its_failover() -> None:
    first, _, home = start_cluster(HEALING)
    create_database(home, *NEVER)
    watch = Watch(first, home)
    watch.update()
    with watch.notices("a push before the first start"):
        push(first, "db/kept")
    first.covey("start", "db")
    first.covey("stop", "--force", "db")
    first.covey("snapshot", "db", "before")
    first.covey("storage", "volume", "snapshot", "default", "data", "before")
    watch.update()
    with watch.notices("a push to the attached volume"):
        push(first, "db/data/kept")
    check_reads(watch)
    check_sessions(watch, INSTANCE)
    check_sessions(watch, VOLUME)
    first.covey("init", "busybox", "other", "--target", home.name)
    first.covey("storage", "volume", "create", "default", "spare", "--target", home.name)
    watch.notices_commands(
        "file create db/directory/", "file delete db/kept", "storage volume file push - default data/more",
        "storage volume file delete default data/more", "config template create db extra", "config metadata edit db",
        "config template delete db extra", "snapshot restore db before", "storage volume restore default data before",
        "storage volume copy default/spare default/data --refresh --replace")
    for command in "storage volume set default data size=50MiB", "config device override db root size=1GiB":
        with watch.notices(command):
            first.lxc(*command.split())  # covey refuses these sizes, because the pool has no quotas
    first.covey("snapshot", "delete", "db", "before")
    watch.notices_commands("rebuild busybox db")
    with watch.notices("a write while the volume was detached"):
        first.covey("storage", "volume", "detach", "default", "data", "db")
        first.covey("storage", "volume", "attach", "default", "data", "other", "/data")
        first.covey("start", "other")
        first.covey("delete", "--force", "other")
        first.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    create(home, "twin", *NEVER, count=1)
    twin = Watch(first, home, "twin")
    twin.update()
    create(home, "origin", *NEVER, count=1)
    twin.notices_commands("copy origin twin --refresh --replace")


@test(300)
def write_during_an_update_keeps_the_failover_suspended() -> None:
    cluster = start_cluster(HEALING)
    for member in cluster:
        allow_crashes(member).restart()
        cluster.wait_online()
    leader, (other, home) = cluster.leader(), cluster.followers()
    create(home, "db", *NEVER, count=2)
    watch = Watch(other, home)
    watch.update()
    settle(other)
    wait_for_updates(other)
    push(other, "db/first")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(leader, "replica:fetched",
                        lambda: pool.submit(other.covey, "replica", "update", "db")) as update:
            push(other, "db/second")
        update.result()
    watch.waits("a push after the update's snapshot")
    leader.kill()
    leader.start()
    cluster.wait_online()
    wait_until(lambda: "waits for its host" in watch.fate()["reason"], SECONDS, "the new leader's forecast")
    watch.update()


@test(300)
def failover_keeps_changes_to_stopped_instances() -> None:
    first, _, home = start_cluster(HEALING)
    create_database(home)
    create(home, "behind", *NEVER, count=1)
    first.covey("replica", "update", "behind")
    push(first, "db/state", "good")
    first.covey("snapshot", "db", "before")
    push(first, "db/state", "broken")
    settle(first)
    first.covey("snapshot", "restore", "db", "before")
    push(first, "db/data/order", "paid")
    push(first, "behind/order", "paid")
    wait_until(lambda: forecast(first, home)["db"]["fails_over"], SECONDS, "the automatic update")
    leftovers.power_off(home)
    wait_until(lambda: locations(first)["db"] != home.name, SECONDS, "the failover")
    assert first.covey("file", "pull", "db/state", "-").stdout == "good"
    assert first.covey("file", "pull", "db/data/order", "-").stdout == "paid"
    wait_until(lambda: problems(first, "failover-suspended"), SECONDS, "the doctor's report")
    assert locations(first)["behind"] == home.name


@test(300, cost="long", needs="machine")
def write_to_a_stopped_machine_suspends_its_failover() -> None:
    first, _, home = cluster = start_cluster(HEALING)
    for member in cluster:
        member.rest.patch("/1.0", {"config": {"vm.emulation": "true"}})
    first.covey("init", "db", "--empty", "--vm", "--target", home.name, "-c", "replica.members=1", *NEVER,
                "-d", "root,size=16MiB")
    first.covey("storage", "volume", "create", "default", "disk", "size=8MiB", "--type", "block", "--target", home.name)
    first.covey("storage", "volume", "attach", "default", "disk", "db")
    first.covey("snapshot", "db", "before")
    first.covey("storage", "volume", "snapshot", "default", "disk", "before")
    watch = Watch(first, home)
    watch.update()
    watch.notices_commands("snapshot restore db before", "storage volume restore default disk before",
                           "config device set db root size=32MiB", "storage volume set default disk size=16MiB")


main()
