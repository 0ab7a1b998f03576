"""Terraform configurations for the replay. A case is a list of steps (terraform_engine.replay).

Every server has the pool `default`, the image `busybox`, and a default profile with a NIC in `tf0`. The members of a
cluster are node1 and node2. `site` has the files and addresses that cases need (terraform.py).
"""
SUBNET = {"ipv4.address": "10.91.0.1/24", "ipv6.address": "none"}
OVERLAY = SUBNET | {"bridge.mode": "overlay"}
SHARED_IMAGES = {"features.images": "false", "features.profiles": "false"}
WEB = {"name": "web", "image": "busybox"}
STOPPED = WEB | {"running": False}
DATA = {"pool": "default", "name": "data"}
MEMBERS = ("node1", "node2")


def device(name, kind, **properties):
    return {"name": name, "type": kind, "properties": properties}


def disk(source):
    return device("data", "disk", pool="default", source=source, path="/data")


def file(path, content, **others):
    return {"target_path": path, "content": content, "create_directories": True} | others


def aliases(*names):
    return [{"name": name} for name in names]


def rule(**fields):
    return {"action": "allow", "state": "enabled"} | fields


def settings():
    limits = {"limits.cpu": "1", "limits.memory": "512MB", "boot.autostart": "True", "user.note": "two\nlines "}
    root = device("root", "disk", path="/", pool="default", size="1GB")
    nic = device("eth0", "nic", network="tf0", hwaddr="00:16:3E:AA:BB:CC")
    return {
        "project": [
            {"project.a": {"name": "team", "description": "one"}},
            {"project.a": {"description": "", "config": {"restricted": "true", "limits.instances": "5"}}},
            {"project.a": {"config": {"features.images": "false"}}}],
        "profile": [
            {"profile.a": {"name": "small", "config": limits, "device": [root, nic]}},
            {"profile.a": {"description": "one", "config": {"limits.cpu": "2"}, "device": [nic]}},
            {"profile.a": {"config": {}, "device": []}}],
        "default profile of a project": [
            {"project.a": {"name": "own"},
             "default_profile.a": {"name": "default", "project": "own", "config": limits, "device": [root]}},
            {"default_profile.a": {"description": "one", "config": {}}}],
        "instance settings": [
            {"instance.a": STOPPED | {"config": limits, "device": [root, nic]}},
            {"instance.a": {"description": "one", "config": {"environment.MODE": "test"}, "device": [root]}},
            {"instance.a": {"config": {}, "profiles": []}}]}


def networks():
    web = rule(protocol="tcp", destination_port="80,443,8000-8080", source="192.0.2.0/24,198.51.100.7")
    ping = rule(protocol="icmp4", icmp_type="8", icmp_code="0", description="ping", state="logged")
    port = {"listen_port": "80", "target_port": "8080", "target_address": "10.91.0.5", "description": "web"}
    entries = [{"type": "A", "value": "192.0.2.1", "ttl": 300}, {"type": "TXT", "value": "text", "ttl": 60}]
    return {
        "bridge with generated addresses": [
            {"network.a": {"name": "tf1"}},
            {"network.a": {"description": "one", "config": {"dns.domain": "test", "bridge.mtu": "1400"}}}],
        "bridge": [
            {"network.a": {"name": "tf1", "type": "bridge", "config": SUBNET | {"ipv4.nat": "true"}}},
            {"network.a": {"config": {"ipv4.address": "10.92.0.1/24", "ipv6.address": "fd42:0:0:1::1/64",
                                      "ipv4.dhcp.ranges": "10.92.0.10-10.92.0.20"}}}],
        "keys with free names": [{"network.a": {"name": "tf1", "config": SUBNET | {"user.team": "a"}}}],
        "macvlan and physical": [
            {"network.a": {"name": "tf1", "type": "macvlan", "config": {"parent": "eth0"}},
             "network.b": {"name": "tf2", "type": "physical", "config": {"parent": "spare0"}}},
            {"network.a": {"config": {"parent": "eth0", "mtu": "1400"}},
             "network.b": {"config": {"parent": "spare0", "dns.nameservers": "192.0.2.53"}}}],
        "acl": [
            {"network_acl.a": {"name": "web", "ingress": [web, ping], "egress": [rule(action="drop")]},
             "network.a": {"name": "tf1", "config": SUBNET | {"security.acls": "web"}}},
            {"network_acl.a": {"description": "one", "config": {"user.team": "a"}, "ingress": [web], "egress": []}}],
        "acl with spaces in a list": [
            {"network_acl.a": {"name": "web", "ingress": [rule(protocol="tcp", destination_port="80, 443")]}}],
        "forward": [
            {"network.a": {"name": "tf1", "config": SUBNET},
             "network_forward.a": {"network": "tf1", "listen_address": "192.0.2.10", "ports": [port]}},
            {"network_forward.a": {"description": "one", "config": {"target_address": "10.91.0.6"}, "ports": [
                port, port | {"protocol": "udp", "listen_port": "53,5353", "target_port": "53"}]}},
            {"network_forward.a": {"config": {}, "ports": []}}],
        "zone": [
            {"network_zone.a": {"name": "example.test", "config": {"dns.nameservers": "ns.example.test"}},
             "network_zone_record.a": {"zone": "example.test", "name": "ns", "entries": entries}},
            {"network_zone.a": {"description": "one", "config": {"peers.ns.address": "192.0.2.53"}},
             "network_zone_record.a": {"description": "one", "config": {"user.team": "a"}, "entries": [
                 {"type": "CNAME", "value": "other.example.test.", "ttl": 300}]}}]}


def storage(site):
    return {
        "pool": [
            {"storage_pool.a": {"name": "fast", "driver": "dir"}},
            {"storage_pool.a": {"description": "one", "config": {"volume.snapshots.expiry": "1d"}},
             "storage_volume.a": {"pool": "fast", "name": "inherits"}}],
        "pool with a source": [
            {"storage_pool.a": {"name": "fast", "driver": "dir", "config": {"source": site.directory()}}},
            {"storage_pool.a": {"description": "one"}}],
        "btrfs pool": [
            {"storage_pool.a": {"name": "fast", "driver": "btrfs", "config": {"size": "1GiB"}},
             "storage_volume.a": {"pool": "fast", "name": "data", "config": {"size": "10MB"}}},
            {"storage_pool.a": {"description": "one"}, "storage_volume.a": {"config": {}}}],
        "volume": [
            {"storage_volume.a": DATA},
            {"storage_volume.a": {"description": "one", "config": {"snapshots.schedule": "@daily", "user.a": "b"}}},
            {"storage_volume.a": {"config": {}},
             "storage_volume.b": {"pool": "default", "name": "copy", "source_volume": DATA}}],
        "block volume": [
            {"storage_volume.a": DATA | {"content_type": "block", "config": {"size": "10MB"}}},
            {"storage_volume.a": {"config": {"size": "20MB"}}}],
        "block volume without a size": [{"storage_volume.a": DATA | {"content_type": "block"}}]}


def instances(site):
    check = {"command": ["sh", "-c", 'test "$PWD $MODE $(cat /etc/app/conf/a)" = "/etc test one"'],
             "environment": {"MODE": "test"}, "working_dir": "/etc"}
    return {
        "instance": [
            {"instance.a": WEB | {"file": [file("/etc/app/conf/a", "one", mode="0640")], "exec": {"check": check}}},
            {"instance.a": {"config": {"limits.memory": "128MiB"}, "file": [file("/root/b", "two", uid=5)]}},
            {"instance.a": {"name": "renamed"}},
            {"instance.a": {"running": False}},
            {"instance.a": {"running": True}}],
        "ephemeral instance in a project": [
            {"project.a": {"name": "team", "config": SHARED_IMAGES | {"limits.instances": "1"}},
             "instance.a": WEB | {"project": "team", "ephemeral": True}}],
        "empty instance": [{"instance.a": {"name": "empty", "running": False}}],
        "instance with a volume": [
            {"storage_volume.a": DATA, "instance.a": WEB | {"device": [disk("data")]}},
            {"instance.a": {"device": []}}],
        "type prefix of a volume": [
            {"storage_volume.a": DATA, "instance.a": STOPPED | {"device": [disk("custom/data")]}}],
        "snapshot and published images": [
            {"instance.a": STOPPED, "instance_snapshot.a": {"instance": "web", "name": "first"},
             "image.a": {"source_instance": "web/first", "alias": aliases("one", "two")}},
            {"image.a": {"alias": aliases("two", "three")}},
            {"image.a": None, "image.b": {"source_instance": "web", "alias": aliases("one")}}],
        "image from a server": [
            {"project.a": {"name": "team"},
             "image.a": {"project": "team", "source_image": site.remote_image, "alias": aliases("copied")}}],
        "instance from an image server": [
            {"instance.a": {"name": "web", "image": site.remote_image | {"fingerprint": "", "alias": "tiny"}}}]}


def only_incus(site):
    described = {"certificate": site.certificate, "name": "ci", "description": "CI of team a"}
    return {
        "certificate": [
            {"project.a": {"name": "b"}, "project.b": {"name": "a"}, "certificate.a": described},
            {"certificate.a": {"name": "other", "description": "new", "restricted": True, "projects": ["a", "b"]}},
            {"certificate.a": {"description": "", "restricted": False, "projects": []}}],
        "metrics certificate": [{"certificate.a": described | {"type": "metrics"}}],
        "server": [
            {"server.a": {"config": {"images.auto_update_interval": "12", "user.ui.title": "Lab"}}},
            {"server.a": {"config": {"images.auto_update_cached": "false", "core.bgp_asn": "65000"}}}],
        "listen addresses": [
            {"server.a": {"config": {"core.https_address": "127.0.0.1", "core.metrics_address": "[::1]"}}},
            {"server.a": {"config": {"core.https_address": "127.0.0.1:8443", "core.dns_address": "127.0.0.1"}}}],
        "default value of a server key": [{"server.a": {"config": {"images.auto_update_interval": "6"}}}],
        "project with force_destroy": [{"project.a": {"name": "team", "force_destroy": True}}],
        "copies of an instance": [
            {"instance.a": STOPPED | {"description": "one", "config": {"user.a": "b"}},
             "instance_snapshot.a": {"instance": "web", "name": "first"},
             "instance.b": {"name": "copy", "source_instance": "web"},
             "instance.c": {"name": "earlier", "source_instance": "web/first", "running": False}}],
        "copy of a running instance": [{"instance.a": WEB, "instance.b": {"name": "copy", "source_instance": "web"}}],
        "instance from a backup": [{"instance.a": {"name": "restored", "source_file": site.backup}}],
        "image from a file": [
            {"project.a": {"name": "team"},
             "image.a": {"project": "team", "source_file": site.image, "alias": aliases("one", "two")}}],
        "volume from an ISO file": [{"storage_volume.a": DATA | {"source_file": site.iso}}],
        "files of a volume": [
            {"storage_volume.a": DATA | {"file": [file("/etc/a", "one"), file("/etc/app/b", "two", uid=5)]}},
            {"storage_volume.a": {"file": [file("/etc/a", "three")]}}],
        "network integration": [{"network_integration.a": {"name": "other"}}],
        "address set": [{"network_address_set.a": {"name": "office"}}]}


def only_lxd(site):
    viewer = {"entity_type": "server", "url": "/1.0", "entitlement": "viewer"}
    operator = {"entity_type": "project", "url": "/1.0/projects/default", "entitlement": "operator"}
    trusted = {"certificate": site.certificate, "name": "ci"}
    projects = {"project.a": {"name": "a"}, "project.b": {"name": "b"}}
    return {
        "certificate": [
            projects | {"trust_certificate.a": trusted},
            {"trust_certificate.a": {"name": "other", "projects": ["a", "b"]}},
            {"trust_certificate.a": {"projects": []}}],
        "certificate with unsorted projects": [
            projects | {"trust_certificate.a": trusted | {"projects": ["b", "a"]}}],
        "token": [{"trust_token.a": {"name": "ci", "projects": ["default"]}}],
        "devices and files as resources": [
            {"storage_volume.a": DATA, "instance.a": WEB, "instance_device.a": disk("data") | {"instance": "web"},
             "instance_file.a": file("/etc/app/a", "one", instance="web", uid=5, gid=6)},
            {"instance.a": {"description": "one"},
             "instance_device.a": {"properties": disk("data")["properties"] | {"readonly": "true"}}}],
        "group": [
            {"auth_group.a": {"name": "staff", "permissions": [viewer]}},
            {"auth_group.a": {"description": "one", "permissions": [viewer, operator]}}],
        "identity": [{"auth_identity.a": {"name": "ci"}}]}


def single_server(provider, site):
    own = only_incus if provider == "incus" else only_lxd
    return (settings() | networks() | storage(site) | instances(site) | own(site) |
            {"bucket": [{"storage_bucket.a": {"name": "files"}}]})


def tenant():
    own = {"project": "tenant"}
    devices = [device("root", "disk", path="/", pool="default"), device("eth0", "nic", network="tf0")]
    return [
        {"profile.a": own | {"name": "small", "device": devices}, "storage_volume.a": own | DATA,
         "instance.a": own | WEB | {"profiles": ["small"], "device": [disk("data")], "file": [file("/etc/a/b", "one")]},
         "instance_snapshot.a": own | {"instance": "web", "name": "first"}},
        {"profile.a": {"config": {"limits.cpu": "1"}}, "storage_volume.a": {"description": "one"},
         "instance.a": {"description": "one"}}]


def on_members(provider, address, attributes, own=None):
    """A network or pool of a cluster, whose members have the keys `own`."""
    if provider == "lxd":
        return {address: attributes | {"member_overrides": dict.fromkeys(MEMBERS, own or {})}}
    parts = {f"{address}_{name}": attributes | {"target": name, "config": own or {}} for name in MEMBERS}
    return parts | {address: attributes}


def cluster(provider):
    placed = WEB | {"target": "node2"}
    macvlan = {"name": "tf1", "type": "macvlan"}
    cases = {
        "bridge": [on_members(provider, "network.a", {"name": "tf1", "type": "bridge", "config": SUBNET}),
                   {"network.a": {"description": "one", "config": SUBNET | {"dns.domain": "test"}}}],
        "macvlan": [on_members(provider, "network.a", macvlan, {"parent": "eth0"}),
                    {"network.a": {"config": {"mtu": "1400"}}}],
        "pool": [on_members(provider, "storage_pool.a", {"name": "fast", "driver": "dir"}),
                 {"storage_pool.a": {"description": "one"}}],
        "volume on a member": [
            {"storage_volume.a": DATA | {"target": "node2"}},
            {"storage_volume.a": {"config": {"user.a": "b"}},
             "instance.a": placed | {"device": [disk("data")]}}],
        "volume without a target": [{"storage_volume.a": DATA}, {"storage_volume.a": {"description": "one"}}],
        "rename with a target": [
            {"instance.a": placed | {"file": [file("/etc/app/a", "one")], "exec": {"a": {"command": ["true"]}}}},
            {"instance.a": {"name": "renamed", "config": {"user.a": "b"}}}],
        "instance that the server moves": [
            {"instance.a": STOPPED | {"target": "node2"}}, {"evacuation.a": {"name": "web", "to": "node1"}}],
        "rename with a group": [{"instance.a": STOPPED | {"target": "@second"}}, {"instance.a": {"name": "renamed"}}]}
    if provider == "lxd":
        return cases | {"move": [{"instance.a": placed}, {"instance.a": {"target": "node1"}}],
                        "move to a group": [{"instance.a": WEB | {"target": "node1"}},
                                            {"instance.a": {"target": "@second"}}]}
    return cases | {
        "cluster group": [{"cluster_group.a": {"name": "fast", "members": ["node1"]}},
                          {"cluster_group.a": {"description": "one", "members": list(MEMBERS)}},
                          {"cluster_group.a": {"members": []}}],
        "keys of a cluster group": [{"cluster_group.a": {"name": "fast", "config": {"user.a": "b"}}}],
        "keys of a member": [{"server.a": {"target": "node2", "config": {"core.metrics_address": "127.0.0.1"}}}]}


def only_covey(provider):
    """These need features that the test's LXD and Incus lack: overlays, virtual machines and OVN."""
    def ovn(name, subnet):
        return {"name": name, "type": "ovn",
                "config": {"network": "UPLINK", "ipv4.address": f"10.93.{subnet}.1/24", "ipv4.nat": "true"}}

    def peer(network, other):
        return {"network": network, "name": other, "target_project": "default", "target_network": other}

    def machine(image, **others):
        return [{"instance.a": {"name": "vm", "type": "virtual-machine", "image": image, "running": False} | others}]

    backend = {"name": "one", "target_address": "10.93.1.5", "target_port": "8080"}
    windows = {"hardware.cd_bus": "usb", "hardware.clock": "localtime", "hardware.hyperv": "true",
               "security.secureboot": "true"}
    cases = {
        "overlay": [{"network.a": {"name": "tf1", "config": OVERLAY | {"overlay.id": "100"}}},
                    {"network.a": {"description": "one"}}],
        "overlay without an ID": [{"network.a": {"name": "tf1", "config": OVERLAY}}],
        "machine": machine("plain") + [{"instance.a": {"config": {"limits.cpu": "2"}}}],
        "machine with requirements": machine("legacy", config={"security.secureboot": "false"}),
        "machine with unnamed requirements": machine("legacy"),
        "Windows": machine("windows", config=windows, device=[device("tpm", "tpm")]),
        "Windows without its hardware": machine("windows"),
        "OVN": [
            {"network.a": ovn("left", 1), "network.b": ovn("right", 2),
             "network_lb.a": {"network": "left", "listen_address": "203.0.113.5", "backends": [backend],
                              "ports": [{"listen_port": "80", "target_backend": ["one"]}]},
             "network_peer.a": peer("left", "right"), "network_peer.b": peer("right", "left")},
            {"network.a": {"description": "one"}, "network_peer.a": {"description": "one"},
             "network_lb.a": {"description": "one", "config": {"user.a": "b"}, "ports": []}}]}
    hidden = {"hidden key": [{"server.a": {"config": {"oidc.client.secret": "secret"}}}]}
    return cases | (hidden if provider == "incus" else {})
