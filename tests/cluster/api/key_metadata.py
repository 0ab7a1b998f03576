"""GET /1.0/metadata/configuration and shell completion, which both come from the key tables."""
from harness import Cluster, certificate_body, client_certificate, main, needs_covey, refused, test

PATH = "/1.0/metadata/configuration"
INCUS_TEXTS = ("type", "shortdesc", "longdesc", "liveupdate", "scope")


def keys_of(groups):
    return {name: fields for group in groups.values() for entry in group["keys"] for name, fields in entry.items()}


def check_shape(configs):
    for groups in configs.values():
        for group in groups.values():
            assert list(group) == ["keys"] and all(len(entry) == 1 for entry in group["keys"]), group
        for name, fields in keys_of(groups).items():
            assert all(isinstance(fields[text], str) for text in INCUS_TEXTS) and fields["shortdesc"], name
            assert fields["type"] in ("string", "bool", "integer", "blob"), name


def check_content(configs):
    def expect(entity, group, name, **wanted):
        fields = keys_of({group: configs[entity][group]})[name]
        assert {field: fields.get(field) for field in wanted} == wanted, (name, fields)

    expect("server", "cluster", "cluster.max_voters", type="integer", default="3", defaultdesc="`3`", scope="global",
           minimum="3", maximum="1023", shortdesc="Maximum number of database voters", longdesc="")
    expect("server", "core", "core.https_address", scope="local", format="address", default=None)
    expect("server", "core", "core.trust_password", secret=True)
    expect("cluster", "cluster", "scheduler.instance", choices=["all", "group", "manual"])
    expect("project", "restricted", "restricted.devices.disk", default="managed")
    expect("instance", "resource-limits", "limits.memory", liveupdate="yes", applies="live")
    expect("instance", "security", "security.privileged", type="bool", liveupdate="no", applies="start",
           longdesc="Use it only for fully trusted workloads.")
    expect("instance", "raw", "raw.qemu", type="blob")
    expect("instance", "migration", "migration.incremental.memory", applies="never")
    expect("devices", "nic", "ipv4.host_address", variants=["routed"], default="169.254.0.1")
    expect("devices", "proxy", "listen", required="yes")
    expect("network_macvlan", "common", "parent", scope="local")
    expect("storage_lvm", "common", "lvm.vg_name", scope="local", fixed=True)
    expect("storage_volume_zfs", "common", "zfs.blocksize", applies="creation")
    for entity, name in (("server", "core.debug_address"), ("network_macvlan", "ipv4.routes"),
                         ("network_bridge", "parent"), ("storage_ceph", "size"),
                         ("storage_volume_dir", "zfs.blocksize")):
        assert name not in keys_of(configs[entity]), (entity, name)


def check_lxd_names(configs):
    """LXD's Terraform provider refuses a network or pool whose keys are not listed under these names."""
    for kind in ("bridge", "macvlan", "physical", "ovn"):
        assert configs[f"network-{kind}"] == {"network-conf": configs[f"network_{kind}"]["common"]}, kind
    for driver in ("dir", "btrfs", "lvm", "zfs", "ceph", "cephfs", "nfs"):
        assert configs[f"storage-{driver}"] == {"pool-conf": configs[f"storage_{driver}"]["common"],
                                                "volume-conf": configs[f"storage_volume_{driver}"]["common"]}, driver


def check_forms(rest, configs):
    """The API accepts what a form offers, and refuses other values."""
    rest.post("/1.0/profiles", {"name": "form"})
    rest.post("/1.0/projects", {"name": "form"})
    for entity, path in (("instance", "/1.0/profiles/form"), ("project", "/1.0/projects/form")):
        for name, fields in keys_of(configs[entity]).items():
            if fields.get("condition") == "not in profiles":
                continue
            for value in fields.get("choices", []) + ([fields["default"]] if "default" in fields else []):
                rest.put(path, {"config": {name: value}})
            if "choices" in fields:
                refused(400, name, rest.put, path, {"config": {name: "other"}})
            if "maximum" in fields:
                refused(400, name, rest.put, path, {"config": {name: str(int(fields["maximum"]) + 1)}})


def check_completion(member):
    def complete(line):
        return member.covey("__complete", "--", *line.split(" ")).stdout.split()

    assert complete("config set core.https_ad") == ["core.https_address="]
    assert complete("config set core.debug_ad") == []
    assert complete("config get c1 limits.mem")[0] == "limits.memory"
    assert complete("profile set default security.nesting=") == ["security.nesting=true", "security.nesting=false"]
    assert complete("network set n1 ipv4.nat=t") == ["ipv4.nat=true"]
    assert complete("network set n1 tun") == ["tunnel."]
    assert complete("project set p1 restricted.devices.nic=m") == ["restricted.devices.nic=managed"]
    assert complete("storage set p1 lvm.use") == ["lvm.use_thinpool="]
    assert complete("storage volume set p1 v1 security.sh") == ["security.shifted="]
    assert complete("cluster set m1 sched") == ["scheduler.instance="]


@test(120)
def key_metadata():
    needs_covey("LXD 5.0 has no key metadata")
    member = Cluster(1)[1]
    assert "metadata_configuration" in member.rest.get("/1.0")["api_extensions"]
    metadata = member.rest.get(PATH)
    assert list(metadata) == ["configs"]
    check_shape(metadata["configs"])
    check_content(metadata["configs"])
    check_lxd_names(metadata["configs"])
    check_forms(member.rest, metadata["configs"])
    check_completion(member)

    certificate = client_certificate()
    refused(403, "not authorized", member.tls(certificate).get, PATH)
    member.rest.post("/1.0/certificates", {"type": "client", "name": "web", "restricted": True, "projects": ["form"],
                                           "certificate": certificate_body(certificate)})
    assert member.tls(certificate).get(PATH) == metadata


main()
