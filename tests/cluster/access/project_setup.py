"""A project that is set up can be handed to a colleague: it is ready to use, and has its own addresses."""
import json
import os

import harness
from grants import holder
from harness import main, needs_covey, refused, test, wait_until
from namespaces import NETWORK, inside
from overlay_cluster import NAME, OUTSIDE, PORT, SECONDS, OverlayCluster, Place
from published import answers, serve
from replicated import fails
from rest import EventStream

KEY = "restricted.networks.addresses"
OURS, THEIRS, ADMINS, SPARE = (f"{NETWORK}.{last}" for last in (200, 201, 202, 203))
BALANCERS, FORWARDS = f"/1.0/networks/{NAME}/load-balancers", f"/1.0/networks/{NAME}/forwards"


def check_refusals(member):
    """Each way to assign an address refuses the same ones, and leaves nothing."""
    member.covey("project", "setup", "other", "--address", THEIRS)
    member.covey("project", "create", "loose", stdin="")
    member.covey("init", "--empty", "secret")
    member.rest.post("/1.0/exposures", {"instances": ["secret"], "listen_address": ADMINS,
                                        "ports": [{"listen_port": 80}]})
    for address, reason in ((member.host, "address of a cluster member|in use on the host"),
                            (OUTSIDE, "in use by the host with MAC"), ("10.99.0.9", "ipv4.address of the network"),
                            (THEIRS, 'belongs to the project "other"'), (ADMINS, "already leads to other targets"),
                            ("203.0.113.9", "not a host address in a subnet"), (f"{SPARE}/32", "without a prefix"),
                            ("224.0.0.1", "address of a host"), ("2001:DB8::1", 'as "2001:db8::1"')):
        for words in (("setup", "new", "--address", address), ("create", "new", "-c", f"{KEY}={address}"),
                      ("set", "loose", f"{KEY}={SPARE},{address}")):
            said = member.covey("project", *words, check=False, stdin="").stderr
            assert any(one in said for one in reason.split("|")), (words, said)
    member.covey("network", "create", "br0", "ipv4.address=10.60.0.1/24", "ipv6.address=none", stdin="")
    for text in ("needs an overlay", "covey network forward"):
        fails(member, text, "project", "setup", "new", "--network", "br0", "--address", SPARE)
    fails(member, 'no pool "absent"', "project", "setup", "new", "--storage", "absent")
    fails(member, 'no network "absent"', "project", "setup", "new", "--network", "absent")
    fails(member, "restricted=true", "project", "setup", "new", "-c", "restricted=false")
    fails(member, "not allowed", "project", "setup", "new", "-c", "restricted.networks.access=br0")
    fails(member, "already exists", "project", "setup", "other")
    fails(member, "not restricted", "project", "invite", "loose", "eve")
    assert member.rest.get("/1.0/projects") == [f"/1.0/projects/{name}" for name in ("default", "loose", "other")]


def check_colleague(cluster, member):
    said = member.covey("project", "setup", "team", "--address", OURS, "-c", "limits.memory=1GiB",
                        "-c", "limits.cpu=2").stdout
    assert "limits.cpu=1 limits.memory=256MiB" in said and NAME in said and OURS in said, said
    token = member.covey("project", "invite", "team", "alice", "--quiet").stdout.strip()

    def alice(*words):
        return member.run([harness.program("covey"), *words], stdin="",
                          env={"COVEY_CONF": os.path.join(harness.CURRENT.dir, "alice")}).stdout

    alice("remote", "add", "work", token)
    alice("remote", "switch", "work")
    alice("launch", "busybox", "web")
    alice("snapshot", "web")
    os.mkdir(nas := os.path.join(harness.CURRENT.dir, "nas"))
    member.covey("backup", "target", "add", "nas", nas, stdin="")
    alice("protect", "web", "--backup-target", "nas", "--yes")
    assert member.rest.get("/1.0/instances/web?project=team")["config"]["backups.target"] == "nas"
    state = member.rest.get("/1.0/instances/web/state?project=team")
    serve(Place(f"../../proc/{state['pid']}/ns/net", None))
    alice("expose", "web", "--address", OURS, "--port", str(PORT))
    wait_until(lambda: "online" in alice("expose", "list"), SECONDS, "a healthy port")
    wait_until(lambda: answers(cluster.outside, OURS), SECONDS, "the service")


def check_views(member, tenant, project, own):
    """The tenant has the load balancer on `own`, or none."""
    query = f"?project={project}"
    assert [one["listen_address"] for one in tenant.get(f"{BALANCERS}{query}&page_size=1")] == own
    for path in (BALANCERS, FORWARDS, f"/1.0/networks/{NAME}/failover-addresses", "/1.0/network-allocations"):
        text = json.dumps(tenant.get(f"{path}{query}&recursion=1"))
        assert not [one for one in (OURS, THEIRS, ADMINS) if one in text and one not in own], (path, text)
    for path in (f"{BALANCERS}/{ADMINS}", f"{BALANCERS}/{ADMINS}/state", f"{FORWARDS}/{THEIRS}"):
        member.rest.get(path)
        refused(404, "not found", tenant.get, path + query)
        if not path.endswith("state"):
            refused(403, "is not assigned", tenant.delete, path + query)
            refused(403, "is not assigned", tenant.patch, path + query, {"description": "mine"})


def check_tenants(member):
    team, other, loose = (holder(member, name, None, (name,)).client(member) for name in ("team", "other", "loose"))
    streams = {name: EventStream(client, "lifecycle", f"&project={name}")
               for name, client in (("team", team), ("loose", loose))}
    other.post(f"{FORWARDS}?project=other", {"listen_address": THEIRS})
    member.rest.patch(f"{BALANCERS}/{ADMINS}", {"description": "changed"})
    url = f"{BALANCERS}/{OURS}?project=team"
    team.put(url, team.get(url) | {"description": "ours"})
    member.rest.patch(f"/1.0/networks/{NAME}", {"description": "last"})
    for name, stream in streams.items():
        stream.wait_for(lambda one: one["metadata"]["action"] == "network-updated", SECONDS)
        assert [one for one in (OURS, THEIRS, ADMINS) if one in str(stream.events)] == [OURS] * (name == "team")
        stream.close()
    check_views(member, team, "team", [OURS])
    check_views(member, loose, "loose", [])

    for address in (THEIRS, ADMINS, SPARE):
        refused(403, f"the project has {OURS}", team.post, "/1.0/exposures?project=team",
                {"instances": ["web"], "listen_address": address, "ports": [{"listen_port": 81}]})
    for client in (team, member.rest):
        for target in ("secret", "default/secret", "other/web", "10.99.0.9"):
            refused(400, "only to named instances", client.patch, url,
                    {"backends": [{"name": "a", "target_address": target}], "ports": []})
    refused(400, "only to named instances", other.patch, f"{FORWARDS}/{THEIRS}?project=other",
            {"config": {"target_address": "team/web"}})


def check_endings(member):
    fails(member, "still uses the address", "project", "unset", "team", KEY)
    member.covey("stop", "--force", "web", "--project", "team")
    member.covey("move", "web", "--project", "team", "--target-project", "other")
    assert member.rest.get(BALANCERS) == [f"{BALANCERS}/{ADMINS}"]
    member.covey("project", "unset", "team", KEY)
    member.covey("project", "delete", "other", "--force", stdin="yes\n")
    assert member.rest.get(FORWARDS) == []

    # An address that already leads to a project's instances can be handed to it.
    member.covey("init", "--empty", "old", "--project", "team")
    member.rest.post("/1.0/exposures?project=team", {"instances": ["old"], "listen_address": THEIRS,
                                                     "ports": [{"listen_port": 80}]})
    member.covey("project", "set", "team", f"{KEY}={THEIRS},{OURS}")


@test(60)
def invitation_needs_a_listener():
    needs_covey("LXD cannot set a project up")
    member = harness.Cluster(1, formed=False)[1]
    member.covey("project", "create", "team", "-c", "restricted=true", stdin="")
    fails(member, "covey config set core.https_address=", "project", "invite", "team", "alice")


@test(400, cost="costly")
def project_is_ready_for_a_colleague():
    needs_covey("LXD cannot set a project up")
    cluster = OverlayCluster(1)
    member = cluster[1]
    cluster.create_overlay()
    check_refusals(member)
    check_colleague(cluster, member)
    with inside(member):
        check_tenants(member)
    check_endings(member)


main()
