"""Placement scriptlets (instances.placement.scriptlet).

The stock clients can set one, every kind of placement uses it, and no scriptlet can harm the cluster."""
import concurrent.futures
import json
import os
import select
import threading
import time

from harness import Cluster, RestError, main, needs_covey, program, refused, test, wait_until

KEY = "instances.placement.scriptlet"
HEAD = "def instance_placement(request, candidate_members):\n"
TIME_LIMIT_SECONDS = 5
WORKERS = 64  # worker threads for client calls
RUNNING_MAX = 16  # scriptlets at a time

# A typical scriptlet: logs a line, refuses one name, and picks the first candidate.
TAUGHT = HEAD + """\
    log_info("instance placement started: ", request)
    if request.name == "foo":
        log_error("Invalid name supplied: ", request.name)
        fail("Invalid name")  # refuses the instance
    set_target(candidate_members[0].server_name)
    return
"""

# Every field of every object, by the names that LXD and Incus give them.
FIELDS = """\
def has(record, names):
    for name in names.split(" "):
        if not hasattr(record, name):
            fail(type(record) + " has no " + name)
        getattr(record, name)

MEMBER = "server_name url database status message architecture roles failure_domain description config groups"

def instance_placement(request, candidate_members):
    has(request, "name project reason type architecture config devices profiles description restore instance_type " +
                 "ephemeral stateful source")
    has(request.source, "type certificate alias fingerprint properties server secret protocol base-image mode " +
                        "operation secrets source live instance_only container_only refresh project allow_inconsistent")
    for member in candidate_members:
        has(member, MEMBER)
        state = get_cluster_member_state(member.server_name)
        has(state.sysinfo, "uptime load_averages total_ram free_ram shared_ram buffered_ram total_swap free_swap " +
                           "processes")
        has(state.storage_pools["default"].space, "used total")
        has(state.storage_pools["default"].inodes, "used total")
        found = get_cluster_member_resources(member.server_name)
        has(found, "cpu memory gpu network storage usb pci system load serial")
        has(found.cpu, "architecture total sockets")
        has(found.cpu.sockets[0], "name vendor socket frequency frequency_minimum frequency_turbo cache cores")
        has(found.cpu.sockets[0].cores[0], "core die frequency threads")
        has(found.cpu.sockets[0].cores[0].threads[0], "id numa_node thread online isolated")
        has(found.memory, "total used hugepages_total hugepages_used hugepages_size nodes")
        has(getattr(found, "load"), "Average1Min Average5Min Average10Min Processes")
        for card in found.network.cards:
            has(card, "driver driver_version vendor vendor_id product product_id pci_address usb_address numa_node " +
                      "firmware_version sriov vdpa ports")
        for disk in found.storage.disks:
            has(disk, "id device model type read_only size removable wwn numa_node device_path block_size " +
                      "firmware_version rpm serial device_id pci_address usb_address partitions")
        has(found.system, "uuid vendor product family version sku serial type firmware chassis motherboard")
        if found.memory.total < 1 << 20 or found.cpu.total < 1 or state.sysinfo.total_ram < 1 << 20:
            fail("no memory, no CPU")
    have = get_instances(project="default")
    has(have[0], "name project location type status status_code architecture config devices expanded_config " +
                 "expanded_devices profiles ephemeral stateful description created_at last_used_at")
    if len(have) != get_instances_count("default") or get_instances(location="nobody") or get_instances("nowhere"):
        fail("instances: ", have)
    if get_instances_count(location=have[0].location, pending=True) < 1 or not have[0].created_at.startswith("20"):
        fail("count")
    if [m.server_name for m in get_cluster_members()] != [m.server_name for m in candidate_members]:
        fail("get_cluster_members() differs from the candidates")
    if [m.server_name for m in get_cluster_members("few")] != ["node3"]:
        fail("get_cluster_members(group)")
    project = get_project(request.project)
    has(project, "name description config used_by")
    if project.name != "default" or get_project().name != "default":
        fail("project")
"""

RESOURCES = HEAD + """\
    if request.reason != "new" or request.project != "default" or request.type != "container":
        return "unexpected request"
    if request.config["limits.memory"] != "512MiB" or request.devices["root"]["path"] != "/":
        return "unexpected settings"
    wanted = get_instance_resources()
    if (wanted.cpu_cores, wanted.memory_size, wanted.root_disk_size) != (1, 536870912, 209715200):
        fail("unexpected resources: ", wanted)
    names = sorted([member.server_name for member in candidate_members])
    for name in names:
        get_cluster_member_state(name)
        get_cluster_member_resources(name)
    set_target(names[1])
"""

FEWEST = HEAD + """\
    counts = [(get_instances_count(location=m.server_name, pending=True), m.server_name) for m in candidate_members]
    set_target(min(counts)[1])
    return"""

SLOW = HEAD + """\
    for i in range(1000000):
        get_cluster_member_state(candidate_members[i % 3].server_name)
"""


def configure(member, text):
    member.lxc("config", "set", f"{KEY}=-", stdin=text)


def create(member, name, target="", **more):
    body = {"name": name, "source": {"type": "image", "alias": "busybox"}} | more
    member.rest.post("/1.0/instances" + (f"?target={target}" if target else ""), body)
    return location(member, name)


def location(member, name):
    return member.rest.get(f"/1.0/instances/{name}")["location"]


def remove_all(member):
    for instance in member.rest.get("/1.0/instances?recursion=1"):
        member.rest.delete(f"/1.0/instances/{instance['name']}")


def check_setting(cluster):
    """Setting a multi-line scriptlet in both client syntaxes, refusing an invalid one, and unsetting it."""
    first, other = cluster[1], cluster[2]

    def refuses(reason, text):
        result = first.lxc("config", "set", f"{KEY}=-", stdin=text, check=False)
        wanted = f'Error: Cannot set "{KEY}" to "{text if len(text) < 400 else text[:400]}'
        assert result.returncode == 1 and result.stderr.startswith(wanted), result
        assert result.stderr.rstrip("\n").endswith(f'": {reason}'), result
        assert other.lxc("config", "get", KEY).stdout == "\n"

    refuses("instance_placement:1:1: undefined: foo", "foo")
    refuses("instance_placement:1:5: got '=', want primary expression", "x = = 1")
    refuses("instance_placement:2:5: undefined: foo", HEAD + "    foo()\n" + "    # x\n" * 1000)
    refuses("The function instance_placement(request, candidate_members) is missing", "x = 1")
    refuses("The scriptlet is longer than 65536 bytes", HEAD + "    pass\n" + "#" * 65536)
    configure(first, TAUGHT)
    for member in cluster:
        assert member.lxc("config", "get", KEY).stdout == TAUGHT + "\n"
        assert member.rest.get("/1.0")["config"][KEY] == TAUGHT
    assert "instance placement started" in other.lxc("config", "show").stdout
    first.lxc("config", "edit", stdin=first.lxc("config", "show").stdout)
    assert first.rest.get("/1.0")["config"][KEY] == TAUGHT
    other.lxc("config", "unset", KEY)
    assert KEY not in first.rest.get("/1.0")["config"]
    plain = "instance_placement = lambda request, candidate_members: None"
    first.lxc("config", "set", KEY, plain)
    first.lxc("config", "set", f"{KEY}={plain}")
    assert other.lxc("config", "get", KEY).stdout == plain + "\n"
    other.lxc("config", "set", KEY, "-", stdin=TAUGHT)
    assert first.rest.get("/1.0")["config"][KEY] == TAUGHT
    first.lxc("config", "unset", "core.trust_password")  # shown as `true`, which incus cannot read
    text = TAUGHT + "# by incus\n"
    environment = {"INCUS_CONF": os.path.join(first.test.dir, "incus-conf"), "INCUS_DIR": first.dir}
    first.run(["incus", "config", "set", f"{KEY}=-"], stdin=text, env=environment)
    assert other.lxc("config", "get", KEY).stdout == text + "\n"
    result = first.run(["incus", "create", "busybox", "foo"], stdin="", env=environment, check=False)
    assert "Failed instance placement scriptlet: Failed to run: fail: Invalid name" in result.stderr, result


def check_choice(cluster):
    """The typical scriptlet logs to the daemon's log and to `monitor`. A scriptlet error refuses the instance."""
    events = cluster[3].events("logging")
    configure(cluster[1], TAUGHT)
    assert {create(cluster[1], f"c{number}") for number in range(3)} == {"node1", "node2", "node3"}
    prefix = "Instance placement scriptlet: "
    refused(400, "Failed instance placement scriptlet: Failed to run: fail: Invalid name", create, cluster[2], "foo")
    started = events.wait_for(
        lambda event: event["metadata"]["message"].startswith(prefix + "instance placement started: {"), 10)
    assert started["metadata"]["level"] == "info" and '"name": "c0"' in started["metadata"]["message"], started
    events.wait_for(lambda event: event["metadata"]["message"] == prefix + "Invalid name supplied: foo" and
                    event["metadata"]["level"] == "error", 10)
    with open(cluster.leader().logfile, encoding="utf-8") as log:
        assert prefix + "Invalid name supplied: foo" in log.read()
    for reason, body in (
            ("Failed to run: list index 4 out of range [-3:2]", "    candidate_members[4]\n"),
            ("Failed to run: Invalid member name: n9", "    set_target('n9')\n"),
            ("Failed to run: Invalid member name: n9", "    get_cluster_member_state('n9')\n"),
            ('Failed with unexpected return value: "text"', "    return 'text'\n"),
            ("Failed to run: out of memory", "    x = 'a' * 100000000\n"),
            ("Failed to run: ", "    x = 3\n    for i in range(100):\n        x *= x\n"),
            ("Failed to run: too many steps", "    for i in range(1 << 40):\n        pass\n")):
        configure(cluster[1], HEAD + body)
        refused(400, f"Failed instance placement scriptlet: {reason}", create, cluster[2], "bad")
    refused(404, "not found", location, cluster[1], "bad")
    configure(cluster[1], HEAD + "    fail('must not be asked')\n")
    assert create(cluster[1], "t1", "node3") == "node3"  # an explicit target is final
    configure(cluster[1], HEAD + "    set_target('node1')\n    set_cluster_member_target('node2')\n")
    assert create(cluster[1], "t2") == "node2"


def check_trial(cluster):
    """Administrators can dry-run a scriptlet on the live cluster without configuring or creating anything."""
    folder = cluster[1].test.dir
    files = [os.path.join(folder, name) for name in ("try.star", "request.yaml")]

    def attempt(text, request="{name: t9, source: {type: image, alias: busybox}}", check=True):
        for path, content in zip(files, (text, request)):
            with open(path, "w", encoding="utf-8") as file:
                file.write(content)
        return cluster[3].run([program("covey-scriptlet"), "--try", files[0], "--request", files[1]], check=check)

    shown = attempt(HEAD + "    print('hello')\n    log_info(request.name)\n    set_target('node3')\n").stdout
    assert shown.startswith("DEBUG: hello\nINFO: t9\nt9 would go to node3\n"), shown
    failed = attempt(HEAD + "    x = 1\n    fail('no')\n", check=False)
    assert failed.returncode == 1 and "Failed to run: fail: no\n" in failed.stderr, failed
    assert "instance_placement:3:9: in instance_placement" in failed.stderr, failed
    for request in ("- 1\n", "name: [\n"):
        assert attempt(HEAD + "    pass\n", request, check=False).returncode == 1
    refused(400, "only a dry run", create, cluster[1], "t9", scriptlet="x")
    refused(404, "not found", location, cluster[1], "t9")


def check_resources(cluster):
    """The scriptlet's arguments and queries are the same whichever member receives the request."""
    limits = {"limits.memory": "512MiB", "limits.cpu": "1"}
    devices = {"root": {"type": "disk", "path": "/", "pool": "default", "size": "200MiB"}}
    configure(cluster[1], RESOURCES)
    for member in cluster:
        assert create(member, f"r{member.index}", config=limits, devices=devices) == "node2"
    cluster[1].rest.post("/1.0/profiles", {"name": "limited", "config": limits, "devices": devices})
    assert create(cluster[3], "r4", profiles=["limited"]) == "node2"
    remove_all(cluster[1])
    cluster[1].rest.post("/1.0/cluster/groups", {"name": "few", "members": ["node3"]})
    configure(cluster[1], "")
    create(cluster[1], "one", "node2")
    configure(cluster[1], FIELDS)
    create(cluster[2], "two")


def check_moves(cluster):
    """The scriptlet also decides, and can refuse, evacuation and relocation."""
    remove_all(cluster[1])
    configure(cluster[1], HEAD + "    if request.reason != 'evacuation':\n        fail(request.reason)\n"
                                 "    if 'node2' in [member.server_name for member in candidate_members]:\n"
                                 "        fail('candidates')\n    set_target('node3')\n")
    for name in ("e1", "e2"):
        create(cluster[1], name, "node2")
    cluster[1].rest.post("/1.0/cluster/members/node2/state", {"action": "evacuate"})
    assert [location(cluster[1], name) for name in ("e1", "e2")] == ["node3", "node3"]
    cluster[1].rest.post("/1.0/cluster/members/node2/state", {"action": "restore"})
    assert location(cluster[1], "e1") == "node2"
    configure(cluster[1], HEAD + "    fail('no')\n")
    refused(400, 'Failed instance placement scriptlet for instance "e1" in project "default": Failed to run: fail: no',
            cluster[1].rest.post, "/1.0/cluster/members/node2/state", {"action": "evacuate"})
    assert cluster[1].members()["node2"]["status"] == "Online" and location(cluster[1], "e1") == "node2"
    relocate = ("/1.0/instances/e1?target=@default", {"name": "e1", "migration": True, "live": False})
    refused(400, "Failed instance placement scriptlet: Failed to run: fail: no", cluster[1].rest.post, *relocate)
    configure(cluster[1], HEAD + "    if request.reason != 'relocation':\n        fail(request.reason)\n"
                                 "    set_target('node1')\n")
    cluster[1].rest.post(*relocate)
    assert location(cluster[1], "e1") == "node1"


def check_burst(cluster):
    """Concurrent decisions of a scriptlet that counts instances see each other: for creations and for moves."""
    remove_all(cluster[1])
    configure(cluster[1], FEWEST)
    names = [f"b{number}" for number in range(12)]
    with concurrent.futures.ThreadPoolExecutor(len(names)) as pool:
        places = list(pool.map(lambda name: create(cluster[2], name, source={"type": "none"}), names))
        assert sorted(places) == sorted(["node1", "node2", "node3"] * 4), places
        moved = [name for name, place in zip(names, places) if place == "node1"]
        list(pool.map(lambda name: cluster[2].rest.post(f"/1.0/instances/{name}?target=@default",
                                                        {"name": name, "migration": True}), moved))
    places = [location(cluster[1], name) for name in moved]
    assert sorted(places) == ["node2", "node2", "node3", "node3"], places
    remove_all(cluster[1])


def count_writes(member, until):
    writes = 0
    while not until():
        member.rest.patch("/1.0/profiles/default", {"config": {"user.n": str(writes)}})
        writes += 1
    return writes


def check_patience(cluster):
    """Slow scriptlets delay no other write, even when they outnumber the daemon's workers."""
    configure(cluster[1], SLOW)
    answers = []
    body = {"name": "slow", "source": {"type": "image", "alias": "busybox"}}

    def ask():
        try:
            cluster[2].rest.post("/1.0/instances", body)
        except RestError as error:
            answers.append(error.text)

    threads = [threading.Thread(target=ask) for _ in range(2)]
    begin = time.monotonic()
    for thread in threads:
        thread.start()
    writes = count_writes(cluster[1], lambda: not any(thread.is_alive() for thread in threads))
    assert answers == ["Failed instance placement scriptlet: Failed to run: timeout"] * 2, answers
    assert time.monotonic() - begin > TIME_LIMIT_SECONDS - 1 and writes > 10, writes

    # If each request held a worker, these writes could end only after all but WORKERS requests were answered.
    leader = cluster.leader()
    connections = [cluster[2].rest.connect() for _ in range(2 * WORKERS)]
    for connection in connections:
        connection.request("POST", "/1.0/instances", json.dumps(body), {"Content-Type": "application/json"})
    wait_until(lambda: len(leader.children("covey-scriptlet")) >= RUNNING_MAX, 30, "running scriptlets")
    for number in range(3):
        cluster[1].rest.patch("/1.0/profiles/default", {"config": {"user.n": f"beside {number}"}})
    answered = select.select([connection.sock for connection in connections], [], [], 0)[0]
    assert len(connections) - len(answered) > WORKERS, len(answered)
    for connection in connections:
        connection.close()


def check_stored(cluster):
    """A stored scriptlet that this version rejects is reported at startup and at each placement."""
    configure(cluster[1], HEAD + "    pass\n")
    cluster[1].admin("sql", "global", f"UPDATE config SET value = 'x = = 1' WHERE key = '{KEY}'")
    cluster[3].restart()
    wanted = "Instance placement scriptlet not loaded: instance_placement:1:5: got '=', want primary expression"
    wait_until(lambda: wanted in open(cluster[3].logfile, encoding="utf-8").read(), 20, "the warning")
    refused(400, "Failed instance placement scriptlet: Instance placement scriptlet not loaded",
            create, cluster[2], "s1")
    cluster[1].lxc("config", "set", "user.other=1")  # other changes still work
    cluster[1].lxc("config", "unset", KEY)
    create(cluster[2], "s1")


def check_alone(cluster):
    """A standalone server stores the scriptlet but does not run it."""
    alone = cluster.add()
    root = {"root": {"path": "/", "pool": "default", "type": "disk"}}
    alone.preseed({"storage_pools": [{"name": "default", "driver": "dir"}],
                   "profiles": [{"name": "default", "devices": root}]})
    configure(alone, HEAD + "    fail('asked')\n")
    assert create(alone, "a1", source={"type": "none"}) == "none"


@test(300)
def scriptlet():
    needs_covey("LXD 5.0 has no placement scriptlets")
    cluster = Cluster(3)
    cluster.import_image()
    told = cluster[1].rest.get("/1.0")["api_extensions"]
    assert {"instances_placement_scriptlet", "instances_scriptlet_get_instances"} <= set(told), told
    check_setting(cluster)
    check_choice(cluster)
    check_trial(cluster)
    check_resources(cluster)
    check_moves(cluster)
    check_burst(cluster)
    check_patience(cluster)
    check_stored(cluster)
    check_alone(cluster)


main()
