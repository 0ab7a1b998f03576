"""Steps that take an instance with its volumes to a second server, and back."""
from harness import PASSWORD
from namespaces import NETWORK
from random_session import COMMAND_SECONDS

from . import actions, checks, guests, instance_steps, names
from .model import visible_files
from .session import require, step

INDEX = 4  # of its host
VISITOR = "far:visitor"


def covey(walk, line, *arguments):
    """Only a client on one of the hosts can reach the other server."""
    member = walk.hosts.named(walk.dice.choice(walk.members))
    walk.note(f"  {member.name}: covey {' '.join([line, *arguments])}")
    member.covey(*line.split(), *arguments, stdin="", seconds=COMMAND_SECONDS)


def second_server(walk):
    """It starts at its first use. It has one dir pool, no network, and unrelated volumes with the usual names."""
    if not walk.second_server:
        server = walk.second_server = walk.hosts.member(INDEX, f"{NETWORK}.{INDEX}", None).start().bootstrap()
        for name in names.VOLUMES:
            server.rest.post("/1.0/storage-pools/default/volumes/custom", {"name": name})
        covey(walk, f"remote add far {server.core_address} --accept-certificate --password {PASSWORD}")
    return walk.second_server


def create_profiles(walk, server, instance):
    """They have none of the disks."""
    for name in walk.rest.get(instance.url())["profiles"]:
        if f"/1.0/profiles/{name}" not in server.rest.get("/1.0/profiles"):
            server.rest.post("/1.0/profiles", {"name": name})


def transfer_options(walk):
    return f"--stateless --mode {walk.dice.choice(['pull', 'push', 'relay'])}"


def send(walk, instance):
    """Copies the instance there, or moves a copy of it. Returns the disks that were sent."""
    def transfer(verb, source):
        covey(walk, f"{verb} {source} {VISITOR} --storage default --target-project default {transfer_options(walk)}")
    if walk.dice.random() < 0.6:
        transfer("copy", instance)
        return walk.model.save(instance)
    twin = instance_steps.create_copy(walk, instance)
    checks.check_records(walk)
    actions.write(walk, twin)
    sent = walk.model.save(twin)
    actions.remove_with_volumes(walk, twin, lambda: transfer("move", twin))
    return sent


@step(2)
def visit_second_server(walk, instance):
    """The visitor writes to all its disks there, and returns as a new instance. It leaves nothing behind."""
    require(instance.kind != guests.MACHINE)
    server = second_server(walk)
    create_profiles(walk, server, instance)
    disks = send(walk, instance)
    checks.check_all(walk)

    if server.rest.get("/1.0/instances/visitor")["status"] != "Running":
        covey(walk, f"start {VISITOR}")
    covey(walk, f"exec {VISITOR} -- sh -exc", guests.comparison(instance.kind, visible_files(*disks)))
    script, results = actions.choose_changes(walk, *disks)
    covey(walk, f"exec {VISITOR} -- sh -ec", script)
    for disk, files in results.items():
        disk.store(files)

    covey(walk, f"stop --force {VISITOR}")
    back = walk.model.add_twin(*disks, place=names.place_instance(walk))
    covey(walk, f"move {VISITOR} local:{back.name} --target {back.member} --storage {back.pool} "
                f"--target-project {back.project} {transfer_options(walk)}")
    left = [one["name"] for one in server.rest.get("/1.0/storage-pools/default/volumes?recursion=1")]
    assert sorted(left) == sorted(names.VOLUMES), f"the second server still has {left}"
    actions.admit(walk, back)
