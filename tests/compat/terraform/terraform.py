"""Replays what the Terraform providers of Incus and LXD do, on covey and on Debian's Incus and LXD.

The providers themselves cannot be built from Debian's or conda-forge's packages. A case must have the same outcome on
covey and on the provider's own server, unless terraform_known.py lists it, and the manual names what fails on covey.
"""
import concurrent.futures
import hashlib
import io
import json
import pathlib
import re
import subprocess
import tarfile
import tempfile

import guide_blocks
import harness
import terraform_cases
import terraform_hcl
import terraform_instances as instances
import terraform_resources as resources
from guide_reader import Reader
from harness import main, needs_covey, test
from host_cluster import HostCluster
from image_server import ImageServer, split
from machines import allow_emulation
from namespaces import inside
from ovn_lab import OvnCluster
from peer_daemons import PeerDaemon
from terraform_engine import Api, replay
from terraform_known import DIFFERENCES, FAIL_ON_BOTH, FAIL_ON_PEER, OTHER_VALUES

PAGE = "terraform.md"
COMMON_TYPES = {
    "project": resources.Project(), "profile": resources.Profile(), "default_profile": resources.DefaultProfile(),
    "network_acl": resources.Acl(), "network_forward": resources.Forward(), "network_lb": resources.LoadBalancer(),
    "network_peer": resources.Peer(), "network_zone": resources.Zone(), "network_zone_record": resources.Record(),
    "storage_volume": resources.Volume(), "image": resources.Image(), "instance_snapshot": instances.Snapshot(),
    "storage_bucket": resources.NeedsExtension("storage_buckets"), "evacuation": instances.Evacuation()}
TYPES = {
    "incus": COMMON_TYPES | {
        "instance": instances.IncusInstance(), "network": resources.IncusNetwork(),
        "storage_pool": resources.IncusPool(), "certificate": resources.Certificate(), "server": resources.Server(),
        "cluster_group": resources.ClusterGroup(),
        "network_integration": resources.NeedsExtension("network_integrations"),
        "network_address_set": resources.NeedsExtension("network_address_set")},
    "lxd": COMMON_TYPES | {
        "instance": instances.LxdInstance(), "instance_device": instances.Device(), "instance_file": instances.File(),
        "network": resources.LxdNetwork(), "storage_pool": resources.LxdPool(),
        "trust_certificate": resources.LxdCertificate(), "trust_token": resources.Token(),
        "auth_group": resources.AuthGroup(), "auth_identity": resources.NeedsExtension("access_management_tls")}}
DEFAULT_PROFILE = {
    "config": {"raw.lxc": "lxc.signal.halt=SIGUSR2"},  # LXD and Incus do not know how to stop BusyBox
    "devices": {"root": {"type": "disk", "path": "/", "pool": "default"},
                "eth0": {"type": "nic", "network": "tf0", "name": "eth0"}}}


def offer_image(server, meta, root):
    """The peers want a checksum of each file, and Incus wants the metadata under its own name."""
    fingerprint = server.offer("tiny", "20260101", meta, root)
    items = server.products["tiny"]["versions"]["20260101"]["items"]
    for item in items.values():
        item["sha256"] = hashlib.sha256(server.files[f"/{item['path']}"]).hexdigest()
    items["incus.tar.xz"] = items["lxd.tar.xz"] | {"ftype": "incus.tar.xz"}
    server.files["/streams/v1/images.json"] = json.dumps({"products": server.products}).encode()
    return fingerprint


class Site:
    """The files and servers that the cases name. `host` is a member on whose address the image server listens."""

    def __init__(self, host):
        self.home = pathlib.Path(harness.CURRENT.dir)
        self.image = pathlib.Path(harness.busybox_image())
        self.certificate = pathlib.Path(harness.client_certificate() + ".crt").read_text(encoding="ascii")
        self.backup, self.iso = self.home / "backup.tar.gz", self.home / "cd.iso"
        self.iso.write_bytes(bytes(1 << 20))
        with inside(host):
            server = ImageServer(host.host, str(self.home))
        self.remote_image = {"protocol": "simplestreams", "server": server.url,
                             "certificate": pathlib.Path(server.certificate).read_text(encoding="ascii"),
                             "fingerprint": offer_image(server, *split(self.image))}

    def directory(self):
        return tempfile.mkdtemp(dir=self.home)


def prepare(rest, members=()):
    """Creates what every case may use."""
    image = rest.post("/1.0/images", pathlib.Path(harness.busybox_image()).read_bytes(),
                      headers={"Content-Type": "application/octet-stream"})
    rest.post("/1.0/images/aliases", {"name": "busybox", "target": image["metadata"]["fingerprint"]})
    for name in members:
        rest.post(f"/1.0/networks?target={name}", {"name": "tf0"})
    rest.post("/1.0/networks", {"name": "tf0", "config": {"ipv4.address": "10.90.0.1/24", "ipv6.address": "none"}})
    rest.put("/1.0/profiles/default", DEFAULT_PROFILE)
    if members:
        rest.post("/1.0/cluster/groups", {"name": "second", "members": [members[1]]})


def outcomes(provider, server, cases):
    api = Api(provider, unix=server.rest.unix)
    return {name: replay(api, TYPES[provider], steps) for name, steps in cases.items()}


def tenant_outcome(provider, host, server):
    """Replays over TLS, as a client that is restricted to one project."""
    certificate = harness.client_certificate("tenant")
    server.rest.post("/1.0/projects", {"name": "tenant", "config": {
        "restricted": "true", "restricted.snapshots": "allow", "features.images": "false"}})
    server.rest.post("/1.0/certificates", {"type": "client", "restricted": True, "projects": ["tenant"],
                                           "certificate": harness.certificate_body(certificate)})
    with inside(host):
        api = Api(provider, address=server.address, cert=certificate)
        return {"tenant": replay(api, TYPES[provider], terraform_cases.tenant())}


def listed(table, provider, case):
    return table.get((provider, case)) or table.get(("*", case)) or ""


def complaints(provider, on_covey, on_peer=None):
    named, values = ({case: text for cases in table.values() for case, text in cases.items()}
                     for table in (DIFFERENCES, OTHER_VALUES))
    for case, own in on_covey.items():
        common = listed(FAIL_ON_BOTH, provider, case)
        if own.error != (expected := common or listed(named, provider, case)):
            yield f"{provider}, {case}: covey: {own.error or 'succeeds'} ({own.why}); expected: {expected}"
        if on_peer is None:
            continue
        other = on_peer[case]
        expected = common or listed(FAIL_ON_PEER, provider, case)
        if other.error != expected:
            yield f"{provider}, {case}: the peer: {other.error or 'succeeds'} ({other.why}); expected: {expected}"
        for name in own.facts.keys() & other.facts.keys():
            if (own.facts[name] != other.facts[name]) != (name.partition(", ")[2] == listed(values, provider, case)):
                yield f"{provider}, {case}, {name}: the peer: {other.facts[name]!r}; covey: {own.facts[name]!r}"


def compare(provider, member, peer, cases):
    """`cases` is called once for each server, because a pool's directory cannot be shared."""
    with concurrent.futures.ThreadPoolExecutor() as pool:
        found = list(pool.map(lambda server: outcomes(provider, server, cases()), (member, peer)))
    wrong = list(complaints(provider, *found))
    assert not wrong, "\n" + "\n".join(wrong)


def compare_single_servers(provider):
    needs_covey("it compares two servers")
    hosts = HostCluster(1, formed=False)
    member, peer = hosts[1], PeerDaemon(provider, beside=hosts.add(start=False)).start(wait=False)
    member.preseed({"config": {"core.https_address": member.address},
                    "storage_pools": [{"name": "default", "driver": "dir"}]})
    site = Site(member)
    peer.wait_ready().listen()
    for host, server in zip(hosts, (member, peer)):
        host.shell("ip", "link", "add", "spare0", "type", "veth", "peer", "name", "spare1")
        prepare(server.rest)
    peer.client("init", "busybox", "original")
    peer.client("export", "original", str(site.backup))
    peer.client("delete", "original")
    wrong = list(complaints(provider, *(tenant_outcome(provider, *pair) for pair in zip(hosts, (member, peer)))))
    assert not wrong, "\n" + "\n".join(wrong)
    compare(provider, member, peer, lambda: terraform_cases.single_server(provider, site))


def compare_clusters(provider):
    needs_covey("it compares two servers")
    hosts = HostCluster(2)
    first, second = (PeerDaemon(provider, beside=hosts.add(start=False), name=name).start(wait=False)
                     for name in terraform_cases.MEMBERS)
    first.wait_ready().listen().client("cluster", "enable", "node1")
    second.wait_ready(driver=None).join(first, "node2")
    for server in (hosts[1], first):
        prepare(server.rest, terraform_cases.MEMBERS)
    compare(provider, hosts[1], first, lambda: terraform_cases.cluster(provider))
    for server in (hosts[1], first):  # After a failover, the state still names a member that may have been removed.
        server.rest.post("/1.0/instances?target=node2", {"name": "moved", "source": {"type": "none"}})
        api, kind = Api(provider, unix=server.rest.unix), TYPES[provider]["instance"]
        state = {"name": "moved", "target": "removed"}
        assert kind.read(kind.connect(api, state), state)["target"] == "node2", server


@test(600, cost="costly")
def terraform_incus():
    compare_single_servers("incus")


@test(600, cost="costly")
def terraform_lxd():
    compare_single_servers("lxd")


@test(600, cost="long")
def terraform_incus_cluster():
    compare_clusters("incus")


@test(600, cost="long")
def terraform_lxd_cluster():
    compare_clusters("lxd")


def import_machine_image(rest, alias, properties):
    """The machines are never started, so the disk is blank."""
    disk, archive = pathlib.Path(harness.CURRENT.dir, "rootfs.img"), io.BytesIO()
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", disk, "1M"], check=True)
    metadata = disk.with_name("metadata.yaml")
    metadata.write_text(json.dumps({"architecture": rest.get("/1.0")["environment"]["kernel_architecture"],
                                    "creation_date": 1, "properties": properties}))
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        for path in (metadata, disk):
            tar.add(path, path.name)
    rest.post("/1.0/images", archive.getvalue(),
              headers={"Content-Type": "application/octet-stream", "X-Incus-aliases": alias})


@test(300, cost="long")
def terraform_without_a_peer():
    needs_covey("LXD lacks these features")
    cluster = OvnCluster(1)
    cluster.create_uplink()
    allow_emulation(cluster[1])
    for alias, properties in (("plain", {}), ("legacy", {"requirements.secureboot": "false"}),
                              ("windows", {"os": "Windows"})):
        import_machine_image(cluster[1].rest, alias, properties)
    wrong = [text for provider in TYPES
             for text in complaints(provider, outcomes(provider, cluster[1], terraform_cases.only_covey(provider)))]
    assert not wrong, "\n" + "\n".join(wrong)


@test(180, cost="costly")
def terraform_manual():
    """The manual's example applies on the tutorial's cluster, and the reference names every difference."""
    needs_covey("it follows covey's manual")
    section = (guide_blocks.GUIDE.parent / "reference/clients.md").read_text("utf-8").split("## Terraform providers")[1]
    items = re.findall(r"^- \*\*(.+?):\*\* ", section.split("\n#")[0], re.MULTILINE)
    assert sorted(items) == sorted([*DIFFERENCES, *OTHER_VALUES]), set(items) ^ {*DIFFERENCES, *OTHER_VALUES}
    example, = (block.text for block in guide_blocks.blocks(PAGE) if block.file == "main.tf")
    configuration = terraform_hcl.resources(example, "incus_")
    outcome = replay(Api("incus", unix=Reader(2).first.rest.unix), TYPES["incus"], [configuration])
    assert not outcome.error and outcome.facts["step 1, instance.web: status"] == "Running", outcome


main()
