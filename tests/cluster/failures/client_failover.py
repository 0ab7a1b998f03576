"""The `covey` command, and so libcovey, continues on another member. compat/grpc_clients.py tests the packages."""
import concurrent.futures
import contextlib
import itertools
import json
import os
import pathlib
import shutil
import subprocess
import time

import harness
from crashes import allow_crashes, crash_at, wait_for_crash
from harness import Cluster, client_certificate, main, needs_covey, program, refused, test, wait_until
from host_cluster import HostCluster
from namespaces import CLIENTS, NETWORK, NetworkCluster, inside
from rest import CLOSE, EventStream
from self_signed import self_signed
from typed_api import Api, fails

SECONDS = 60
OWN_KEY = "core.bgp_routerid"


class User:
    """Has a configuration directory, and no local daemon. `launcher` precedes each command."""

    def __init__(self, name, launcher=()):
        self.name, self.launcher = name, launcher
        self.config = pathlib.Path(harness.CURRENT.dir, f"{name}.conf")
        self.environment = os.environ | {"COVEY_CONF": str(self.config), "COVEY_DIR": harness.CURRENT.dir,
                                         "COVEY_TEST_ID": harness.CURRENT.id}

    def run(self, *arguments, launcher=()):
        return subprocess.run([*self.launcher, *launcher, program("covey"), *arguments], env=self.environment,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=SECONDS, check=False)

    def covey(self, *arguments, **options):
        result = self.run(*arguments, **options)
        assert result.returncode == 0, (arguments, result.stderr)
        return result

    def fails(self, text, *arguments):
        result = self.run(*arguments)
        assert result.returncode == 1 and text in result.stderr, (arguments, result)

    def add_remote(self, member, *restrictions, name="work"):
        token = member.covey("config", "trust", "add", "--name", self.name, "-q", *restrictions).stdout.split()[-1]
        printed = self.covey("remote", "add", name, member.core_address, "--token", token).stdout
        self.covey("remote", "switch", name)
        return printed

    def known(self):
        stored, = (self.config / "members").iterdir()
        return set(stored.read_text().splitlines()[1:])

    @contextlib.contextmanager
    def monitoring(self, member):
        """Yields a function that lists the profiles whose creation the command has printed."""
        log = self.config.with_suffix(".log")
        command = [*self.launcher, program("covey"), "monitor", "--type=lifecycle", "--format=json"]
        with log.open("w") as out, subprocess.Popen(command, env=self.environment, stdout=out) as monitor:
            def created():
                assert monitor.poll() is None, "the monitor has ended"
                events = [json.loads(line)["metadata"] for line in log.read_text().split("\n")[:-1]]
                return [one["source"].rpartition("/")[2] for one in events if one["action"] == "profile-created"]
            try:
                numbers = itertools.count()  # The command does not say when it has connected.
                wait_until(lambda: member.covey("profile", "create", f"early{next(numbers)}") and created(), SECONDS,
                           "the first event")
                yield created
            finally:
                monitor.kill()


def check_substitute(user, given, others):
    listed = user.covey("profile", "list")
    assert "default" in listed.stdout and f"Note: {given.core_address} is not available" in listed.stderr, listed
    assert "default" in user.covey("query", "/1.0/profiles").stdout
    assert any(member.core_address in user.covey("ui").stdout for member in others)
    user.covey("config", "set", "user.site=east")
    user.fails("name the member as the target", "config", "set", f"{OWN_KEY}=10.0.0.1")
    user.fails(given.core_address.rpartition(":")[2], "query", "-X", "PATCH", "/1.0", "-d",
               json.dumps({"config": {OWN_KEY: "10.0.0.1"}}))
    for member in others:
        assert OWN_KEY not in member.rest.get("/1.0")["config"], member.name
    user.covey("config", "set", f"{OWN_KEY}=10.0.0.2", "--target", others[0].name)


def check_directories(user, everyone):
    """A remote of an earlier release has no stored members, and a directory may be read-only or in use."""
    shutil.rmtree(user.config / "members")
    read_only = ("unshare", "--mount", "sh", "-c", 'mount --bind -o ro "$COVEY_CONF" "$COVEY_CONF" && exec "$@"', "sh")
    assert not user.covey("profile", "list", launcher=read_only).stderr
    assert not (user.config / "members").exists()
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda _: user.covey("profile", "list"), range(6)))
    assert user.known() == everyone
    stored, = (user.config / "members").iterdir()
    stored.write_bytes(b"\xff\x00\nno address\n")
    user.covey("profile", "list")
    assert user.known() == everyone


@test(180)
def client_survives_its_member():
    """The clients have other addresses than the members use for each other. The last member joins after the remote."""
    needs_covey("covey's own client")
    cluster = Cluster(2, split=True)
    given, user = cluster[1], User("alice")
    user.add_remote(given)
    assert user.known() == {member.core_address for member in cluster}
    cluster.add(split=True).join(given)
    cluster.wait_online()
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    assert not user.covey("profile", "list").stderr
    everyone, others = {member.core_address for member in cluster}, [cluster[2], cluster[3]]
    assert user.known() == everyone
    check_directories(user, everyone)

    with user.monitoring(others[0]) as created:
        given.kill()
        user.covey("profile", "create", "later")
        wait_until(lambda: "later" in created(), SECONDS, "an event after the loss")
        assert len(created()) == len(set(created())), created()
    check_substitute(user, given, others)
    os.utime(next((user.config / "members").iterdir()), (0, 0))
    user.covey("profile", "list")
    assert user.known() >= everyone, "the address of the member that is down was forgotten"

    given.start()
    cluster.wait_online()
    assert not user.covey("profile", "list").stderr
    given.pause()  # like a loss of power: no connection is refused
    assert "later" in user.covey("profile", "list").stdout
    given.resume()


@test(240, cost="long")
def client_repeats_only_safe_writes():
    needs_covey("covey's own client")
    cluster = Cluster(3)
    cluster.import_image()
    given, host = cluster.followers()
    allow_crashes(given).restart()
    cluster.wait_online()
    user = User("alice")
    user.add_remote(given)
    crash_at(given, "config:global-stored")
    user.fails("the connection to", "config", "set", "user.site=east")
    wait_for_crash(given)

    given.start()
    cluster.wait_online()
    host.pause()
    request = json.dumps({"image": "busybox", "target": host.name})  # each new launch would generate a name
    with concurrent.futures.ThreadPoolExecutor() as pool:
        launch = pool.submit(user.covey, "rpc", "Instances/LaunchInstance", request)
        wait_until(lambda: "Creating instance" in str(given.rest.get("/1.0/operations?recursion=1")), SECONDS,
                   "the launch to begin")
        given.kill()
        host.resume()
        name = json.loads(launch.result().stdout)["name"]
    assert host.rest.get("/1.0/instances") == [f"/1.0/instances/{name}"]


@test(180, cost="long")
def client_keeps_the_timeout_of_a_wait():
    needs_covey("covey's own client")
    cluster = Cluster(3)
    cluster.import_image()
    user, (given, host) = User("alice"), cluster.followers()
    user.add_remote(given)
    host.covey("launch", "busybox", "web", "--target", host.name)
    command = Api(host).call("Instances/ExecInstance", name="web", command=["sleep", "600"])
    instance = json.dumps({"name": "web", "condition": "INSTANCE_CONDITION_STOPPED", "timeout_seconds": 20})
    with concurrent.futures.ThreadPoolExecutor() as pool:
        began = time.monotonic()
        waits = [pool.submit(user.fails, "has not stopped", "rpc", "Instances/WaitInstance", instance),
                 pool.submit(user.covey, "rpc", "Operations/WaitOperation",
                             json.dumps({"id": command.id, "timeout": "20.5"}))]
        assert not concurrent.futures.wait(waits, 15).done
        given.kill()
        for wait in concurrent.futures.as_completed(waits):
            wait.result()
            assert 20 <= time.monotonic() - began < 34
    host.covey("delete", "--force", "web")


@test(180, cost="long")
def client_tells_clusters_with_one_certificate_apart():
    needs_covey("covey's own client")
    certificate, user = self_signed("shared"), User("alice")
    servers = {"east": Cluster(1, formed=False)[1]}
    servers["west"] = harness.Member(2, servers["east"].host.rpartition(".")[0] + ".2").start()
    for name, server in servers.items():
        server.bootstrap()
        server.covey("cluster", "update-certificate", f"{certificate}.crt", f"{certificate}.key")
        user.add_remote(server, name=name)
    servers["east"].kill()
    user.covey("profile", "list", "west:")
    user.fails(f"failed to connect to {servers['east'].core_address}", "profile", "list", "east:")


@test(180, cost="slow", every_ci_run=True)
def client_leaves_a_member_without_leader():
    needs_covey("covey's own client")
    cluster = NetworkCluster(3)
    outside = ("nsenter", f"--net=/run/netns/{cluster.switch}", "--")  # no cut concerns the bridge's own host
    for network in NETWORK, CLIENTS:
        subprocess.run([*outside, "ip", "addr", "add", f"{network}.254/24", "dev", "bridge0"], check=True)
    user, (given, other) = User("alice", outside), cluster.followers()
    user.add_remote(given)
    api = Api(given)
    events, lines = (api.stream("Events/Watch", [{"type": kind}]) for kind in ("lifecycle", "logging"))
    assert not next(events).type and not next(lines).type
    numbered = EventStream(given.rest, query="&numbered=true")
    position = numbered.wait_for(lambda one: not one["type"], SECONDS)["number"]
    with user.monitoring(other) as created:
        cluster.cut(given)
        user.covey("profile", "create", "later")  # before the member knows of its state
        fails("UNAVAILABLE", "no available leader", list, events)
        wait_until(lambda: "later" in created(), SECONDS, "an event of the majority")
    assert lines.is_active()
    wait_until(lambda: "closed by the server" in str(numbered.error), SECONDS, "the end of the numbered watch")
    refused(503, "no available leader", given.rest.websocket, "/1.0/events?numbered=true")
    fails("UNAVAILABLE", "no available leader", list, api.stream("Events/Watch", [{}]))
    assert api.call("Connections/CheckConnection").cannot_serve
    assert "is not available" in user.covey("profile", "show", "later").stderr

    cluster.cut(*cluster)
    wait_until(lambda: Api(other).call("Connections/CheckConnection").cannot_serve, SECONDS, "the loss of the quorum")
    assert user.run("status").returncode == 3
    plain = EventStream(given.rest)  # It waits for a leader.
    cluster.heal()
    wait_until(lambda: not api.call("Connections/CheckConnection").cannot_serve, SECONDS, "a leader")
    assert not next(api.stream("Events/Watch", [{}])).type
    for stream in plain, EventStream(given.rest, query=f"&numbered=true&from={position}"):
        stream.wait_for(lambda one: one["type"] and one["metadata"].get("source") == "/1.0/profiles/later", SECONDS)
        stream.close()


def is_closed(watch):
    """Also answers the server's pings, without which it closes any watch."""
    try:
        while watch.receive(0.2)[0] != CLOSE:
            pass
    except TimeoutError:
        return False
    return True


@test(180, cost="slow")
def plain_watch_ends_without_leader():
    """`lxc monitor` must not stay silent. The watch of an `lxc exec` stays open, because the command continues."""
    needs_covey("LXD keeps such watches open")
    cluster = HostCluster(3)
    cluster.import_image()
    member, certificate = cluster.followers()[0], client_certificate("observer")
    member.rest.post("/1.0/certificates", {"type": "client", "certificate": harness.certificate_body(certificate)})
    member.covey("launch", "busybox", "c1", "--target", member.name)
    busy, log = member.rest.websocket("/1.0/events"), member.rest.websocket("/1.0/events?type=logging")
    with inside(member):
        idle = member.tls(certificate).websocket("/1.0/events?type=operation,lifecycle")
    member.rest.post("/1.0/instances/c1/exec", {"command": ["sleep", "600"]}, wait=False)
    while json.loads(busy.receive()[1])["metadata"].get("description") != "Executing command":
        pass
    began = time.monotonic()
    cluster.cut(member)

    def only_idle_has_ended():
        ended = is_closed(idle)
        assert not is_closed(busy) and not is_closed(log)
        return ended
    wait_until(only_idle_has_ended, SECONDS, "the end of the idle watch")
    assert time.monotonic() - began >= 30
    cluster.heal()


@test(90)
def client_starts_in_its_project():
    needs_covey("covey's own client")
    member = Cluster(1)[1]
    for project in "team", "shop":
        member.covey("project", "create", project)
        member.covey("profile", "create", f"of-{project}", "--project", project)
    alice, bob, carol = User("alice"), User("bob"), User("carol")
    assert "Using the project team" in alice.add_remote(member, "--restricted", "--projects", "team")
    assert "of-team" in alice.covey("profile", "list").stdout
    settings = alice.config / "config.yml"  # as an earlier release has stored it
    settings.write_text(json.dumps({"default-remote": "work",
                                    "remotes": {"work": {"addr": member.core_address, "protocol": "grpc"}}}))
    assert "of-team" in alice.covey("profile", "list").stdout
    alice.fails("default", "profile", "list", "--project", "default")
    assert "Using the project" in bob.add_remote(member, "--restricted", "--projects", "team,shop")
    assert "of-" in bob.covey("profile", "list").stdout
    assert "Using the project" not in carol.add_remote(member, "--restricted", "--projects", "default,team")
    assert "of-" not in carol.covey("profile", "list").stdout


main()
