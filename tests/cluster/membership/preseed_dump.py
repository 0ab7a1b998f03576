"""`admin init --dump` prints a preseed that a new server accepts, and names what that leaves out."""
import os

import yaml
from harness import Member, client_certificate, main, needs_covey, test
from host_cluster import HostCluster
from namespaces import inside


def dump_without_host(member: Member) -> tuple[dict[str, object], str]:
    """Returns the preseed without the values that belong to one host, and the warnings."""
    result = member.admin("init", "--dump", "--show-secrets")
    preseed = yaml.safe_load(result.stdout)
    for key in ("core.https_address", "cluster.https_address", "core.trust_password"):
        preseed["config"].pop(key, None)
    for pool in preseed["storage_pools"]:
        pool["config"].pop("source", None)
    return preseed, result.stderr


def create_references(member: Member) -> None:
    iso = os.path.join(member.test.dir, "tools.iso")
    with open(iso, "wb") as file:
        file.write(bytes(1 << 16))
    for command in ("network acl create admins", "network acl create web",
                    "network acl rule add admins egress action=allow destination=192.0.2.0/24",
                    "network acl rule add web ingress action=allow protocol=tcp destination_port=80",
                    "network acl create any", "network acl rule add any ingress action=allow source=web",
                    "project create team -c features.networks.zones=true",
                    "network zone create own.example.net", "network zone record create own.example.net www",
                    "network zone create team.example.net --project team",
                    "network create lan ipv4.address=10.76.0.1/24 ipv6.address=none security.acls=web "
                    "dns.zone.forward=own.example.net,team.example.net",
                    "network forward create lan 192.0.2.80", "network create direct --type macvlan parent=eth0",
                    "storage volume create default shared user.kind=files", "storage volume create default images",
                    "config set storage.images_volume=default/images", f"storage volume import default {iso} tools",
                    "profile create web", "profile device add web eth0 nic network=lan",
                    "profile device add web files disk pool=default source=shared path=/srv",
                    "profile device add web cd disk pool=default source=tools"):
        member.covey(*command.split())


def check_sections_of_incus(member: Member) -> None:
    certificate = client_certificate("team")
    with open(f"{certificate}.crt", encoding="ascii") as file:
        trusted = {"name": "team", "description": "CI", "certificate": file.read(), "restricted": True,
                   "projects": ["team"]}
    preseed = {"profiles": [{"name": "own", "project": "team", "config": {"user.kind": "own"}}]}
    result = member.preseed(yaml.safe_dump(preseed | {"certificates": [trusted, {"name": "bad"}]}), check=False)
    assert 'certificate "bad"' in result.stderr and not member.rest.get("/1.0/certificates"), result
    for _ in range(2):
        member.preseed(yaml.safe_dump(preseed | {"certificates": [trusted]}))
    assert [(one["description"], one["restricted"], one["projects"])
            for one in member.rest.get("/1.0/certificates?recursion=1")] == [("CI", True, ["team"])]
    for less in {"projects": []}, {"type": "metrics"}:
        result = member.preseed(yaml.safe_dump({"certificates": [trusted | less]}), check=False)
        assert "with more access than the preseed" in result.stderr, result
    member.rest.patch("/1.0", {"config": {"core.https_address": member.core_address}})  # the preseed had none
    with inside(member):
        assert member.tls(certificate).get("/1.0/projects") == ["/1.0/projects/team"]
    assert member.rest.get("/1.0/profiles/own?project=team")["config"] == {"user.kind": "own"}
    assert "/1.0/profiles/own" not in member.rest.get("/1.0/profiles")


@test(120)
def dump_applies_to_new_server() -> None:
    needs_covey("the sections for ACLs, zones and volumes")
    old, new = HostCluster(2, formed=False).members
    old.bootstrap()
    create_references(old)
    preseed, warnings = dump_without_host(old)
    for text in ("default/shared without its data", "device cd of the profile web", "forwards of the network lan",
                 "records of the zone own.example.net", "profiles of the project team", "core.trust_password"):
        assert text in warnings, (text, warnings)
    old.preseed(old.admin("init", "--dump").stdout)
    assert dump_without_host(old)[0] == preseed

    broken = preseed | {"profiles": [{"name": "web", "config": {"limits.cpu": "many"}}]}
    empty = dump_without_host(new)[0]
    result = new.preseed(yaml.safe_dump(broken), check=False)
    assert result.returncode == 1 and "revert" not in result.stderr, result
    assert dump_without_host(new)[0] == empty

    new.preseed(yaml.safe_dump(preseed))
    assert dump_without_host(new)[0] == preseed
    assert new.rest.get("/1.0/network-acls/web")["ingress"][0]["destination_port"] == "80"
    assert new.rest.get("/1.0/networks/direct")["config"]["parent"] == "eth0"
    assert new.rest.get("/1.0/storage-pools/default/volumes/custom/shared")["config"]["user.kind"] == "files"
    check_sections_of_incus(new)


main()
