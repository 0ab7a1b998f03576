"""Each type of action ends a real condition. The faults of the doctor's labs and other scenarios have most cases, and
this file has the others. A case names its type with `does=` (tests/lib/faults.py)."""
import os
import pathlib
import re
import signal
import subprocess

import lost_hosts
from advised_actions import COMMANDS, TYPES
from background import speed_up
from exact_copies import sql
from faults import SECONDS, advised_commands, follow_fix, follow_step
from harness import ROOT, Cluster, client_certificate, main, test, wait_until
from host_cluster import HostCluster
from replicated import create, settle, shell, wait_for_updates


@test(60)
def every_type_of_action_has_a_case():
    declared = re.findall(r"^    ACTION_(\w+),$", pathlib.Path(ROOT, "server/model/actions.h").read_text(), re.M)
    assert set(declared) - {"NONE"} == set(COMMANDS), set(declared) ^ set(COMMANDS)
    texts = "".join(path.read_text(encoding="utf-8") for path in pathlib.Path(ROOT, "tests").glob("c*/**/*.py"))
    cases = set(re.findall(r'\bdoes="([a-z -]+)"', texts))
    changing = {command for command, row in TYPES.items() if row.effect == "CHANGES"}
    assert changing <= cases, f"without a case: {sorted(changing - cases)}"


def run(member, *lines):
    for line in lines:
        member.covey(*line.split(), stdin="")


def problems(member, check):
    return [one for one in member.rest.get("/1.0/cluster/problems") if one["check"] == check]


def restart_leader(cluster):
    """A new leader examines the stored values."""
    cluster.leader().restart()
    cluster.wait_online()


@test(300, cost="long")
def actions_repair_stored_values():
    cluster = Cluster(1)
    member, disk = cluster[1], "disk pool=default path=/data source=data"
    run(member, "storage volume create default data", "profile create disks", f"profile device add disks data {disk}",
        "init --empty own", f"config device add own data {disk}", "init --empty heir -p default -p disks",
        "profile create old", "profile set old snapshots.pattern=daily",
        "alert add hook webhook url=http://127.0.0.1:9/")
    sql(member, "UPDATE profiles_config SET value = '{{ a' WHERE key = 'snapshots.pattern'")
    sql(member, "UPDATE config SET value = 'nonsense' WHERE key LIKE '%.hook.url'")
    sql(member, "DELETE FROM storage_volumes WHERE name = 'data'")
    restart_leader(cluster)
    follow_fix(member, ends="stored-value", does="profile set", about="Profile old",
               **{"snapshots.pattern=VALUE": "snapshots.pattern=daily"})
    follow_fix(member, ends="alerts", does="alert set", about="is invalid", **{"KEY=VALUE": "url=http://127.0.0.1:9/"})
    follow_fix(member, ends="stored-value", does="config device remove", about="Instance own")
    follow_fix(member, ends="stored-value", does="config device add", about="Instance heir")

    run(member, "storage volume create default data", "init --empty late -p default -p disks")
    sql(member, "DELETE FROM storage_volumes WHERE name = 'data'")
    run(member, "storage volume create default data")
    restart_leader(cluster)
    follow_fix(member, ends="stored-value", does="config device override", about="Instance late")


@test(300, cost="long")
def actions_repair_instances_and_addresses():
    speed_up(4)
    cluster = HostCluster(2)
    cluster.import_image()
    member = cluster[1]
    for one in cluster:
        run(member, f"network create net0 --target {one.name}")
    run(member, "network create net0 bridge.mode=overlay ipv4.address=10.95.0.1/24 ipv6.address=none",
        *(f"launch busybox {name} --network net0 --target {member.name}" for name in ("web", "gone")))
    for name, address in ("web", "198.51.100.7"), ("gone", "198.51.100.8"):
        member.rest.post("/1.0/networks/net0/load-balancers", {
            "listen_address": address, "backends": [{"name": name, "target_address": name}],
            "ports": [{"protocol": "tcp", "listen_port": "80", "target_backend": [name]}]})
    shell(member, "web", "udhcpc -nq -i eth0; httpd -p 80")
    run(member, "delete gone --force --keep-ports", "pause web")
    follow_fix(member, ends="backend", does="unexpose", about="instance gone")
    follow_fix(member, ends="backend", does="resume", about="198.51.100.7")
    run(member, "network acl create closed", "network set net0 security.acls=closed")
    follow_fix(member, ends="backend", does="network acl rule add", about="closed")
    os.kill(member.rest.get("/1.0/instances/web/state")["pid"], signal.SIGKILL)
    follow_fix(member, ends="instance", does="stop")

    expiring, lasting = client_certificate("expiring"), client_certificate("lasting")
    subprocess.run(["openssl", "req", "-x509", "-key", f"{expiring}.key", "-sha384", "-days", "2", "-subj", "/CN=soon",
                    "-out", f"{expiring}.crt"], check=True, capture_output=True)
    member.covey("cluster", "update-certificate", f"{expiring}.crt", f"{expiring}.key")
    follow_fix(member, ends="certificate", does="cluster update-certificate",
               CERT=f"{lasting}.crt", KEY=f"{lasting}.key")


@test(400, cost="long")
def actions_recover_from_lost_hosts():
    first, second, home = lost_hosts.start(lost_hosts.NO_HEALING)
    create(first, "emptied", count=1)
    settle(first)
    wait_for_updates(first)
    subprocess.run(["find", f"{first.dir}/containers/emptied/rootfs/", "-mindepth", "1", "-delete"], check=True)
    run(first, "replica update emptied")
    problem, = wait_until(lambda: problems(first, "replica-emptied"), SECONDS, "the emptied root", every=1)
    first.covey(*advised_commands(problem, ends="replica-emptied", does="snapshot restore")[0])
    run(first, "replica update emptied")
    wait_until(lambda: not problems(first, "replica-emptied"), SECONDS, "the restored root", every=1)
    run(first, "delete emptied")

    lost_hosts.launch(home, "web")
    lost_hosts.launch(home, "db", count=1)
    run(first, "backup create off web", f"storage volume create default data --target {home.name}",
        *(f"cluster set {one.name} scheduler.instance=manual" for one in (first, second)))
    lost_hosts.lose(first, home)
    follow_step(first, ends="instance-down", does="cluster give-up", about="db")
    run(first, *(f"cluster unset {one.name} scheduler.instance" for one in (first, second)))
    follow_step(first, ends="instance-down", does="backup restore", about="web")
    run(first, f"cluster give-up {home.name} default/data --host-is-off --yes")
    lost_hosts.bring_back(first, home)
    first.covey("cluster", "restore", home.name, "--force", check=False)
    follow_fix(first, ends="lost-copy", does="storage volume delete", about="Volume data-lost")

    run(first, "stop web --force")
    lost_hosts.lose(first, home)
    second.kill()
    follow_fix(first, ends="quorum", does="admin cluster rescue", about="no quorum", stdin="yes\n")
    follow_step(first, ends="member", does="cluster remove", about=home.name)


@test(300, cost="long")
def move_is_advised_only_if_it_ends_the_conflict():
    cluster = HostCluster(2)
    member = cluster[1]
    for network, keys in ("local0", "ipv4.address=10.94.0.1/24"), ("wide0", "bridge.mode=overlay"):
        run(member, *(f"network create {network} --target {one.name}" for one in cluster),
            f"network create {network} {keys} ipv6.address=none dns.mode=none")
    run(member, *(f"init --empty {word}-{network} --network {network} --target {member.name}"
                  for word in ("on", "On") for network in ("local0", "wide0")))
    run(member, "network unset local0 dns.mode", "network unset wide0 dns.mode")
    found = wait_until(lambda: len(problems(member, "name-conflict")) == 4 and problems(member, "name-conflict"),
                       SECONDS, "the conflicts", every=1)
    for problem in found:
        assert bool(advised_commands(problem, ends="name-conflict")) == ("-local0" in problem["entity_url"]), problem
    follow_fix(member, ends="name-conflict", does="move", about="Instance on-local0")


@test(120, cost="long")
def stored_advice_of_an_earlier_release_is_shown():
    member = Cluster(1)[1]
    for kind, uuid in (11, "event"), (19, "lasting"):  # backups-lost and device
        sql(member, "INSERT INTO warnings (uuid, type_code, first_seen_date, last_seen_date, last_message, fix)"
                    f" VALUES ('{uuid}', {kind}, 1, 1, 'Old', 'Run \"covey stop old\".')")
    shown = {one["uuid"]: one for one in member.rest.get("/1.0/warnings?recursion=1&details=true")}
    assert shown["event"]["fix"] == shown["lasting"]["fix"] == 'Run "covey stop old".', shown
    assert "actions" not in shown["lasting"], shown
    follow_fix(member, ends="backups-lost", does="doctor --acknowledge")


main()
