"""The client packages and libcovey follow a cluster that changes, while their programs run."""
import base64
import json
import pathlib
import select
import time

import client_packages
import harness
from client_packages import run, token_naming_only
from crashes import allow_crashes, crash_at, wait_for_crash
from grants import holder
from harness import Cluster, main, test, wait_until
from namespaces import NETWORK, NetworkCluster
from step_programs import PROGRAMS, SECONDS, Program, install


def c_command(member, token):
    base = holder(member, "c", None, ("team",)).base
    return [client_packages.build_c(PROGRAMS / "steps.c"), member.core_address,
            json.loads(base64.b64decode(token))["fingerprint"],
            *(pathlib.Path(base + ending).read_text() for ending in (".crt", ".key")),
            f"{harness.CURRENT.dir}/c.conf/members"]


@test(900, real_network=True, cost="long")
def client_packages_leave_a_member_without_leader():
    """The clients are restricted to one project, which they never name."""
    examples, steps = install()
    cluster = NetworkCluster(3)
    cluster.import_image()
    outside = ["nsenter", f"--net=/run/netns/{cluster.switch}", "--"]  # no cut concerns the bridge's own host
    run(*outside, "ip", "addr", "add", f"{NETWORK}.254/24", "dev", "bridge0")
    given, other = cluster.followers()
    other.covey("project", "create", "team", "-c", "features.images=false", "-c", "features.profiles=false")
    other.covey("cluster", "set", given.name, "scheduler.instance=manual")
    tokens = {name: token_naming_only(given, name, "--restricted", "--projects", "team") for name in steps}
    callers = {Program(name, [*outside, *steps[name], f"{name}-cycle"], tokens[name]): "list" for name in steps}
    for caller in callers:
        caller.succeeds("cycle")
    assert other.rest.get("/1.0/instances?project=team") == []
    in_c = outside + c_command(given, tokens["go"])
    callers[Program("c", in_c)] = "Instances/ListInstances {}"
    watchers = [Program(name, [*outside, *examples[name], "busybox", name], tokens[name]) for name in examples]
    for watcher in watchers:
        watcher.read_until("event: instance-exec")

    new = cluster.add()
    new.join(other)
    for caller, line in callers.items():  # libcovey has no thread, and learns during a call
        wait_until(lambda: caller.name == "c" and caller.succeeds(line) or caller.knows(new), SECONDS,
                   f"{caller.name} to know the new member", every=0.5)

    cluster.cut(given)
    for caller, line in callers.items():
        caller.send(line)
    other.covey("delete", "--force", "--project", "team", *examples)
    for caller in callers:
        assert (answer := caller.read()) == "OK", (caller.name, answer)
    for watcher in watchers:
        watcher.read_until("event: instance-deleted")
    for one in *callers, *watchers:
        one.ends()

    later = {Program(name, [*outside, *steps[name], "none"], tokens[name]): "list" for name in steps}
    for caller, line in (later | {Program("c", in_c): "Instances/ListInstances {}"}).items():
        caller.succeeds(line)
        caller.ends()


@test(900, real_network=True, cost="long", needs="packages")
def client_packages_repeat_only_safe_writes():
    """A member dies while it sets a key of its own. A retry would set that key on another member."""
    _, steps = install()
    cluster = Cluster(3)
    given = allow_crashes(cluster.followers()[0])
    given.restart()
    for name, command in steps.items():
        cluster.wait_online()
        caller = Program(name, [*command, "none"], token_naming_only(given, name))
        caller.succeeds("list")
        crash_at(given, "config:global-stored")
        caller.send("set")
        assert (answer := caller.read()).upper().startswith("UNAVAILABLE"), (name, answer)
        wait_for_crash(given)
        for member in cluster.running():
            assert "core.bgp_routerid" not in member.rest.get("/1.0")["config"], (name, member.name)
        caller.succeeds("list")
        caller.ends()
        given.start()


@test(900, real_network=True, cost="long", needs="packages")
def client_packages_keep_the_timeout_of_a_wait():
    """Each wait has a timeout of 20 seconds, and loses its member after 15."""
    _, steps = install()
    cluster = Cluster(3)
    cluster.import_image()
    given, host = cluster.followers()
    host.covey("launch", "busybox", "web", "--target", host.name)
    command = host.rest.request("POST", "/1.0/instances/web/exec", {"command": ["sleep", "600"]}).metadata["id"]
    callers = {}
    for language, program in steps.items():
        for step, name, answer in ("instance", "web", "has not stopped"), ("operation", command, "OK"):
            caller = Program(f"{language}-{step}", [*program, name], token_naming_only(given, f"{language}-{step}"))
            caller.succeeds("list")
            callers[caller] = step, answer
    began = time.monotonic()
    for caller, (step, _) in callers.items():
        caller.send(step)
    outputs = [caller.process.stdout for caller in callers]
    assert not select.select(outputs, [], [], 15)[0]
    given.kill()
    assert not select.select(outputs, [], [], max(began + 19.5 - time.monotonic(), 0))[0]
    for caller, (_, answer) in callers.items():
        assert answer in (line := caller.read()) and time.monotonic() - began < 34, (caller.name, line)
    for caller in callers:
        caller.ends()
    host.covey("delete", "--force", "web")


main()
