"""The forms of arguments, given to `lxc` 5.0.2 and to covey's own client: the same output and the same exit code.

verbs_alike.py covers the verbs. This test covers columns, filters, snapshots as arguments, and second remotes.
"""
import os

import harness
from differential_servers import ROOT_DISK
from harness import PASSWORD, Cluster, main, needs_covey, test
from verbs_alike import compare

# The syntax is that of verbs_alike.py: X is replaced for each client, and what follows `<` is standard input.
LISTS = r"""
list -c n,user.team
list -c n,user.team:TEAM,config:user.team:T:2,user.team:T:0,user.team:T:-1 -f csv
list -c n,devices:root.pool,devices:root.path:PATH,devices:none.path
list -c n,user.team:
list -c n,x
list -c nbfFtPdse -f csv
list web2 -c mMuND -f csv
list --fast -c n
list --all-projects --project default
list -c n -f csv
list -c dn -f csv
list -c n -f csv web
list -c n -f csv local:web1
list -c n -f csv web\d\d
list -c n -f csv .*2$
list -c n -f csv ^db
list -c n -f csv eb
list -c n -f csv user.team=red
list -c n -f csv u.t=r.*
list -c n -f csv user.team=
list -c n -f csv user.mac=00:16:.*
list -c n -f csv status=running,frozen
list -c n -f csv status=stopped web
list -c n -f csv type=container ephemeral=false name=web2
list -c n -f csv description=second
list -c n4 -f csv ipv4=127.0.0.1
list -c n4 -f csv ipv4=10.0.0.0/8,127.0.0.0/8
list -c n4 -f csv ipv4=192.0.2.0/24
image list -c l -f csv arch=.*
image list -c l -f csv public=false
image list -c l -f csv public=true
storage volume list default --all-projects -f csv name=db
storage volume list default -c ntU -f csv type=custom
"""

SNAPSHOTS = """
copy db cX
snapshot cX s0
snapshot cX/s1
snapshot cX/s1 --reuse
rename cX/s0 cX/s2
rename cX/s2 other/s3
rename cX/s2 cX
move cX/s2 cX/s3
mv cX/s3 cX/s4
config edit cX/s4 < expires_at: 2099-01-02T03:04:05Z
restore cX cX/s4
copy cX/s4 dX
copy cX eX --allow-inconsistent -c user.a=1 -d spare,type=none
config device list eX
mv dX fX
move fX --target-project other
list --project other -c n -f csv fX
storage volume create default vX
storage volume attach default custom/vX cX data /mnt
config device show cX
storage volume attach default container/cX cX /srv
storage volume detach default vX cX
storage volume snapshot default vX s0
storage volume cp default/vX default/wX
storage volume mv default/wX default/uX
storage volume list default -c n -f csv name=uX
"""

REMOTES = """
copy cX far:
copy cX/s4 far:gX
copy cX/s4 far:hX --mode push
copy far:gX iX
move far:hX jX
move jX far:kX --target-project other
list far: -c nS -f csv .X
list far: --project other -c n -f csv kX
list -c n -f csv [ij]X
storage volume copy default/vX far:default/vX
storage volume copy default/vX far:default/wX --mode push --volume-only
storage volume move default/uX far:default/uX
storage volume list far:default -c n -f csv name=vX/s0
storage volume list far:default -c n -f csv name=wX/s0
storage volume list far:default -c n -f csv name=uX
storage volume list default -c n -f csv name=uX
stop --all far: far:
"""


def check_additions(near, far, own):
    """What lxc 5.0.2 lacks, or prints in a form of its own."""
    assert "expires_at: 2099-01-02T03:04:05Z" in own("config", "show", "cqb/s4").stdout
    own("storage", "volume", "copy", "default/vqb/s0", "far:default/from-snapshot")
    far.rest.get("/1.0/storage-pools/default/volumes/custom/from-snapshot")

    own("publish", "web2", "far:", "--alias", "published", "os=test")
    assert far.rest.get("/1.0/images?recursion=1")[0]["properties"]["os"] == "test"
    assert len(near.rest.get("/1.0/images")) == 1
    own("init", "far:published")  # as lxc, the client creates it on the default remote
    assert len(near.rest.get("/1.0/images")) == 2
    own("profile", "create", "extra", "--project", "other")
    own("image", "copy", "busybox", "local:", "--target-project", "other", "--profile", "extra")
    assert near.rest.get("/1.0/images?recursion=1&project=other")[0]["profiles"] == ["extra"]

    assert "--stateless" in own("move", "web1", "far:", check=False).stderr
    own("move", "web1", "far:", "--stateless")
    assert far.rest.get("/1.0/instances/web1")["status"] == "Running"
    assert "/1.0/instances/web1" not in near.rest.get("/1.0/instances")
    own("delete", "--force", "far:web1")

    own("network", "acl", "create", "rules")
    assert own("network", "acl", "list", "--all-projects", "-f", "csv").stdout == "default,rules,,0\n"
    own("network", "create", "br0", "ipv4.address=10.66.0.1/24", "ipv6.address=none")
    assert own("network", "list-allocations", "-f", "csv").stdout.startswith("/1.0/networks/br0,10.66.0.1/24,br0,")
    own("network", "delete", "br0")
    assert own("project", "delete", "other", "--force", stdin="no\n", check=False).returncode == 1
    own("project", "delete", "other", "--force", stdin="yes\n")
    assert near.rest.get("/1.0/projects") == ["/1.0/projects/default"]


def check_init_auto(member):
    """As with LXD, a default profile that has a NIC gets no bridge."""
    devices = ROOT_DISK | {"eth0": {"type": "nic", "nictype": "p2p", "name": "eth0"}}
    member.rest.put("/1.0/profiles/default", {"devices": devices})
    member.admin("init", "--auto")
    assert member.rest.get("/1.0/profiles/default")["devices"] == devices
    assert not any(network["managed"] for network in member.rest.get("/1.0/networks?recursion=1"))


@test(300, cost="long")
def differential_client():
    needs_covey("it compares two clients")
    cluster = Cluster(2, formed=False)
    near, far = cluster
    for member in cluster:
        member.preseed({"config": {"core.https_address": member.address, "core.trust_password": PASSWORD},
                        "storage_pools": [{"name": "default", "driver": "dir"}],
                        "profiles": [{"name": "default", "devices": ROOT_DISK}]})
        member.rest.post("/1.0/projects", {"name": "other"})
        member.rest.put("/1.0/profiles/default?project=other", {"devices": ROOT_DISK})

    def own(*arguments, stdin="", **options):
        """covey's client under the name lxc."""
        program = os.path.join(os.path.dirname(harness.program("incusd")), "lxc")
        return near.run([program, *arguments], stdin=stdin, **options)

    for client in (near.lxc, own):
        client("remote", "add", "far", far.address, "--accept-certificate", "--password", PASSWORD, "--protocol", "lxd")
    cluster.import_image()
    own("launch", "busybox", "web1", "-c", "user.team=red", "-c", "user.mac=00:16:3e")
    own("init", "busybox", "web2", "-c", "user.team=green", "--description", "second")
    for name in ("web10", "db"):
        own("init", "--empty", name)
    different = compare(near, LISTS, own=own)
    different += compare(near, SNAPSHOTS, own=own) + compare(near, REMOTES, own=own)
    assert not different, "\n" + "\n".join(different)
    memory, processes = own("list", "name=web1", "-c", "mN", "-f", "csv").stdout.split(",")
    assert memory.endswith("iB") and int(processes) > 0, (memory, processes)
    check_additions(near, far, own)
    check_init_auto(near)


main()
