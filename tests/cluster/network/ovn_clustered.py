"""A clustered northbound database loses its leader during a change."""
import concurrent.futures
import os
import signal
import time

from harness import main, needs_covey, test, wait_until
from host_cluster import HostCluster
from overlay_cluster import SECONDS
from ovn_lab import ClusteredNorthbound

NETWORK = {"network": "none", "bridge.mtu": "1442", "ipv4.address": "10.50.0.1/24", "ipv6.address": "none"}
ANSWER_SECONDS = 45  # less than the time limit of one request to OVN


def create_while_leader_is_lost(rest, database, name, lose):
    """The followers pause, so that the leader has logged the transaction and cannot answer it."""
    leader = database.await_leader()
    followers = [process for server, process in database.processes.items() if server != leader]
    rest.patch("/1.0/networks/first", {"config": {"dns.domain": name}})  # covey finds the leader
    path = f"{database.dir}/{leader}.db"
    size = os.path.getsize(path)

    def is_logged():
        with open(path, "rb") as log:
            log.seek(size)
            return b"ls-int" in log.read()
    for follower in followers:
        follower.send_signal(signal.SIGSTOP)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        pending = pool.submit(rest.post, "/1.0/networks", {"name": name, "type": "ovn", "config": NETWORK})
        wait_until(lambda: is_logged() or pending.done() or database.role(leader) != "leader", SECONDS,
                   "the transaction", every=0.02)
        lose(leader)
        for follower in followers:
            follower.send_signal(signal.SIGCONT)
        began = time.monotonic()
        pending.result()
    assert time.monotonic() - began < ANSWER_SECONDS
    return leader


@test(300, cost="long")
def ovn_database_failover():
    needs_covey("LXD reports the failure of ovn-nbctl")
    rest = HostCluster(1)[1].rest
    database = ClusteredNorthbound()
    rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": database.northbound}})
    rest.post("/1.0/networks", {"name": "first", "type": "ovn", "config": NETWORK})

    database.start(create_while_leader_is_lost(rest, database, "killed", database.kill))
    silent = create_while_leader_is_lost(rest, database, "silent",
                                         lambda leader: database.processes[leader].send_signal(signal.SIGSTOP))
    rest.patch("/1.0/networks/first", {"config": {"dns.domain": "later"}})
    database.kill(silent)

    assert len(database.nbctl("lr-list").splitlines()) == 3, "each network exists once"
    assert len(database.nbctl("ls-list").splitlines()) == 3
    assert "later" in database.nbctl("--columns=options", "list", "DHCP_Options")


if __name__ == "__main__":
    main()
