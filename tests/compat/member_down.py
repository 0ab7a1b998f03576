"""With one member down, every reading method, reading command of the three clients, and screen of the web UI.

A command or screen that does not need the member works. Another one names the member in its error."""
import concurrent.futures
import os
import pathlib
import re
import subprocess

from google.protobuf import json_format

import harness
from browser import run_script
from detailed_api import DetailedApi, Failure
from harness import Member, certificate_body, client_certificate, main, program, test, wait_until
from host_cluster import HostCluster
from leftovers import power_off
from replicated import fails
from restic_program import use_restic
from typed_api import definitions

SECONDS = 120
LOST = "node3"
NAMES_THE_MEMBER = re.compile(rf"{LOST}|member is offline")
CRASH = re.compile(r"^panic|^goroutine \d+|Sanitizer|Assertion", re.MULTILINE)

# Each command is classified by its last word. A new word fails the test until it is in one of these lists.
READS = """access audit doctor files get get-current get-default get-property info list list-allocations list-database
    list-failover list-leases list-tokens logs manual pull query show show-log sql status top version
    waitready what-if""".split()
OTHERS = """acknowledge activateifneeded add add-cephfs add-certificate assign attach attach-profile backup
    bridge-config block clean cluster completion confirm console copy create decrypt delete detach detach-profile
    dump-memory edit enable evacuate exec export expose form generate-certificate give-up import init invite launch
    manpage migrate-from monitor mount move override pause promote protect proxy prune publish push rebalance reboot
    rebuild recover recover-from-quorum-loss refresh rehearse remove remove-host remove-raft-node rename renew replace
    rescue restart restore restore-cluster resume resume-failover revoke revoke-token rpc selftest set set-address
    set-default set-property set-url setup shell shutdown snapshot start stop switch test try-scriptlet ui unblock
    unexpose unprotect unset unset-property update update-certificate verify wait webui""".split()

# The arguments of reading commands; the default is none. {instance}, {volume} and {member} are replaced once with an
# object that is available, and once with one on the lost member. After "!", the latter may be refused. After "?", it
# may be refused only until the member counts as offline.
ARGUMENTS = {
    "info": ["", "{instance}", "!{instance} --show-log", "!--resources --target {member}"],
    "list": ["", "--all-projects", "-c ns46tSabcdDlmMNpPuL", "--format json", "status=error"],
    "logs": ["!{instance}"],
    "query": ["/1.0/instances/{instance}?recursion=1", "/1.0/instances?recursion=2",
              "!/1.0/instances/{instance}/state"],
    "admin sql": ["global SELECT(1)"],
    "auth access": ["default"],
    "auth group show": ["team"],
    "auth identity show": ["tls/laptop"],
    "auth identity-provider-group show": ["staff"],
    "backup files": ["nas {instance} /"],
    "backup list": ["nas"],
    "backup pull": ["nas {instance} /etc/inittab -"],
    "backup target show": ["nas"],
    "cluster get": ["{member} scheduler.instance"],
    "cluster group get": ["default user.note"],
    "cluster group show": ["default"],
    "cluster info": ["!{member}"],
    "cluster show": ["{member}"],
    "cluster what-if": ["{member}"],
    "config device get": ["{instance} data path"],
    "config device list": ["{instance}"],
    "config device show": ["{instance}"],
    "config get": ["cluster.offline_threshold", "{instance} user.note"],
    "config metadata show": ["!{instance}"],
    "config show": ["", "!--target {member}", "{instance}", "{instance} --expanded", "{instance}/snap0"],
    "config template list": ["!{instance}"],
    "config template show": ["!{instance} motd"],
    "config trust show": ["{certificate}"],
    "file pull": ["!{instance}/etc/inittab -"],
    "image get-property": ["busybox os"],
    "image info": ["busybox"],
    "image show": ["busybox"],
    "network acl get": ["web user.note"],
    "network acl show": ["web"],
    "network forward get": ["br0 192.0.2.80 user.note"],
    "network forward list": ["br0"],
    "network forward show": ["br0 192.0.2.80"],
    "network get": ["br0 ipv4.address", "?br0 user.note --target {member}"],
    "network info": ["br0", "net0", "!br0 --target {member}"],
    "network list-failover": ["net0"],
    "network list-leases": ["br0", "net0"],
    "network load-balancer get": ["net0 192.0.2.81 healthcheck"],
    "network load-balancer info": ["net0 192.0.2.81"],
    "network load-balancer list": ["net0"],
    "network load-balancer show": ["net0 192.0.2.81"],
    "network show": ["br0", "net0", "?br0 --target {member}"],
    "network zone get": ["lab.test user.note"],
    "network zone record get": ["lab.test www user.note"],
    "network zone record list": ["lab.test"],
    "network zone record show": ["lab.test www"],
    "network zone show": ["lab.test"],
    "operation show": ["{operation}"],
    "profile device get": ["default root pool"],
    "profile device list": ["default"],
    "profile device show": ["default"],
    "profile get": ["default user.note"],
    "profile show": ["default"],
    "project get": ["default user.note"],
    "project info": ["default"],
    "project show": ["default"],
    "replica list": ["", "{instance}"],
    "snapshot list": ["{instance}"],
    "snapshot show": ["{instance} snap0"],
    "storage get": ["default user.note", "default source --target {member}"],
    "storage info": ["default", "!default --target {member}"],
    "storage show": ["default", "default --target {member}"],
    "storage volume file pull": ["!default {volume}/note -"],
    "storage volume get": ["default {volume} user.note"],
    "storage volume info": ["!default {volume}", "!default container/{instance}"],
    "storage volume list": ["default"],
    "storage volume show": ["default {volume}", "default container/{instance}"],
    "storage volume snapshot list": ["default {volume}"],
    "storage volume snapshot show": ["default {volume}/snap0"],
    "warning show": ["{warning}"],
}
# These need what the cluster lacks, or a terminal. They only must not crash or hang, so "x" stands for their objects.
WITHOUT_OBJECTS = {
    "acme show": "", "alert show": "x", "ceph status": "", "top": "", "network acl show-log": "web",
    "network integration get": "x x", "network integration list": "", "network integration show": "x",
    "network peer get": "net0 x x", "network peer list": "net0", "network peer show": "net0 x",
    "storage bucket get": "default x x", "storage bucket key list": "default x", "storage bucket list": "default",
    "storage bucket key show": "default x x", "storage bucket show": "default x"}
REPORT_PROBLEMS = ("network list-leases", "network list-allocations",
                   "admin doctor", "audit", "doctor", "status", "cluster what-if")  # with their exit status
AVAILABLE = {"instance": "here", "volume": "here-data", "member": "node2"}
ON_LOST = {"instance": "away", "volume": "away-data", "member": LOST}

# The requests of the reading methods: the values of fields, and `name` by the first word that the method's name has.
FIELDS = {"instance": "away", "volume": "away-data", "pool": "default", "network": "net0", "zone": "lab.test",
          "listen_address": "192.0.2.81", "recursion": 1, "target": LOST, "member": LOST}
NAMES = {"Snapshot": "snap0", "BackupTarget": "nas", "Backup": "kept", "Instance": "away", "Volume": "away-data",
         "Member": LOST, "Acl": "web", "Record": "www", "Zone": "lab.test", "Network": "br0", "": "default"}
# Only the host can answer these.
NEED_THE_HOST = """GetInstanceMetadata GetInstanceState GetMemberHistory GetMemberState GetMetrics GetNetworkState
    GetRebootPlan GetResources GetServer GetStoragePoolResources GetStorageVolumeState ListInstanceLogs
    ListInstanceTemplates""".split()
# These mix stored facts with current ones. All other methods must answer as they did before the loss.
VARYING = """GetClusterStatus GetIncidentReport GetInstance GetInstanceHistory GetInstanceProtection
    GetMaintenanceStatus GetMember GetNetworkLoadBalancerState GetReadiness GetRebalancePlan ListAuditRecords
    ListExposures ListInstancePorts ListInstances ListJobs ListMembers ListNetworkAllocations ListNetworkLeases
    ListNetworks GetStatusLink GetStoragePoolHealth GetStoragePoolUsage ListOperations ListProblems
    ListWarnings""".split()

SETUP = """
    network create br0 --target node1
    network create br0 --target node2
    network create br0 --target node3
    network create br0 ipv4.address=10.98.0.1/24 ipv6.address=none
    network create net0 bridge.mode=overlay ipv4.address=10.99.0.1/24 ipv6.address=none
    network acl create web
    network forward create br0 192.0.2.80
    network zone create lab.test
    network zone record create lab.test www
    profile device add default eth0 nic network=br0 name=eth0
    profile device add default eth1 nic network=net0 name=eth1
    auth group create team
    auth identity-provider-group create staff
    backup target add nas {directory}/nas
    network load-balancer create net0 192.0.2.81 healthcheck=true"""
SETUP_ON_MEMBER = """
    cluster set {member} scheduler.instance=all
    storage volume create default {volume} --target {member}
    storage volume file push /etc/timezone default {volume}/note
    storage volume snapshot default {volume}
    init busybox {instance} --target {member} -c volumes.follow=true
    config device add {instance} data disk pool=default source={volume} path=/data
    config template create {instance} motd
    start {instance}
    snapshot {instance}
    config set {instance} replica.members=1 replica.schedule=@never
    replica update {instance}
    backup create nas {instance}
    network load-balancer backend add net0 192.0.2.81 {instance} {instance} 80"""


def fill_cluster() -> HostCluster:
    use_restic()
    cluster = HostCluster(3, config={"cluster.offline_threshold": "600"})
    cluster[1].covey("config", "unset", "core.trust_password")  # Incus has no such key.
    cluster.import_image()
    os.mkdir(os.path.join(harness.CURRENT.dir, "nas"))
    script = SETUP.format(directory=harness.CURRENT.dir)
    script += SETUP_ON_MEMBER.format_map(AVAILABLE) + SETUP_ON_MEMBER.format_map(ON_LOST)
    for line in script.strip().splitlines():
        cluster[1].covey(*line.split(), stdin="")
    cluster[1].rest.post("/1.0/certificates", {"name": "laptop", "type": "client",
                                               "certificate": certificate_body(client_certificate())})
    return cluster


def start_cluster() -> HostCluster:
    """LOST has just lost power, and counts as online until wait_until_offline()."""
    cluster = fill_cluster()
    power_off(cluster[3], silently=True)
    return cluster


def wait_until_offline(cluster: HostCluster) -> None:
    cluster[1].rest.patch("/1.0", {"config": {"cluster.offline_threshold": "20"}})
    wait_until(lambda: all(member.members()[LOST]["status"] == "Offline" for member in cluster.running()), SECONDS,
               "an offline member")


def run(member: Member, client: str, words: list[str]) -> subprocess.CompletedProcess:
    """The clients use the local socket, so they need not enter the member's namespaces."""
    variables = {"INCUS_DIR": member.dir, "INCUS_CONF": f"{harness.CURRENT.dir}/incus-conf",
                 "LXD_CONF": f"{harness.CURRENT.dir}/lxc-conf"}
    command = [program(client) if client == "covey" else client, *words]
    limit = ["timeout", "5"] if command == ["incus", "top"] else []  # it never ends
    return Member.run(member, limit + command, stdin="", check=False, env=variables)


def reading_commands(member: Member, client: str) -> list[str]:
    """From the synopses in the client's manual pages."""
    directory = pathlib.Path(harness.CURRENT.dir, f"manual-{client}")
    directory.mkdir()
    assert run(member, client, ["manpage", str(directory)]).returncode == 0
    pages = (re.sub(r"\\f.|\\", "", path.read_text(encoding="utf-8")) for path in directory.iterdir())
    synopsis = re.compile(rf"SYNOPSIS\n(?:\.PP\n|\.B )?{client}((?: [a-z][a-z-]*)*)")
    commands = {synopsis.search(page)[1].strip() for page in pages}
    commands |= {"query"}  # lxc hides it
    runnable = {one for one in commands if one and not any(other.startswith(f"{one} ") for other in commands)}
    unknown = sorted(one for one in runnable if one.split()[-1] not in READS + OTHERS)
    assert not unknown, f"add the last words of these commands of {client} to READS or OTHERS: {unknown}"
    return sorted(one for one in runnable if one.split()[-1] in READS)


def invocations(command: str, ids: dict[str, str], is_offline: bool):
    """Yields the command's words, whether they name an object of the lost member, and whether a refusal is right."""
    for arguments in ARGUMENTS.get(command, [WITHOUT_OBJECTS.get(command, "")]):
        available, lost = (f"{command} {arguments.lstrip('!?')}".format_map(ids | names).split()
                           for names in (AVAILABLE, ON_LOST))
        yield available, False, False
        if lost != available:
            yield lost, True, arguments.startswith("!" if is_offline else ("!", "?"))


def find_fault(member: Member, client: str, command: str, words: list[str], may_refuse: bool) -> str | None:
    result = run(member, client, words)
    if CRASH.search(result.stderr) or result.returncode < 0:
        accepted = False
    elif result.returncode == 0 or command in WITHOUT_OBJECTS:
        accepted = True
    elif command in REPORT_PROBLEMS:
        accepted = bool(result.stdout)
    else:
        accepted = may_refuse and NAMES_THE_MEMBER.search(result.stderr)
    return None if accepted else f"{client} {' '.join(words)}: exit {result.returncode}: {result.stderr[-400:].strip()}"


def find_faults(cluster: HostCluster, commands: dict[str, list[str]], ids: dict[str, str],
                only_lost: bool) -> list[str]:
    """The members take turns, so that leader and follower both receive commands."""
    calls = [(client, command, words, may_refuse) for client in commands for command in commands[client]
             for words, on_lost, may_refuse in invocations(command, ids, not only_lost) if on_lost or not only_lost]
    with concurrent.futures.ThreadPoolExecutor(12 if only_lost else 2) as pool:  # the former wait for timeouts
        faults = list(pool.map(lambda number: find_fault(cluster[1 + number % 2], *calls[number]), range(len(calls))))
    print(f"{len(calls)} commands")
    return list(filter(None, faults))


def check_incomplete_answers(member: Member) -> None:
    for client in ("lxc", "incus"):
        assert "Status: ERROR" in run(member, client, ["info", "away"]).stdout
    whole = member.rest.get("/1.0/instances/away?recursion=1")
    assert (whole["state"]["status"], whole["devices"]["data"]["path"]) == ("Error", "/data"), whole
    for command in ("volume info default away-data", "volume list default -c nU", f"info default --target {LOST}"):
        assert "unknown" in member.covey("storage", *command.split()).stdout, command
    listed = member.covey("rpc", "Networks/ListNetworks", f'{{"target": "{LOST}"}}')
    assert f"interfaces of {LOST} are missing" in listed.stderr and "br0" in listed.stdout, listed
    for words in (("list-leases", "br0"), ("list-allocations",)):
        fails(member, f"The DHCP leases on {LOST} are missing", "network", *words)


def check_changes(member: Member) -> None:
    """A refused pool can be deleted again, and a backup target can be added and changed."""
    for name in ("node1", "node2", LOST):
        member.covey("storage", "create", "more", "dir", "--target", name, stdin="")
    fails(member, "is down", "storage", "create", "more", "dir")
    assert member.rest.get("/1.0/storage-pools/more")["status"] == "Pending"
    member.covey("storage", "delete", "more")
    directory = os.path.join(harness.CURRENT.dir, "second")
    os.mkdir(directory)
    assert f"{LOST} is offline" in member.covey("backup", "target", "add", "second", directory).stderr
    member.covey("backup", "target", "edit", "second", "path=other")
    assert member.covey("backup", "target", "test", "second", check=False).returncode == 1


@test(1800, cost="long")
def member_down_reading_commands() -> None:
    cluster = start_cluster()
    asked = cluster[1]
    commands = {client: reading_commands(asked, client) for client in ("covey", "lxc", "incus")}
    unused = (ARGUMENTS.keys() | WITHOUT_OBJECTS.keys()) - set().union(*commands.values())
    assert not unused, f"no client has {unused}"
    ids = dict.fromkeys(("certificate", "operation", "warning"), "")
    faults = find_faults(cluster, {"covey": commands["covey"], "lxc": ["info"]}, ids, only_lost=True)

    wait_until_offline(cluster)
    ids = {"certificate": asked.rest.get("/1.0/certificates")[0].rpartition("/")[2],
           "operation": asked.rest.post("/1.0/cluster/members", {"server_name": "new"}, wait=False)["id"],
           "warning": wait_until(lambda: [one["uuid"] for one in asked.rest.get("/1.0/warnings?recursion=1")
                                          if "Offline" in one["type"]], SECONDS, "a warning")[0]}
    faults += find_faults(cluster, commands, ids, only_lost=False)
    assert not faults, "\n".join(faults)
    check_incomplete_answers(asked)
    check_changes(asked)


def reading_requests() -> dict[str, dict]:
    """A request about the lost member's objects for each method of the API definition that reads without a stream."""
    files = [definitions().FindFileByName(f"covey/v1/{path.name}")
             for path in pathlib.Path(harness.ROOT, "proto/covey/v1").glob("*.proto")]
    streams = set(re.findall(r"rpc (\w+)\([^{;]*stream ", "".join(
        pathlib.Path(harness.ROOT, "proto", file.name).read_text(encoding="utf-8") for file in files)))
    requests = {}
    for method in (one for file in files for service in file.services_by_name.values() for one in service.methods):
        if method.name.startswith(("Get", "List")) and method.name not in streams:
            values = FIELDS | {"name": next(name for word, name in NAMES.items() if word in method.name)}
            values |= {"type": "custom"} if "Volume" in method.name else {}
            requests[method.name] = {key: values[key] for key in method.input_type.fields_by_name if key in values}
    return requests


def answer(api: DetailedApi, method: str, request: dict) -> dict | str:
    """The response, or the reason of the failure."""
    try:
        return json_format.MessageToDict(api.call(method, request)) | {"eventNumber": None}
    except Failure as failure:
        return failure.reason


@test(900, cost="long")
def member_down_reading_methods() -> None:
    cluster = fill_cluster()
    cluster[1].rest.post("/1.0/instances/away/backups", {"name": "kept"})
    cluster[1].rest.post("/1.0/storage-pools/default/volumes/custom/away-data/backups", {"name": "kept"})
    api, requests = DetailedApi(cluster[2]), reading_requests()
    assert set(NEED_THE_HOST + VARYING) <= requests.keys()
    before = {method: answer(api, method, request) for method, request in requests.items()}
    unanswered = {method: reason for method, reason in before.items() if isinstance(reason, str)}
    print(f"{len(requests)} methods; without an object: {unanswered}")
    power_off(cluster[3], silently=True)
    wait_until_offline(cluster)
    faults = [f"{method} has no valid request" for method in unanswered if re.search("Instance|Volume|Pool", method)]
    for method, request in requests.items():
        now = answer(api, method, request)
        if method in NEED_THE_HOST:
            is_right = now == "MEMBER_OFFLINE"
        else:
            is_right = isinstance(now, dict) if method in VARYING else now == before[method]
        if not is_right:
            faults.append(f"{method}: {str(before[method]):.300} became {str(now):.300}")
    assert not faults, "\n".join(faults)


@test(1800, cost="long")
def member_down_web_ui() -> None:
    cluster = start_cluster()
    wait_until_offline(cluster)
    # Chromium aborts its requests whenever an address of its host changes, so it gets a host without a daemon.
    desktop = cluster.add(start=False)
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    run_script(cluster, "member_down.js", desktop.inside)


@test(1800, cost="long")
def member_down_web_ui_without_quorum() -> None:
    cluster = fill_cluster()
    desktop = cluster.add(start=False)
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    run_script(cluster, "without_quorum.js", desktop.inside)


main()
