"""Steps that send requests at the same time, or requests that are refused. They leave the configuration as it was."""
import concurrent.futures
import time

import grpc

from applied import pending_items
from harness import RestError, refused
from random_session import COMMAND_SECONDS
from typed_api import Api

from . import actions, checks, guests
from .instance_steps import create_copy
from .session import require, step

SCRATCH = {"type": "disk", "source": "tmpfs:", "path": "/scratch"}
IS_MOUNTED = "grep -q ' /scratch ' /proc/mounts"
PROFILE = "/1.0/profiles/default"
# With a limit of one process, the shell could not start these.
IS_UNLIMITED = "head -c 12000000 /dev/urandom >/spare; sync -f /spare; rm /spare; sync -f /"


def settings(walk, instance):
    """The volatile keys change in the background."""
    record, profile = walk.rest.get(instance.url()), walk.rest.get(PROFILE)
    config = {key: value for key, value in record["config"].items() if not key.startswith("volatile.")}
    return config, record["devices"], record["description"], profile["config"], profile["devices"]


def wait_until_applied(walk, instance):
    checks.eventually(walk, f"the pending changes of {instance.name}",
                      lambda: walk.rest.get(instance.url()).get("pending_changes"))


@step(2, ceph=False)
def refused_change(walk, instance):
    """A valid limit, device and size come with one thing that the check, or only the host's attempt, refuses."""
    require(instance.kind != guests.MACHINE)
    actions.start(walk, instance)
    before = settings(walk, instance)
    root = walk.rest.get(instance.url())["expanded_devices"]["root"]
    change = {"description": "refused", "config": {"limits.processes": "1"}, "devices": {"scratch": SCRATCH}}
    url, fault = walk.dice.choice([
        (PROFILE, {"config": {"limits.cpu": "0,900"}}),
        (instance.url(), {"config": {"limits.cpu": "0,900"}}),
        (instance.url(), {"devices": {"lost": {"type": "disk", "source": "/no/such/directory", "path": "/lost"}}}),
        (instance.url(), {"devices": {"taken": {"type": "proxy", "connect": "tcp:127.0.0.1:80",
                                                "listen": f"tcp:{walk.hosts.named(instance.member).address}"}}})])
    if url != PROFILE:
        change["devices"]["root"] = root | {"size": "10MiB"}
    if "taken" in fault.get("devices", ()):  # this limit is in effect until the change is withdrawn
        change["config"] = {"limits.processes": "500"}
    for field, value in fault.items():
        change[field] = change[field] | value
    try:
        walk.request("PATCH", url, change)
    except RestError as error:
        walk.note(f"    {error.text}")
    else:
        raise AssertionError("the change was accepted")
    assert settings(walk, instance) == before, (settings(walk, instance), before)
    actions.run_script(walk, instance, f"if {IS_MOUNTED}; then exit 1; fi; {IS_UNLIMITED}")


@step(1, ceph=False)
def pending_device(walk, instance):
    """A profile gets a device that cannot start. It stays pending, and holds up no other request."""
    require(instance.kind != guests.MACHINE)
    actions.start(walk, instance)
    before, profile = settings(walk, instance), walk.new_name("p")
    walk.request("POST", "/1.0/profiles", {"name": profile})
    walk.covey(f"profile add {instance} {profile}")
    result = walk.attempt(f"profile device add {profile} taken proxy connect=tcp:127.0.0.1:80"
                          f" listen=tcp:{walk.hosts.named(instance.member).address}")
    assert "still saved" in result.stderr, result
    lines = [f"restart --force {instance}", f"config set {instance} limits.processes=500",
             f"config device add {instance} scratch disk source=tmpfs: path=/scratch"]
    for line in walk.dice.sample(lines, len(lines)):
        walk.covey(line)
        checks.eventually(walk, f"the pending items of {instance.name}",
                          lambda: set(pending_items(walk.rest.get(instance.url()))) ^ {"taken"})
        actions.write(walk, instance)
    actions.run_script(walk, instance, IS_MOUNTED)
    for line in (f"config device remove {instance} scratch", f"config unset {instance} limits.processes",
                 f"profile remove {instance} {profile}", f"profile delete {profile}"):
        walk.covey(line)
    wait_until_applied(walk, instance)
    assert settings(walk, instance) == before, (settings(walk, instance), before)


def send_together(walk, requests):
    """Returns the names of those that have succeeded. A request may only fail because its object stayed busy."""
    members = {name: walk.hosts.named(walk.dice.choice(walk.members)) for name in requests}
    walk.note(f"  together: {', '.join(f'{name} on {member.name}' for name, member in members.items())}")
    with concurrent.futures.ThreadPoolExecutor(len(requests)) as pool:
        results = {name: pool.submit(members[name].rest.call, *request, timeout=COMMAND_SECONDS)
                   for name, request in requests.items()}
    errors = {name: result.exception() for name, result in results.items() if result.exception()}
    for name, error in errors.items():
        assert isinstance(error, RestError) and "busy" in error.text, f"{name}: {error!r}"
    return set(requests) - set(errors)


@step(2, ceph=False)
def concurrent_requests(walk, instance):
    """Each request that succeeds has its whole effect, and each other one has none."""
    require(instance.kind != guests.MACHINE)
    actions.start(walk, instance)
    before, snapshot = settings(walk, instance), walk.new_name("s")
    volume = walk.dice.choice(walk.model.volumes_of(instance) or [None])
    requests = {"limit": ("PATCH", instance.url(), {"config": {"limits.processes": "500"}}),
                "device": ("PATCH", instance.url(), {"devices": {"scratch": SCRATCH}}),
                "note": ("PATCH", instance.url(), {"config": {"user.note": snapshot}}),
                "profile": ("PATCH", PROFILE, {"config": {"limits.cpu.priority": "9"}}),
                "restart": ("PUT", instance.url("/state"), {"action": "restart", "force": True}),
                "snapshot": ("POST", instance.url("/snapshots"), {"name": snapshot})}
    if volume:
        requests |= {"volume note": ("PATCH", volume.url(), {"config": {"user.note": snapshot}}),
                     "volume snapshot": ("POST", volume.url("/snapshots"), {"name": f"{snapshot}v"})}
    done = send_together(walk, dict(walk.dice.sample(list(requests.items()), len(requests) - 2)))

    wait_until_applied(walk, instance)
    config, devices, *_ = settings(walk, instance)
    found = {"limit": "limits.processes" in config, "device": "scratch" in devices, "note": "user.note" in config,
             "snapshot": snapshot in checks.list_names(walk, instance, "snapshots")}
    if volume:
        found |= {"volume note": walk.rest.get(volume.url())["config"].get("user.note") == snapshot,
                  "volume snapshot": f"{snapshot}v" in checks.list_names(walk, volume, "snapshots")}
    assert found == {name: name in done for name in found}, (found, done)
    actions.run_script(walk, instance, IS_MOUNTED if "device" in done else f"if {IS_MOUNTED}; then exit 1; fi")

    if "snapshot" in done:
        walk.request("DELETE", instance.url(f"/snapshots/{snapshot}"))
    if "volume snapshot" in done:
        walk.request("DELETE", volume.url(f"/snapshots/{snapshot}v"))
    walk.request("PATCH", instance.url(), {"config": {"limits.processes": "", "user.note": ""}})
    walk.request("PATCH", PROFILE, {"config": {"limits.cpu.priority": ""}})
    if "device" in done:
        walk.covey(f"config device remove {instance} scratch")
    assert settings(walk, instance) == before, (settings(walk, instance), before)


def find_member(walk, volume):
    """After a move that may have failed."""
    listed = walk.rest.get(f"/1.0/storage-pools/{volume.pool}/volumes/custom?recursion=1&project={volume.project}")
    member, = ({one["location"] for one in listed if one["name"] == volume.name}
               - {one.member for one in walk.model.namesakes(volume)})
    return member


@step(1, ceph=False)
def stop_or_destroy_beside_requests(walk, instance):
    """StopInstance or DestroyInstance comes at a random moment of other requests for a copy of the instance."""
    require(instance.kind != guests.MACHINE)
    twin = create_copy(walk, instance)
    checks.check_records(walk)
    actions.start(walk, twin)
    method, delay = walk.dice.choice(["StopInstance", "DestroyInstance"]), walk.dice.uniform(0, 0.5)
    fields = {"force": walk.dice.random() < 0.5} if method == "StopInstance" else {}
    rivals = {"restart": ("PUT", twin.url("/state"), {"action": "restart", "timeout": 30}),
              "forced restart": ("PUT", twin.url("/state"), {"action": "restart", "force": True}),
              "limit": ("PATCH", twin.url(), {"config": {"limits.processes": "500"}}),
              "move": ("POST", f"{twin.url()}&target={walk.another(walk.members, twin.member)}",
                       {"migration": True, "live": False})}
    chosen = walk.dice.sample(list(rivals), 2)
    api = Api(walk.hosts.named(walk.dice.choice(walk.members)))
    walk.note(f"  {method} {fields} of {twin} after {delay:.2f} s of: {', '.join(chosen)}")

    def call():
        return api.call(f"Instances/{method}", name=twin.name, project=twin.project, **fields)
    with api.channel:
        operations = [walk.rest.call(*rivals[name], wait=False) for name in chosen if name != "limit"]
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            if "limit" in chosen:
                pool.submit(walk.rest.call, *rivals["limit"], timeout=COMMAND_SECONDS)
            time.sleep(delay)
            try:
                call()
            except grpc.RpcError as error:
                walk.note(f"    {error.details()}")
                assert "busy" in error.details(), error
                walk.wait_for_operations()
                call()
    walk.wait_for_operations()
    if method == "DestroyInstance":
        refused(404, "not found", walk.rest.get, twin.url())
        walk.model.instances.remove(twin)
        for volume in walk.model.volumes_of(twin):
            volume.member = find_member(walk, volume)
        for volume in walk.model.volumes_of(twin):
            actions.admit(walk, volume, keep=False)
        return
    record = walk.rest.get(twin.url())
    assert record["status"] == "Stopped", (record["status"], [one["id"] for one in operations])
    twin.running = False
    walk.model.place(twin, record["location"])
    actions.admit(walk, twin, keep=False)
