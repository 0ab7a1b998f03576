"""Sends the same input to Debian's LXD 5.0.2 and to covey, and compares what they accept and what they do.

Every difference must be in differential_known.py, and every entry there must be in docs/guide/differences.md.
"""
import concurrent.futures
import fnmatch
import os
import re

import differential_effects
import differential_projects
import differential_updates
import differential_values
import harness
from differential_extensions import NOT_ANNOUNCED, OWN
from differential_known import COVEY_ONLY, DIFFERENCES, LXD_ONLY, OMISSIONS, OTHER_RESULT
from differential_servers import start_covey, start_lxd
from differential_values import REFUSED
from harness import Cluster, main, needs_covey, test
from namespaces import inside
from peer_daemons import PeerDaemon

# The scopes of the test that cover each entity of the key metadata, by the first words of its name.
ENTITY_SCOPES = {"server": ("server",), "instance": ("profile", "instance"), "project": ("project",),
                 "storage_volume": ("volume",), "storage": ("pool",), "cluster": ("member",),
                 "network_forward": ("forward",),
                 "network": ("bridge", "served-bridge", "tunnel", "macvlan", "physical")}
# These objects need OVN or a zone server, which the compared servers do not have, or have no keys in LXD 5.0. Other
# tests validate their keys.
NOT_COMPARED = ("cluster_group", "network_ovn", "network_load_balancer", "network_peer", "network_zone")


def on_both(observe):
    """Returns what observe(server) finds on LXD and on covey. The two run at the same time."""
    needs_covey("it compares two servers")
    servers = (start_lxd(), start_covey())
    harness.busybox_image()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return list(pool.map(observe, servers))


def direction(by_lxd, by_covey):
    return LXD_ONLY if by_covey == REFUSED else COVEY_ONLY if by_lxd == REFUSED else OTHER_RESULT


def unlisted_differences(by_lxd, by_covey, known):
    """The differences that `known` lacks, and its patterns that match no difference."""
    assert by_lxd.keys() == by_covey.keys(), by_lxd.keys() ^ by_covey.keys()
    patterns = [(way, pattern) for way, listed in known.values() for pattern in listed]
    unused, wrong = set(patterns), []
    for label, (outcome, why) in by_lxd.items():
        own_outcome, own_why = by_covey[label]
        if outcome == own_outcome:
            continue
        way = direction(outcome, own_outcome)
        matching = {one for one in patterns if one[0] == way and re.fullmatch(one[1], label)}
        unused -= matching
        if not matching:
            wrong.append(f"{label}: LXD: {outcome} {why}; covey: {own_outcome} {own_why}")
    return wrong + [f"listed, but no case differs: {pattern} ({way})" for way, pattern in sorted(unused)]


@test(60)
def differential_tables():
    """No key of covey's tables is left out, and the manual lists the same differences as the test."""
    needs_covey("it reads covey's key tables")
    scopes = [*differential_values.SCOPES, differential_values.MEMBER]
    missing = []
    configs = Cluster(1, formed=False)[1].rest.get("/1.0/metadata/configuration")["configs"]
    for entity, groups in configs.items():
        if entity.startswith(NOT_COMPARED) or "-" in entity:  # LXD's names repeat the keys of other entities
            continue
        covering = next((names for start, names in ENTITY_SCOPES.items() if entity.startswith(start)), ())
        for group, content in groups.items():
            types = {"unix-char-block": ("unix-char", "unix-block")}.get(group, (group,))
            tried = {key for scope in scopes for key in scope.keys
                     if (scope.base.get("type") in types if entity == "devices" else scope.name in covering)}
            names = {name for key in content["keys"] for name in key} - {"type", "user.*"}
            missing += [f"{entity} {group}: {name}" for name in names if not fnmatch.filter(tried, name)]
    assert not missing, f"differential_inputs.py lacks {missing}"
    with open(os.path.join(harness.ROOT, "docs", "guide", "differences.md"), encoding="utf-8") as page:
        rows = re.findall(r"^- \*\*(.+?):\*\* ", page.read(), re.MULTILINE)
    assert sorted(rows) == sorted([*DIFFERENCES, *OMISSIONS]), set(rows) ^ {*DIFFERENCES, *OMISSIONS}


@test(600, cost="long")
def differential_acceptance():
    shared = os.path.join(harness.CURRENT.dir, "shared")
    os.mkdir(shared)

    def observe(server):
        with inside(server), differential_values.web_server() as url:
            return differential_values.outcomes(server, {"dir": shared, "url": url})
    by_lxd, by_covey = on_both(observe)
    # Two servers that refuse everything would agree, too.
    accepting = {label.split()[0] for label, (outcome, _) in by_lxd.items() if outcome != REFUSED}
    assert accepting == {label.split()[0] for label in by_lxd}, accepting
    wrong = unlisted_differences(by_lxd, by_covey, DIFFERENCES)
    assert not wrong, "\n" + "\n".join(wrong)


@test(600, cost="long")
def differential_omissions():
    """What an omitted field means: in PUT and PATCH of each resource, and for new objects in each kind of project."""
    certificate = harness.client_certificate()
    by_lxd, by_covey = on_both(
        lambda server: differential_updates.outcomes(server, certificate) | differential_projects.outcomes(server))
    # Two servers that refuse or ignore everything would agree, too.
    changing = {label.split()[1] for label, (outcome, _) in by_lxd.items() if outcome not in (REFUSED, "kept")}
    assert changing == {label.split()[1] for label in by_lxd}, changing
    wrong = unlisted_differences(by_lxd, by_covey, OMISSIONS)
    assert not wrong, "\n" + "\n".join(wrong)


@test(300, cost="costly")
def differential_behaviour():
    by_lxd, by_covey = on_both(differential_effects.observe)
    wrong = [f"{what}: LXD: {by_lxd.get(what)!r}; covey: {by_covey.get(what)!r}"
             for what in by_lxd if by_lxd[what] != by_covey.get(what)]
    assert not wrong, "\n" + "\n".join(wrong)


@test(180)
def differential_api_extensions():
    """Each extension of the real daemons is announced, or listed as not built."""
    needs_covey("it compares two servers")
    peers = [PeerDaemon(kind).start(wait=False) for kind in ("lxd", "incus")]
    announced = Cluster(1, formed=False)[1].rest.get("/1.0")["api_extensions"]
    known = {name for peer in peers for name in peer.wait_ready().rest.get("/1.0")["api_extensions"]}
    listed = {name for names in NOT_ANNOUNCED.values() for name in names.split()}
    assert len(announced) == len(set(announced))
    assert not listed & set(announced), f"announced, but listed as not built: {listed & set(announced)}"
    assert set(announced) | listed == known | OWN, (set(announced) | listed) ^ (known | OWN)


main()
