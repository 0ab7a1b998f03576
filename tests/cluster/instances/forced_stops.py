"""A forced stop ends the shutdown that a move, an evacuation or a restore is waiting for. That operation then
completes, and the instance stays stopped."""
import os

import machines
from crashes import allow_crashes, continue_to, waiting_at
from harness import Cluster, main, needs_covey, test, wait_until
from s3_server import S3Server
from slow_guests import SECONDS, launch, make_share, power, state

PATIENT = {"boot.host_shutdown_timeout": "3600"}
FORCED_STOP = {"action": "stop", "force": True}


def create_cluster(count, backups=False):
    needs_covey("crash points")
    cluster = Cluster(0, formed=False)
    for _ in range(count):
        allow_crashes(cluster.add(start=False)).start()
    cluster.form(config=S3Server(f"{cluster.prefix}.50").config("off") if backups else {})
    cluster.import_image()
    return cluster


def finish(member, operation, name):
    member.rest.wait(f"/1.0/operations/{operation['id']}")
    assert (state(member, name)["status"], power(member, name)) == ("Stopped", "STOPPED")


def stop_during(member, share, name, method, path, body):
    """Sends the request, and the forced stop once the guest has ignored the request to halt."""
    operation = member.rest.call(method, path, body, wait=False)
    wait_until(lambda: os.path.exists(f"{share}/{name}.asked"), SECONDS, f"the halt signal of {name}")
    member.rest.put(f"/1.0/instances/{name}/state", FORCED_STOP)
    finish(member, operation, name)


@test(180, cost="long")
def forced_stop_ends_the_shutdown_of_a_move():
    cluster = create_cluster(2)
    one, two = cluster[1], cluster[2]
    share = make_share(one)
    launch(one, "moved", share, PATIENT | {"cluster.evacuate": "migrate"})
    stop_during(one, share, "moved", "POST", f"/1.0/instances/moved?target={two.name}",
                {"name": "moved", "migration": True, "live": False})
    assert one.rest.get("/1.0/instances/moved")["location"] == two.name

    for way in ("stop", "migrate"):
        launch(two, way, share, PATIENT | {"cluster.evacuate": way})
        stop_during(one, share, way, "POST", f"/1.0/cluster/members/{two.name}/state", {"action": "evacuate"})
        one.rest.post(f"/1.0/cluster/members/{two.name}/state", {"action": "restore"})
    for name in ("moved", "stop", "migrate"):
        assert state(one, name)["status"] == "Stopped"
        one.rest.put(f"/1.0/instances/{name}/state", {"action": "start"})


@test(180, cost="long")
def forced_stop_ends_the_shutdown_of_a_restore():
    member = create_cluster(1, backups=True)[1]
    share = make_share(member)
    requests = {"restored": ("PUT", "/1.0/instances/restored", {"restore": "first"}),
                "recovered": ("POST", "/1.0/backup-targets/off/recover", {"source": "recovered", "in_place": True})}
    for name, request in requests.items():
        launch(member, name, share, PATIENT)
        member.covey("snapshot", name, "first")
        member.covey("backup", "create", "off", name)
        member.covey("exec", name, "--", "touch", "/root/later", stdin="")
        stop_during(member, share, name, *request)
        member.covey("start", name)
        member.covey("exec", name, "--", "test", "!", "-e", "/root/later", stdin="")


@test(300, cost="long", needs="machine")
def forced_stop_overtakes_the_shutdown_of_a_machine():
    """The host receives the restore's stop last, and refuses it. The later request also wins over the saved state,
    even after a restart of the daemon."""
    member = create_cluster(1)[1]
    machines.allow_emulation(member)
    member.rest.post("/1.0/instances", {
        "name": "v1", "type": "virtual-machine", "source": {"type": "none"}, "start": True,
        "config": machines.BIOS | PATIENT | {"limits.memory": "128MiB"},
        "devices": {"root": {"type": "disk", "path": "/", "pool": "default", "size": "16MiB"}}})
    member.covey("snapshot", "v1", "warm", "--stateful")
    body = {"restore": "warm", "stateful": True}
    with waiting_at(member, "shutdown:begun",
                    lambda: member.rest.put("/1.0/instances/v1", body, wait=False)) as restore:
        member.rest.put("/1.0/instances/v1/state", FORCED_STOP)
        continue_to(member, "restore:done")
        member.kill()
    finish(member.start(), restore, "v1")
    member.rest.put("/1.0/instances/v1", body)
    assert state(member, "v1")["status"] == "Running"


main()
