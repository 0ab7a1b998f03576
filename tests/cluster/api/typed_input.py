"""Values and names as people type them."""
import codecs
import json
import pathlib
import urllib.parse

from harness import Cluster, Member, client_certificate, main, needs_covey, program, refused, test, wait_until

SPELLINGS = {
    "/1.0": [("cluster.offline_threshold", "1min 30s", "90"), ("core.shutdown_timeout", "1h", "60"),
             ("images.remote_cache_expiry", "1mo", "30"), ("cluster.join_token_expiry", "90 min", "90M"),
             ("core.shutdown_timeout", "90s", None), ("cluster.offline_threshold", "1m", None),
             ("cluster.max_standby", "1s", None), ("backups.target.a.secret_key", "\ufeff5 min \r\n", "5 min"),
             ("backups.target.a.access_key", "access\n", "access"), ("backups.target.a.encryption_key", "\n", None),
             ("backups.target.a.encryption_key", "0f" * 32 + "\n", "0f" * 32)],
    "/1.0/profiles/default": [
        ("limits.memory", "1.5GiB", "1536MiB"), ("limits.memory", "2 GB ", "2GB"), ("limits.memory", "1.1GB", "1100MB"),
        ("limits.memory", "0.1GiB", "107374183B"), ("limits.memory", "8.5EiB", None), ("limits.memory", "1 5GB", None),
        ("snapshots.expiry", "1mo24h", "1m 24H"), ("snapshots.expiry", "5m", "5m"),
        ("snapshots.expiry", "1h 30m", None), ("snapshots.schedule", "daily", "@daily"),
        ("healthcheck.interval", "2min", "120s"), ("healthcheck.interval", "2m", "2m"),
        ("boot.host_shutdown_timeout", "2min", "120"), ("user.note", "2 GB\n", "2 GB\n"),
        ("placement.together", "5 min", None)],
    "/1.0/projects/default": [("images.auto_update_interval", "1d", "24")],
    "/1.0/storage-pools/default/volumes/custom/v": [("size", "0.5 GiB", "512MiB"), ("size", "32", None)],
}


def server() -> Member:
    needs_covey("other spellings")
    member = Cluster(1, formed=False)[1]
    member.covey("storage", "create", "default", "dir")
    member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default")
    return member


@test(120)
def typed_backup_names_are_exported() -> None:
    member = server()
    member.covey("init", "--empty", "c1")
    member.covey("storage", "volume", "create", "default", "v")
    for owner in ("/1.0/instances/c1", "/1.0/storage-pools/default/volumes/custom/v"):
        member.rest.post(f"{owner}/backups", {"name": 'a;b"c\\d'})
        reply = member.rest.request("GET", f"{owner}/backups/a%3Bb%22c%5Cd/export")
        assert reply.code == 200 and reply.body.startswith(b"\x1f\x8b"), reply.body
        assert reply.headers["Content-Disposition"].endswith("-a_b_c_d.tar.gz"), reply.headers


@test(120)
def volume_lists_each_user_once() -> None:
    member = server()
    member.covey("init", "--empty", "c1")
    member.covey("storage", "volume", "create", "default", "v")
    for name in "ab":
        member.covey("config", "device", "add", "c1", name, "disk", "pool=default", "source=v", f"path=/{name}")
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/v")["used_by"] == ["/1.0/instances/c1"]


@test(120)
def typed_spellings() -> None:
    member = server()
    member.covey("storage", "volume", "create", "default", "v")
    for path, cases in SPELLINGS.items():
        for key, typed, stored in cases:
            reply = member.rest.request("PATCH", path, {"config": {key: typed}})
            assert reply.code == (200 if stored else 400), (key, typed, reply.body)
            shown = member.rest.get(f"{path}?reveal={key}" if key.endswith("_key") else path)["config"]
            assert not stored or shown[key] == stored, (key, shown)
    member.lxc("init", "--empty", "c1", "-d", "root,size=2.5 GB", "-c", "limits.memory=1 GiB")
    assert member.rest.get("/1.0/instances/c1")["devices"]["root"]["size"] == "2500MB"
    assert "is empty" in member.covey("config", "set", "backups.target.a.encryption_key=-", stdin="",
                                      check=False).stderr
    assert "five cron fields" in member.covey("config", "set", "c1", "snapshots.schedule=5min", check=False).stderr
    member.covey("audit", "--since", "1H", "--until", "1min")
    member.covey("admin", "waitready", "--timeout", "1min")


@test(120)
def typed_sizes_without_unit() -> None:
    member = server()
    member.covey("init", "--empty", "c1")
    for path in ("/1.0/instances/c1", "/1.0/profiles/default"):
        refused(400, "2048 bytes; did you mean 2048MiB?", member.rest.patch, path,
                {"config": {"limits.memory": "2048"}})
    for words in (("init", "--empty", "c2", "-d", "root,size=32"),
                  ("storage", "volume", "create", "default", "v", "size=32"),
                  ("storage", "create", "fast", "btrfs", "size=32"), ("storage", "set", "default", "volume.size=32"),
                  ("project", "create", "p", "-c", "limits.disk=32"), ("config", "set", "images.max_unpacked_size=32")):
        assert "did you mean 32GiB?" in member.covey(*words, check=False).stderr
    for command, meant in (
            ("config device add c1 d disk source=tmpfs: path=/d size=32", "32MiB"),
            ("profile device add default d disk source=tmpfs: path=/d size=4096", "4096MiB"),
            ("init --empty c2 -d root,limits.write=30", "30MB or 30iops"),
            ("profile device set default root limits.max=1000", "1000MB or 1000iops"),
            ("config device add c1 n nic nictype=p2p limits.egress=100", "100Mbit"),
            ("profile device add default n nic nictype=p2p limits.max=10000", "10000Mbit"),
            ("config set c1 limits.hugepages.2MB=512", "512MiB"), ("config set audit.max_size=256", "256MiB"),
            ("config set backups.target.a.bandwidth_limit=10", "10MB or 10Mbit"),
            ("storage create thin lvm lvm.thinpool_metadata_size=128", "128MiB"),
            ("storage create striped lvm volume.lvm.stripes.size=64", "64KiB")):
        assert f"did you mean {meant}?" in member.covey(*command.split(), check=False).stderr, command
    member.covey("config", "device", "add", "c1", "n", "nic", "nictype=p2p", "limits.ingress=1kbit", "limits.egress=0")

    # A value that an earlier version stored is kept.
    member.covey("config", "set", "c1", "limits.memory=7GiB")
    member.covey("config", "device", "add", "c1", "d", "disk", "source=tmpfs:", "path=/d", "size=7GiB")
    for table in ("instances_config", "instances_devices_config"):
        member.admin("sql", "global", f"UPDATE {table} SET value = '2048' WHERE value = '7GiB'")
    backup = f"{member.dir}/c1.tar"
    for command in ("config set c1 user.a=b", "config device set c1 d path=/e", "snapshot c1 old", "copy c1 c2",
                    f"export c1 {backup}", f"import {backup} c3", "config set c1 limits.memory=1GiB",
                    "config device remove c1 d", "restore c1 old"):
        member.covey(*command.split())
    assert member.covey("list", "-c", "limits.memory,devices:d.size", "-f", "csv").stdout.split() == ["2048,2048"] * 3


@test(120, cost="long")
def typed_size_of_the_first_pool() -> None:
    needs_covey("other spellings")
    member = Cluster(1, formed=False)[1]
    member.admin("init", "--auto", "--storage-backend=btrfs", "--storage-create-loop=1.5 GiB")
    assert member.covey("storage", "get", "default", "size").stdout == "1536MiB\n"


@test(120)
def typed_files() -> None:
    """Certificates, passwords and tokens in files with a byte order mark and CRLF."""
    needs_covey("these files")
    member = Cluster(1)[1]
    base = client_certificate("cluster")
    for path in map(pathlib.Path, (f"{base}.crt", f"{base}.key")):
        path.write_bytes(codecs.BOM_UTF8 + path.read_bytes().replace(b"\n", b"\r\n"))
    member.covey("cluster", "update-certificate", f"{base}.crt", f"{base}.key")
    member.covey("config", "set", "oidc.ca_cert=-", stdin=pathlib.Path(f"{base}.crt").read_text(encoding="utf-8"))
    server = member.rest.get("/1.0")
    for pem in (server["environment"]["certificate"], server["config"]["oidc.ca_cert"]):
        assert pem.startswith("-----BEGIN"), pem  # as Go's clients demand
    member.covey("config", "set", "core.trust_password=-", stdin="\ufefftwo words \r\n")
    member.lxc("remote", "add", "cloud", member.core_address, "--accept-certificate", "--password", "two words ")
    token = member.covey("config", "trust", "add", "--name", "alice", "--quiet").stdout.split()[-1]
    member.covey("remote", "add", "own", member.core_address, "--token", f"\ufeff{token}\r")  # from $(cat FILE)
    member.covey("list", "own:")


@test(120)
def typed_documents() -> None:
    member = server()
    rule = {"action": "allow", "state": "enabled", "protocol": "tcp", "destination_ports": "22"}
    for verb in ("create", "edit"):
        result = member.covey("network", "acl", verb, "a", stdin=json.dumps({"ingress": [rule]}), check=False)
        assert result.returncode != 0, result
        assert '"ingress[0].destination_ports"; did you mean "destination_port"?' in result.stderr, result
        member.covey("network", "acl", verb, "a", stdin=json.dumps({"description": "=1"}))
    refused(400, 'Unknown field "destination_ports"', member.rest.put, "/1.0/network-acls/a", {"ingress": [rule]})
    assert member.rest.get("/1.0/network-acls/a")["ingress"] == []
    for noun, name in ((("network", "acl"), "a"), (("profile",), "default"), (("storage",), "default")):
        assert not member.covey(*noun, "edit", name, stdin=member.covey(*noun, "show", name).stdout).stderr
    permissions = [{"entity_type": "server", "url": "/1.0", "entitlement": "viewer"}]
    path = pathlib.Path(f"{member.dir}.yaml")
    path.write_text(json.dumps({"permissions": permissions}), encoding="ascii")
    create = f"{program('covey')} auth group create"
    member.run(["bash", "-ec", f"{create} g <{path}; seq 2 >{path}; while read n; do {create} g$n; done <{path}"])
    assert {one["name"]: one["permissions"] for one in member.rest.get("/1.0/auth/groups?recursion=1")} == {
        "g": permissions, "g1": [], "g2": []}
    member.covey("create", "--empty", "c1", "--spread", "web")
    assert member.covey("list", "-c", "placement.spread,placement.spread.among", "-f", "csv").stdout == "member,web\n"
    result = member.covey("config", "metadata", "edit", "c1", stdin="templates: {/a: {wen: [start], template: a}}",
                          check=False)
    assert result.returncode != 0 and 'wen"; did you mean "when"?' in result.stderr, result
    assert member.covey("network", "acl", "list", "-f", "csv").stdout == "a,'=1,0\n"
    assert member.covey("network", "acl", "list", "-f", "csv-raw").stdout == "a,=1,0\n"
    assert member.covey("network", "acl", "list", "-f", "csv-safe").stdout == '"a","\'=1","0"\n'


@test(240)
def typed_names() -> None:
    """Objects with awkward names work, and each URL that the server returns leads to its object."""
    needs_covey("these names")
    cluster = Cluster(1)
    cluster.import_image()
    member, project, name = cluster[1], "bü+r&o=%41#?".ljust(62, "x"), "ä+90%"
    query = "?project=" + urllib.parse.quote(project, safe="")

    def covey(command: str) -> str:
        return member.covey("--project", project, *command.split(), stdin="").stdout
    pool = member.rest.get("/1.0/storage-pools?recursion=1")[0]["name"]
    member.covey("project", "create", project, "-c", "features.images=false")
    member.covey("network", "create", "br0", "ipv6.address=none")
    for command in (f"profile create {name}", f"profile device add {name} root disk path=/ pool={pool}",
                    f"profile device add {name} eth0 nic network=br0 security.mac_filtering=true",
                    f"storage volume create {pool} {name}", f"storage volume snapshot {pool} {name} {name}",
                    f"profile device add {name} data disk path=/data pool={pool} source={name}",
                    f"launch busybox c1 -p {name}", f"snapshot c1 {name}"):
        covey(command)
    volume = f"/1.0/storage-pools/{pool}/volumes/custom/{urllib.parse.quote(name)}"
    for owner in ("/1.0/instances/c1", volume):
        member.rest.post(f"{owner}/backups{query}", {"name": name})
    for path in ("/1.0/projects", "/1.0/profiles", "/1.0/instances/c1/snapshots", "/1.0/instances/c1/backups",
                 f"/1.0/storage-pools/{pool}/volumes", f"{volume}/snapshots", f"{volume}/backups",
                 "/1.0/storage-pools", "/1.0/networks"):
        urls = member.rest.get(path + query)
        assert urls, path
        for url in urls:
            for user in member.rest.get(url).get("used_by") or []:
                member.rest.get(user)
    refused(400, f'profile "{name}" in project "{project}"', member.rest.delete, volume + query)
    for old, new in ((name, "plain"), ("plain", name)):  # Unlike a move, a rename is possible while c1 runs.
        path = f"{volume.rpartition('/')[0]}/{urllib.parse.quote(old)}{query}"
        assert member.rest.request("POST", path, {"name": new}).json["type"] == "sync"
    covey("config set c1 user.mark=described")  # Descriptions follow changes by a second or two.
    description = next(pathlib.Path(member.dir, "storage-pools", pool, "containers").glob("*_c1/backup.yaml"))
    wait_until(lambda: "described" in description.read_text(), 60, "the description with the snapshot")
    member.kill()
    member.start()
    assert covey("list -c ns -f csv") == "c1,RUNNING\n" and covey("exec c1 hostname") == "c1\n"
    covey("stop c1 --force")
    wait_until(lambda: json.loads(description.read_text())["container"]["config"]["volatile.last_state.power"]
               == "STOPPED", 60, "the description of the stop")
    member.admin("sql", "global", "DELETE FROM instances")
    member.admin("recover", stdin=("no\n" if Cluster.single else "") + "yes\nyes\n")  # "no" to further pools
    assert covey("list -c nS -f csv") == "c1,1\n"
    covey("delete c1")
    member.covey("project", "delete", project, "--force", stdin="yes\n")
    member.covey("network", "delete", "br0")


if __name__ == "__main__":
    main()
