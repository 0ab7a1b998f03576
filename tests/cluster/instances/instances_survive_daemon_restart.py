"""Containers keep running while their daemon restarts or dies, and are found again; a shutdown stops them, the next start brings them back."""
import os
import shutil
import subprocess

from harness import Cluster, execute, main, program, test, wait_until


def launch(cluster, name, target):
    cluster[1].rest.post(f"/1.0/instances?target={target}", {"name": name, "source": {"type": "image", "alias": "busybox"}})
    cluster[2].rest.put(f"/1.0/instances/{name}/state", {"action": "start", "timeout": 30})


def pid_of(member, name):
    state = member.rest.get(f"/1.0/instances/{name}/state")
    return state["pid"] if state["status"] == "Running" else 0


def kill_under_command(member, name):
    """Who runs a command by this daemon hears at once that it has died."""
    command = [program("covey"), "exec", name, "--", "sh", "-c", "echo ready; sleep 60"]
    with subprocess.Popen(command, env=member.environment(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True) as run:
        assert run.stdout.readline() == "ready\n"
        member.kill()
        _, error = run.communicate(timeout=10)
        assert run.returncode == 1 and "connection to the server was lost" in error, (run.returncode, error)


def ends_while_nobody_looks(cluster, member, name):
    """A power-off from inside is a decision: the next daemon does not start the container again, not even a replicated one."""
    rest = next(one for one in cluster if one is not member).rest
    rest.patch(f"/1.0/instances/{name}", {"config": {"replica.members": "1"}})
    rest.put(f"/1.0/instances/{name}/state", {"action": "start"})
    pid = wait_until(lambda: pid_of(member, name), 20, f"{name} running")
    execute(rest, name, ["sh", "-c", "(sleep 1; poweroff -f) >/dev/null 2>&1 &"])
    member.kill()
    wait_until(lambda: not running(pid), 20, f"{name} ended while its daemon was away")
    member.start()

    def power():
        return rest.get(f"/1.0/instances/{name}")["config"]["volatile.last_state.power"]
    wait_until(lambda: power() == "STOPPED", 40, "the leader's record of it")
    assert rest.get(f"/1.0/instances/{name}")["status"] == "Stopped"


def warning_follows(rest, name):
    """That it did not start with its member is said of it under a new name, too, and of nothing once it is deleted."""
    def told(now):
        urls = [one["entity_url"] for one in rest.get("/1.0/warnings?recursion=1")]
        return [url for url in urls if url.endswith(f"/instances/{now}")]
    wait_until(lambda: told(name), 60, "the warning")
    rest.post(f"/1.0/instances/{name}", {"name": "renamed"})
    assert told("renamed") and not told(name)
    rest.delete("/1.0/instances/renamed")
    assert not told("renamed")


def lost_last_write(cluster):
    """Deletions that have ended without a word of how: one that has removed the files goes on, the other one is taken back."""
    rest = cluster[1].rest
    for name in ("gone", "whole"):
        rest.post("/1.0/instances?target=node2", {"name": name, "source": {"type": "image", "alias": "busybox"}})
    uuid = rest.get("/1.0/instances/gone")["config"]["volatile.uuid"]
    shutil.rmtree(f"{cluster[2].dir}/storage-pools/default/containers/{uuid}")
    cluster[1].admin("sql", "global", "UPDATE instances SET phase = 2, operation = '00000000-0000-4000-8000-000000000000'"
                     " WHERE name IN ('gone', 'whole')")
    wait_until(lambda: "/1.0/instances/gone" not in rest.get("/1.0/instances"), 30, "the end of a deletion")
    wait_until(lambda: rest.delete("/1.0/instances/whole") or True, 30, "one that is whole can be deleted again")


@test(240, cost="slow")
def instances_survive_daemon_restart():
    cluster = Cluster(3)
    cluster.import_image()
    pids = {}
    for member in cluster:
        name = f"on-{member.name}"
        launch(cluster, name, member.name)
        pids[name] = wait_until(lambda: pid_of(member, name), 20, f"{name} running")
    for ending in ("stop", "kill"):
        for member in cluster:
            name = f"on-{member.name}"
            if ending == "kill":
                kill_under_command(member, name)
            else:
                member.stop()
            asked = cluster[1 if member.index != 1 else 2]
            listed = wait_until(lambda: asked.rest.get("/1.0/instances?recursion=1"), 20, "a list")
            broken = {one["name"]: one["status"] for one in listed if one["location"] != member.name and one["status"] != "Running"}
            assert not broken, f"healthy ones right after the {ending} of {member.name}: {broken}"
            with open(f"/proc/{pids[name]}/stat", encoding="utf-8") as file:
                assert file.read().rpartition(")")[2].split()[0] != "Z", f"{name} died with its daemon ({ending})"
            member.start()
            wait_until(lambda: pid_of(asked, name) == pids[name], 40, f"{name} found again with its pid after {ending}")
            code, out, _ = wait_until(lambda: execute(asked.rest, name, ["echo", "alive"]), 30, f"exec in {name}")
            assert (code, out) == (0, b"alive\n"), (code, out)

    # A stop asked after a restart works: the daemon watches containers that it did not start itself.
    cluster[3].rest.put("/1.0/instances/on-node1/state", {"action": "stop", "timeout": 30, "force": True})
    wait_until(lambda: cluster[2].rest.get("/1.0/instances/on-node1")["status"] == "Stopped", 20, "on-node1 stopped")
    # One that ends by itself is seen, too.
    execute(cluster[1].rest, "on-node2", ["sh", "-c", "(sleep 0.3; kill -9 -1; poweroff -f) >/dev/null 2>&1 &"])
    wait_until(lambda: cluster[1].rest.get("/1.0/instances/on-node2")["status"] == "Stopped", 30, "on-node2 ended by itself")
    cluster[1].rest.post("/1.0/instances?target=node3", {
        "name": "brief", "source": {"type": "image", "alias": "busybox"}, "ephemeral": True})
    cluster[1].rest.put("/1.0/instances/brief/state", {"action": "start"})
    execute(cluster[1].rest, "brief", ["sh", "-c", "(sleep 0.3; poweroff -f) >/dev/null 2>&1 &"])
    ends_while_nobody_looks(cluster, cluster[2], "on-node2")
    lost_last_write(cluster)
    wait_until(lambda: "/1.0/instances/brief" not in cluster[1].rest.get("/1.0/instances"), 30, "the end of what was ephemeral")

    member, name = cluster[3], "on-node3"
    source = f"{member.dir}.source"
    os.mkdir(source)
    cluster[1].rest.post("/1.0/instances?target=node3", {
        "name": "broken", "source": {"type": "image", "alias": "busybox"}, "config": {"boot.autostart": "true"},
        "devices": {"data": {"type": "disk", "source": source, "path": "/data"}}})
    os.rmdir(source)
    member.expected_down = True
    member.admin("shutdown", seconds=90)
    wait_until(lambda: not member.alive(), 30, "the daemon's end after shutdown")
    wait_until(lambda: not running(pids[name]), 10, f"{name} stopped by the shutdown")
    member.start()
    again = wait_until(lambda: pid_of(cluster[1], name), 60, f"{name} started again with its member")
    assert again != pids[name]
    warning_follows(cluster[1].rest, "broken")
    for name in list(pids):
        if pid_of(cluster[1], name):
            cluster[1].rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "timeout": 30, "force": True})
        cluster[1].rest.delete(f"/1.0/instances/{name}")
    assert cluster[2].rest.get("/1.0/instances") == []


def running(pid):
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
            return file.read().rpartition(")")[2].split()[0] not in ("Z", "X")
    except OSError:
        return False


main()
