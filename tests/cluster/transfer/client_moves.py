"""Moves that a client composes of a copy and a deletion. The remote "far" is node3, which stands for another server."""
import concurrent.futures
import contextlib

from harness import main, program, test, wait_until
from held_jobs import INSTANCES, SECONDS, VOLUMES, Lab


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
    return lab.rest.get("/1.0/operations?recursion=1").get("running", [])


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


main()
