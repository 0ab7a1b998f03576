"""Errors keep the text that clients of LXD match, and go on to say what to do."""
import os
import shlex

import harness
from harness import certificate_body, client_certificate, main, needs_covey, refused, test
from host_cluster import HostCluster
from namespaces import inside

# A command of `covey`, then the parts of its error in their order.
VALUES = """
config set c1 limits.memory=2G | Invalid value "2G"; use 2GiB or 2GB
config set c1 limits.memory=much | Invalid value "much"; | a size ("512MiB") or a percentage
config set c1 limits.memroy=2GiB | Unknown configuration key: limits.memroy; did you mean "limits.memory"?
config set c1 usr.role=web | did you mean "user.role"?
config set c1 tags=prod | use user.tags
config set c1 colour=red | begin with "user."
config set c1 limits.cpu=two | Invalid CPU limit syntax; use a number of CPUs such as 2
config set c1 limits.cpu=0.5 | Invalid CPU limit syntax; | limits.cpu.allowance
config set c1 memory=1G | did you mean "limits.memory"?
config set c1 limits.disk=5GiB | covey config device override INSTANCE root size=SIZE
config device set c1 root size=5GiB | cannot be modified | covey config device override c1 root
config device override c1 v path=/w | The device already exists; | covey config device set c1 v
init busybox z -e A=1 | Error: Invalid number of arguments | --env NAME=VALUE | Usage:
init busybox z -p 80:8080 | --publish HOST_PORT:PORT for an OCI image | covey expose
init busybox -v a:/b | --volume VOLUME:/PATH
config set c1 limits.kernel.files=1 | Unknown configuration key | nofile
config set c1 security.nesting=maybe | Invalid value for a boolean "maybe"; use true or false
config set c1 snapshots.expiry=1x | "1x"; use numbers with the units
config set cluster.healing_threshold=1m | invalid integer; use a whole number (seconds without contact
config set core.https_adress=:1 | unknown key; did you mean "core.https_address"?
config set backups.target.a.encryption_key=x | "backups.target.a.encryption_key" to "..." | 64 lower-case
config set 'backups.target.a b.bucket=b' | Invalid target name | letters, digits
config set backups.compression_algorithm=rar | isn't currently supported; use none, gzip
config set images.default_architecture=z80 | isn't supported: z80; use i686, x86_64
cluster set node1 scheduler.instance=some | value; use all, group or manual
cluster role add node1 boss | Invalid cluster role "boss"; use database-client, event-hub or ovn-chassis
project set p limits.memory=1t | "1t"; use 1TiB or 1TB
storage set default volume.size=5G | not a size: "5G"; use 5GiB or 5GB
storage set default lvm.use_thinpool=false --target node1 | Invalid option | the type "dir" does not have this key
storage set default source=/x | is cluster member specific; | --target MEMBER
network set br0 bridge.external_interfaces=x0 | is cluster member specific; | --target MEMBER
unexpose 192.0.2.41 | use --address 192.0.2.41
storage volume set default v sise=1GiB | did you mean "size"?
profile device add web d dsk | Invalid device type dsk; use none, disk, nic
profile device add web d disk path=/a sorce=/a | did you mean "source"?
profile device add web d nic nictype=p2p limits.max=100M | a rate like 100Mbit; use 100Mbit
network set br0 tunnel.to-the-other-site.protocol=vxlan | a plain name of at most 15 characters
network set br0 ipv4.adress=none | did you mean "ipv4.address"?
network set br0 dns.domain=a..b | it must be a domain name
network create wlan --type wifi | Unrecognised network type "wifi"; use bridge, macvlan, ovn or physical
network forward port add br0 192.0.2.1 tcp 80 c1 | an overlay or an OVN network can name an instance; use its address
network acl rule add rules ingress port=80 | Unknown key: port; use action, | destination_port
list --format wide | Invalid format "wide"; use table, csv, csv-raw, csv-safe, json, yaml or compact
list -c nZ | char 'Z' in 'nZ'; use | n (NAME)
cluster evacuate node2 --force --action pause | Invalid evacuation mode | use auto, migrate
cluster form --name -a | Name must not start with
"""
OBJECTS = """
storage create p2 dir | Pool not pending on any node (use --target <node> first); | once with --target MEMBER
network create br5 | Network not pending on any node (use --target <node> first); | then once without --target
network delete br0 | The network is currently in use; used by profile "web", instance "c1" and 1 more
storage delete default | The storage pool is currently in use; used by instance "c1", | volume "v"
storage volume delete default v | The storage volume is still in use; used by instance "c1"
profile delete web | Profile is currently in use; used by instance "c1" and 1 more
project delete shared | Only empty projects can be removed; used by instance "hidden" in project "shared"
network acl delete rules | an ACL that is in use; used by network "br0"
network zone delete example.net | a zone that is in use; used by network "br0"
cluster remove node2 | Node still has the following containers: c1; | covey cluster evacuate
move c1 --target node1 | Error: Instance "c1" is running. | --stateless
file push TEXT c1:/tmp/x | The remote "c1" doesn't exist; for a file in an instance, use c1/<path>
launch busybox z --project p | Image "busybox" not found; it is in the project "default" | features.images
file push -r --uid 33 TEXT c1/tmp/ | Can't supply uid/gid/mode in recursive mode; | chown -R
backup restore off c1 --before noon | --before must be a time such as 2026-03-01,
image import TEXT | Unsupported compression; this file is not an image
restore c1 nope | Snapshot not found; there is no snapshot named "nope"
"""


def create_objects(cluster):
    rest = cluster[1].rest
    cluster.import_image()
    rest.post("/1.0/network-acls", {"name": "rules"})
    rest.post("/1.0/network-zones", {"name": "example.net"})
    for member in cluster:
        rest.post(f"/1.0/networks?target={member.name}", {"name": "br0"})
    rest.post("/1.0/networks", {"name": "br0", "config": {
        "ipv4.address": "10.66.0.1/24", "ipv6.address": "none", "security.acls": "rules",
        "dns.zone.forward": "example.net"}})
    rest.post("/1.0/networks/br0/forwards", {"listen_address": "192.0.2.1"})
    rest.post("/1.0/profiles", {"name": "web", "devices": {"eth0": {"type": "nic", "network": "br0"}}})
    rest.post("/1.0/projects", {"name": "p"})
    rest.post("/1.0/projects", {"name": "shared", "config": {"features.profiles": "false"}})
    rest.post("/1.0/storage-pools/default/volumes/custom?target=node2", {"name": "v"})
    profiles = {"profiles": ["default", "web"]}
    rest.post("/1.0/instances?target=node2", profiles | {
        "name": "c1", "source": {"type": "image", "alias": "busybox"},
        "devices": {"v": {"type": "disk", "pool": "default", "source": "v", "path": "/v"}}})
    rest.post("/1.0/instances?project=shared&target=node1", profiles | {"name": "hidden", "source": {"type": "none"}})
    rest.put("/1.0/instances/c1/state", {"action": "start"})


def wrong_errors(member, table):
    text = os.path.join(harness.CURRENT.dir, "text")
    with open(text, "w", encoding="ascii") as file:
        file.write("This is no archive.\n" * 100)
    for line in table.strip().splitlines():
        command, *parts = line.split(" | ")
        result = member.covey(*shlex.split(command.replace("TEXT", text)), check=False)
        rest = result.stderr
        for part in parts:
            _, found, rest = rest.partition(part)
            if not found or result.returncode != 1:
                yield f"{command}: expected {part!r} in {result.stderr!r}"
                break


def check_advice_works(member):
    error = member.covey("init", "busybox", "z", "--project", "p", check=False).stderr
    member.covey(*error.split('"')[-2].split()[1:])
    member.covey("image", "show", "busybox", "--project", "p")


def check_api(member):
    rest = member.rest
    for path, body, text in (
            ("/1.0/instances", {"name": "a", "source": {"type": "tape"}}, "Unknown source type tape; use image, copy"),
            ("/1.0/instances", {"name": "a", "type": "jail"}, "Invalid instance type; use container"),
            ("/1.0/storage-pools/default/volumes/custom", {"name": "a", "content_type": "x"}, "block or iso")):
        refused(400, text, rest.post, path, body)
    refused(400, "Unknown action: 'kill'; use start, stop", rest.put, "/1.0/instances/c1/state", {"action": "kill"})

    certificate = client_certificate()
    rest.post("/1.0/certificates", {"type": "client", "name": "t", "restricted": True, "projects": ["default"],
                                    "certificate": certificate_body(certificate)})
    with inside(member):
        error = refused(400, "Profile is currently in use", member.tls(certificate).delete, "/1.0/profiles/web")
    assert "hidden" not in error.text and "shared" not in error.text, error.text


def check_member_is_named(member):
    assert f"that of the member {member.name}." in member.covey("storage", "info", "default").stderr
    error = member.covey("cluster", "evacuate", member.name, "--action", "stop", stdin="", check=False).stderr
    assert error.endswith("The question was not answered; --force skips it\n"), error


@test(240)
def hints():
    needs_covey("LXD gives no hints")
    cluster = HostCluster(2)
    create_objects(cluster)
    wrong = list(wrong_errors(cluster[1], VALUES.strip() + OBJECTS))
    assert not wrong, "\n" + "\n".join(wrong)
    check_advice_works(cluster[1])
    check_api(cluster[1])
    check_member_is_named(cluster[2])


main()
