"""The part `ceph` of tests/bench/run: forming a cluster with Ceph beside a script, and a failover on that Ceph.

The script runs only the Ceph commands that covey runs, on the same kind of hosts. It adds the monitors first, as Ceph's
manual does, whereas covey adds them while the OSDs boot. covey's time also includes forming its own cluster, with a
local pool and a network."""
import argparse
import concurrent.futures
import statistics
import time
import uuid

import prepare
from ceph_hosts import SECONDS, CephHost, CephHosts, wait_for_state
from harness import wait_until
from loads import FAILURES, begin_test, end_test

FORMING_RATIO, THRESHOLD_SECONDS, MARGIN_SECONDS = 1.2, 60, 30

CONFIG = """[global]
fsid = {fsid}
mon_host = {monitors}
auth_allow_insecure_global_id_reclaim = false
osd_pool_default_pg_autoscale_mode = off
mgr_initial_modules =
[mon]
public_addr = {host}
[osd]
public_addr = {host}
cluster_addr = {host}
crush_location = root=default host={name}
"""
FUNCTIONS = """set -e; PATH=/usr/local/sbin:/usr/sbin:/usr/bin; name=$1; fsid=$2; cd /var/lib/ceph
start() { chown -R ceph: $1; systemctl enable --now ceph.target ceph-$1.target ceph-$1@$2; }
monitor() { ceph-mon --mkfs --id $name --fsid $fsid --monmap tmp/map --keyring tmp/keys; start mon $name; }
manager() {
  mkdir mgr/ceph-$name
  ceph auth get-or-create mgr.$name mon 'allow profile mgr' osd 'allow *' mds 'allow *' >mgr/ceph-$name/keyring
  start mgr $name
}
"""
FIRST_MONITOR = """
ceph-authtool --create-keyring /etc/ceph/ceph.client.admin.keyring --gen-key -n client.admin --cap mon 'allow *' \\
  --cap mgr 'allow *' --cap osd 'allow *' --cap mds 'allow *'
ceph-authtool --create-keyring tmp/keys --gen-key -n mon. --cap mon 'allow *' \\
  --import-keyring /etc/ceph/ceph.client.admin.keyring
monmaptool --create --fsid $fsid --addv $name "$(ceph-conf --lookup mon_host)" tmp/map
monitor; manager"""
FURTHER_MONITOR = """
manager; ceph auth get mon. -o tmp/keys; ceph mon getmap -o tmp/map; monitor
until ceph quorum_status --format json | grep -q "quorum_names[^]]*$name"; do sleep 1; done"""
OSD = """
wipefs --all /dev/sdb; key=$(ceph-authtool --gen-print-key); uuid=$(cat /proc/sys/kernel/random/uuid)
id=$(echo "{\\"cephx_secret\\": \\"$key\\"}" | ceph osd new $uuid -i -)
mkdir osd/ceph-$id; printf '[osd.%s]\\nkey = %s\\n' $id $key >osd/ceph-$id/keyring; ln -s /dev/sdb osd/ceph-$id/block
chown -R ceph: osd /dev/sdb $3/ceph-dev/sdb
ceph-osd --mkfs --id $id --osd-uuid $uuid --osd-objectstore bluestore --setuser ceph --setgroup ceph
start osd $id
until sleep 1; ceph osd info $id --format json | grep -q '"up":1'; do :; done"""
POOL = "ceph osd pool create ceph 64; rbd pool init ceph"


def form_by_script(lab: CephHosts) -> None:
    fsid = str(uuid.uuid4())

    def configure(monitors: int) -> None:
        addresses = " ".join(f"[v2:{one.host}:3300,v1:{one.host}:6789]" for one in lab.members[:monitors])
        for host in lab:
            host.path("/etc/ceph/ceph.conf").write_text(
                CONFIG.format(fsid=fsid, monitors=addresses, host=host.host, name=host.name))

    def run(host: CephHost, script: str) -> None:
        host.run(["sh", "-c", FUNCTIONS + script, "sh", host.name, fsid, str(host.root)], seconds=SECONDS)
    configure(1)
    run(lab[1], FIRST_MONITOR)
    keyring = "/etc/ceph/ceph.client.admin.keyring"
    for host in lab.members[1:]:
        host.path(keyring).write_text(lab[1].path(keyring).read_text())
        run(host, FURTHER_MONITOR)
    configure(3)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: run(host, OSD), lab))
    run(lab[1], POOL)


def fail_over(lab: CephHosts) -> float:
    """Returns the seconds from the power loss of an instance's host until a command reads its data elsewhere."""
    wait_for_state(lab[1], "Healthy")
    lab[1].covey("config", "set", f"cluster.healing_threshold={THRESHOLD_SECONDS}")
    lab.import_image()
    lab[1].covey("launch", "busybox", "c1", "--target", "node2", seconds=SECONDS)
    lab[1].covey("exec", "c1", "--", "sh", "-c", "echo synced >/last; sync /last /", stdin="")
    wait_until(lambda: lab[1].rest.get("/1.0/instances/c1/protection")["host_loss"]["outcome"] == "automatic", SECONDS,
               "the lease", every=2)
    began = time.monotonic()
    lab[2].power_off()
    wait_until(lambda: lab[1].rest.get("/1.0/instances/c1")["location"] != "node2", SECONDS, "the failover", every=0.5)
    wait_until(lambda: lab[1].covey("exec", "c1", "--", "cat", "/last", stdin="", check=False).stdout == "synced\n",
               SECONDS, "c1 to run", every=0.5)
    return time.monotonic() - began


def one_round(kind: str, by_script: bool, with_failover: bool) -> tuple[float, float]:
    begin_test(kind, "ceph")
    try:
        with CephHosts(3, modules=True) as lab:
            for host in lab:
                host.plug()
            began = time.monotonic()
            (form_by_script if by_script else CephHosts.form_with_ceph)(lab)
            return time.monotonic() - began, fail_over(lab) if with_failover else 0
    finally:
        end_test()


def part_ceph(kind: str, options: argparse.Namespace) -> dict[str, tuple[float, str, bool]]:
    """forming three hosts with Ceph, in turns with a script, and a failover there; needs `deploy/deps vm`"""
    if kind != "covey":
        return {}
    rounds = [(one_round(kind, True, False)[0], *one_round(kind, False, number == 0))
              for number in range(options.ceph_rounds)]
    script, covey = (statistics.median(one[column] for one in rounds) for column in (0, 1))
    outage, limit = rounds[0][2], THRESHOLD_SECONDS + MARGIN_SECONDS
    if covey > FORMING_RATIO * script:
        FAILURES.append(f"Forming a cluster with Ceph took more than {FORMING_RATIO} times as long as the script.")
    if outage > limit:
        FAILURES.append(f"An instance on Ceph was down for more than {limit} s.")
    return {"Ceph on three hosts, by a script": (script, "s", False),
            "the same by `covey cluster form`": (covey, "s", False),
            f"their ratio (target: {FORMING_RATIO})": (covey / script, "x", False),
            f"an instance on Ceph runs again after a power loss (target: {limit})": (outage, "s", False)}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--ceph-rounds", type=prepare.positive(int), default=3, help="of forming, for the part ceph")


PARTS = {"ceph": part_ceph}
