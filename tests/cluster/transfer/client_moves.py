"""Moves that a client composes of a copy and a deletion. The remote "far" is node3, which stands for another server."""
import concurrent.futures
import contextlib
import os
import pathlib
import re
import signal

from harness import main, program, test, wait_until
from held_jobs import DATA_MIB, INSTANCES, SECONDS, VOLUMES, Lab
from replicated import fails


def run(lab, client, *arguments, check=True):
    folder = lab.source.test.dir
    environment = {"LXD_CONF": f"{folder}/lxc", "INCUS_CONF": f"{folder}/incus", "INCUS_DIR": lab.source.dir}
    return lab.source.run([program(client) if client == "covey" else client, *arguments], stdin="", check=check,
                          env=environment, seconds=SECONDS)


def prepare(*clients):
    lab = Lab("dir")
    for client in clients:
        token = lab.target.covey("config", "trust", "add", "--name", client, "--quiet").stdout.split()[-1]
        run(lab, client, "remote", "add", "far", lab.target.core_address, "--accept-certificate",
            "--token" if client == "incus" else "--password", token)
    return lab


def running(lab):
    groups = lab.rest.get("/1.0/operations?recursion=1")
    return groups.get("running", []) + groups.get("cancelling", [])


@contextlib.contextmanager
def transferring(lab, client, line):
    """Yields the future of the command once its data is on the slow link."""
    print(client, line, flush=True)
    with concurrent.futures.ThreadPoolExecutor() as pool, lab.slow_link():
        before, command = lab.sent_to_target(), pool.submit(run, lab, client, *line.split(), check=False)
        wait_until(lambda: command.done() or lab.sent_to_target() > before + 150000, SECONDS, "the transfer")
        assert not command.done(), command.result()
        yield command
    wait_until(lambda: not running(lab), SECONDS, "the end of both operations")


def cancel(lab, client, line, member):
    with transferring(lab, client, line) as command:
        operation, = (one["id"] for one in running(lab) if one["location"] == member)
        lab.rest.delete(f"/1.0/operations/{operation}")
    assert command.result().returncode == 1, command.result()
    assert lab.rest.get(f"/1.0/operations/{operation}/wait")["err"] == "Operation cancelled"


def cancel_instance_moves(cases):
    lab = prepare(*{client for client, _, _ in cases})
    lab.launch("c1")
    lab.set_running("c1", False)
    for client, mode, member in cases:
        cancel(lab, client, f"move c1 far:moved --mode {mode}", member)
        assert lab.rest.get(INSTANCES) == [f"{INSTANCES}/c1"]


@test(300, cost="costly", every_ci_run=True)
def cancelled_move_of_lxc_keeps_its_source():
    cancel_instance_moves([("lxc", "pull", "node3"), ("lxc", "push", "node2")])


@test(300, cost="long")
def cancelled_copy_raises_in_pylxd():
    lab = prepare()
    lab.launch("c1")
    lab.set_running("c1", False)
    script = pathlib.Path(lab.source.test.dir, "copy_and_delete.py")
    script.write_text("""import pylxd
client = pylxd.Client()
client.containers.create({"name": "c2", "source": {"type": "copy", "source": "c1"}}, wait=True, target="node3")
client.containers.get("c1").delete(wait=True)
""", encoding="utf-8")
    with transferring(lab, "/usr/bin/python3", str(script)) as command:
        operation, = running(lab)
        lab.rest.delete(f"/1.0/operations/{operation['id']}")
    assert "Operation cancelled" in command.result().stderr, command.result()
    assert lab.rest.get(INSTANCES) == [f"{INSTANCES}/c1"]


@test(900, cost="long")
def cancelled_moves_of_all_clients_keep_their_source():
    cancel_instance_moves([(client, mode, member) for client in ("lxc", "incus", "covey")
                           for mode in ("pull", "push", "relay") for member in ("node2", "node3")])


@test(300, cost="long")
def cancelled_move_of_a_volume_keeps_its_source():
    lab = prepare()
    lab.launch("c1")
    lab.rest.post(f"{VOLUMES}?target=node2", {"name": "data"})
    lab.leader.covey("storage", "volume", "attach", "pool", "data", "c1", "/volume")
    lab.write("c1", "/volume/data")
    lab.leader.covey("delete", "--force", "c1")
    listed = lab.rest.get(VOLUMES)
    cancel(lab, "lxc", "storage volume move pool/data pool/moved --target node2 --destination-target node3", "node3")
    assert lab.rest.get(VOLUMES) == listed


@test(300, cost="long")
def forced_requests_during_a_copy_of_lxc():
    """The container is frozen for that copy, so a forced stop makes it fail."""
    lab = prepare("lxc")
    lab.launch("c1")
    with transferring(lab, "lxc", "copy c1 far:twin --stateless --mode push") as command:
        fails(lab.leader, 'busy running a "migrate"', "delete", "--force", "c1")
    assert command.result().returncode == 1
    lab.launch("brief", ephemeral=True)
    with transferring(lab, "lxc", "copy brief far:twin --stateless --mode push") as command:
        lab.power("brief", "stop", force=True)
    assert command.result().returncode == 1
    assert lab.rest.get(INSTANCES) == [f"{INSTANCES}/c1"]


@test(300, cost="long")
def move_to_another_server_undoes_no_accepted_request():
    lab = prepare("covey")
    lab.launch("c1", **{"user.removed": "1", "user.kept": "1"})
    lab.set_running("c1", True)
    pid_file = pathlib.Path(lab.source.test.dir, "client.pid")
    script = f"echo $$ >{pid_file}; exec {program('covey')} move c1 far:moved --stateless --mode push"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with lab.slow_link():
            before, command = lab.sent_to_target(), pool.submit(run, lab, "sh", "-c", script)
            wait_until(lambda: command.done() or lab.sent_to_target() > before + 150000, SECONDS, "the transfer")
            fails(lab.leader, "already stopped", "stop", "--force", "c1")
            fails(lab.leader, 'busy running a "migrate"', "config", "set", "c1", "limits.processes=99")
            client = pid_file.read_text(encoding="ascii").strip()
            run(lab, "sh", "-c", f"kill -STOP {client}")
        wait_until(lambda: not running(lab), SECONDS, "the end of the transfer")
        lab.leader.covey("config", "set", "c1", "limits.processes=77")
        lab.leader.covey("config", "unset", "c1", "user.removed")
        run(lab, "sh", "-c", f"kill -CONT {client}")
        command.result()
    moved, = lab.rest.get(f"{INSTANCES}?recursion=1")
    assert [moved["config"].get(key) for key in ("limits.processes", "user.removed", "user.kept")] == ["77", None, "1"]
    assert moved["status"] == "Running"


@test(300, cost="long")
def publication_undoes_no_accepted_stop():
    """A stopped helper stands for a publication that would take hours."""
    lab = prepare()
    lab.launch("c1")
    lab.shell("c1", "yes | dd of=/large bs=1M count=100 iflag=fullblock")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        command = pool.submit(run, lab, "covey", "publish", "c1", "--force")
        helper = wait_until(lambda: lab.source.children("covey-archive"), SECONDS, "the helper", every=0.005)[0]
        os.kill(helper, signal.SIGSTOP)
        try:
            fails(lab.leader, "will start it again", "stop", "--force", "c1")
        finally:
            os.kill(helper, signal.SIGCONT)
        command.result()
    assert lab.record("c1")["status"] == "Running"


def connections_to_source(lab, counter):
    """Returns a counter of each connection that the leader has opened to node2."""
    lines = lab.leader.shell("ss", "-tinHO", "state", "established", "dst", lab.source.address).splitlines()
    return {line.split()[2]: int(found[1]) for line in lines if (found := re.search(rf"\b{counter}:(\d+)", line))}


@test(300, cost="long")
def relayed_transfers_avoid_the_connection_for_requests():
    lab = prepare("covey")
    lab.launch("c1")
    sent = connections_to_source(lab, "data_segs_out")
    usual = max(sent, key=sent.get)
    lab.shell("c1", f"dd if=/dev/urandom of=/pulled bs=1M count={DATA_MIB + 1}")
    for line in ("copy c1 far:twin --mode relay", f"export c1 {lab.leader.dir}.tar --compression none",
                 f"file pull c1/pulled {lab.leader.dir}.pulled"):
        before = connections_to_source(lab, "bytes_received")
        lab.leader.covey(*line.split())
        after = connections_to_source(lab, "bytes_received")
        assert sum(after.values()) - sum(before.values()) > DATA_MIB << 20, (line, before, after)
        assert after[usual] - before[usual] < DATA_MIB << 19, (line, before, after)


main()
