"""Unmodified clients other than LXD's: `incus` 6.0 and 7, and Ansible's LXD modules and plugins."""
import filecmp
import os
import shlex
import shutil
import subprocess

import harness
from harness import Cluster, busybox_image, main, needs_covey, refused, test
from host_cluster import HostCluster

# Each line is passed to `incus`, whose output must contain the text after `=>`. `!7` expects exit code 7.
COMMANDS = """
remote list -f csv => c (current),
config show => core.trust_password: "true"
config set user.colour red
config get user.colour => red
config get core.trust_password => true
config unset user.colour
config trust add laptop => laptop certificate add token
config trust list-tokens -f csv => laptop,
config trust revoke-token laptop
info => server_clustered: true
info --resources --target node2 => Memory:
version => Server version: 5.0.2
cluster list -f csv => node2,https://
cluster show node2 => server_name: node2
cluster group create fast => created
cluster group add node2 fast => fast
cluster group remove node2 fast => removed
cluster group delete fast => deleted
cluster set node2 user.a=1
cluster get node2 user.a => 1
cluster add node3 => join token
cluster list-tokens -f csv => node3,
cluster revoke-token node3 => deleted
image import IMAGE --alias bb user.kind=small => Image imported with fingerprint
image show bb => user.kind: small
image list -f csv => bb,
image export bb FOLDER/exported
profile create web => created
profile device add web root disk path=/ pool=default => added
profile set web user.role=web
profile show web => user.role: web
profile copy web web2
profile delete web2 => deleted
storage create extra dir --target node1 => pending
storage create extra dir --target node2 => pending
storage create extra dir => created
storage list -f csv => extra,dir,
storage volume create default v1 --target node2 => created
storage volume set default v1 user.a=1
storage volume show default v1 => user.a: "1"
storage volume snapshot create default v1 s0
storage volume snapshot create default v1
storage volume snapshot list default v1 -f csv => snap0,
storage volume snapshot restore default v1 s0
storage volume copy default/v1 extra/v2 --target node2 => copied
storage volume snapshot create default v1 s1
storage volume copy default/v1 extra/v2 --refresh --target node2 => copied
storage volume snapshot list extra v2 -f csv => s1,
storage volume delete extra v2 => deleted
storage volume snapshot delete default v1 s0 => deleted
storage volume delete default v1 => deleted
storage delete extra => deleted
network create mv --type=macvlan parent=lo --target node1 => pending
network create mv --type=macvlan parent=lo --target node2 => pending
network create mv --type=macvlan => created
network show mv => type: macvlan
network list -f csv => mv,macvlan,YES
launch bb c1 --target node2 -c user.x=1 => Launching c1
list -f csv -c nsL => c1,RUNNING,node2
info c1 => Location: node2
config set c1 limits.memory=64MiB
config get c1 limits.memory => 64MiB
config device add c1 data disk source=/tmp path=/mnt => added
config device remove c1 data => removed
config metadata show c1 => architecture: x86_64
exec c1 -- sh -c 'echo out; exit 7' !7 => out
exec c1 -- /no/such !127
file push FOLDER/exported.tar.gz c1/srv/pushed --uid 7 --mode 0640 -p
exec c1 -- stat -c %u:%a /srv/pushed => 7:640
file create c1/srv/made --type directory
exec c1 -- ls /srv => made
file delete c1/srv/pushed
file pull c1/etc/passwd - => root:
snapshot create c1 s0
snapshot create c1
snapshot list c1 -f csv => snap0,
snapshot delete c1 snap0
exec c1 -- touch /srv/later
snapshot restore c1 s0
exec c1 -- ls /srv/later !1
copy c1/s0 c2
network attach mv c2 eth7
network detach mv c2 eth7
export c1 FOLDER/backup.tar.gz
import FOLDER/backup.tar.gz c3
list -f csv -c n => c1
config show c3 => user.x: "1"
publish c2 --alias published
snapshot delete c1 s0
pause c1
resume c1
restart c1 --force
stop c1 --force
rebuild bb c1
start c1
move c2 c4
query /1.0/instances/c4 => "status": "Stopped"
delete -f c1 c3 c4
image delete bb published
network delete mv => deleted
project create p1 => created
project set p1 user.a=1
project list -f csv => p1,YES
project switch p1
list -f csv
project switch default
project delete p1 => deleted
warning list
operation list
"""


def without_a_cluster(lines):
    """The first step of a pool's or network's creation is the only one there."""
    kept = [line for previous, line in zip(["", *lines], lines, strict=False) if not previous.endswith("pending")]
    local = (line.replace(" --target node1 => pending", "").replace(" --target node2", "") for line in kept)
    return [line for line in local if "cluster" not in line and "node2" not in line]


def incus(cluster, program, clustered=True):
    """Adds a remote with a token and uses it over TLS. core.trust_password is unchanged although the client sends it
    back."""
    folder = harness.CURRENT.dir
    environment = {"INCUS_DIR": cluster[1].dir, "INCUS_CONF": os.path.join(folder, "incus")}

    def run(*arguments, code=0):
        result = cluster[1].run([program, *arguments], stdin="", check=False, env=environment)
        said = result.stdout + result.stderr
        assert result.returncode == code, f"incus {' '.join(arguments)}: exit {result.returncode}\n{said}"
        return said

    assert 'core.trust_password: "true"' in run("config", "show")
    run("admin", "waitready", "--timeout", "60")  # it does not call itself Incus
    token = run("config", "trust", "add", "here").strip().splitlines()[-1]
    run("remote", "add", "c", token)
    run("remote", "switch", "c")
    lines = COMMANDS.strip().splitlines()
    for line in lines if clustered else without_a_cluster(lines):
        words, _, expected = line.partition(" => ")
        words, _, code = words.partition(" !")
        arguments = shlex.split(words.replace("FOLDER", folder).replace("IMAGE", busybox_image()))
        said = run(*arguments, code=int(code or 0))
        assert expected.strip() in said, f"incus {words}: {said}"
    password = ("--password", harness.PASSWORD, "--accept-certificate")
    cluster[1].lxc("remote", "add", "by-password", cluster.members[-1].core_address, *password)
    assert "core.trust_password: true" in cluster[1].lxc("config", "show").stdout


INVENTORY = """
plugin: community.general.lxd
url: unix:{socket}
groupby:
  webs: {{type: profile, attribute: web}}
  second: {{type: location, attribute: node2}}
"""


def ansible(cluster):
    """The playbook beside this file creates containers and runs tasks in them. A second run changes nothing."""
    folder = os.path.join(harness.CURRENT.dir, "ansible")
    os.mkdir(folder)
    names = ("lxd.yml", "playbook.yml", "ansible.cfg")
    inventory, playbook, settings = (os.path.join(folder, name) for name in names)
    shutil.copy(os.path.join(os.path.dirname(__file__), "playbook.yml"), playbook)
    with open(inventory, "w", encoding="ascii") as file:
        file.write(INVENTORY.format(socket=os.path.join(cluster[1].dir, "unix.socket")))
    with open(settings, "w", encoding="ascii") as file:
        file.write("[defaults]\n")  # not those of this machine
    environment = {"HOME": folder, "ANSIBLE_CONFIG": settings, "LC_ALL": "C.UTF-8"}

    def play():
        return cluster[1].run(["ansible-playbook", "-i", inventory, playbook], stdin="", env=environment).stdout
    first = play()
    assert "changed=0" not in first, first
    placed = {row["name"]: row["location"] for row in cluster[2].rest.get("/1.0/instances?recursion=1")}
    assert placed == {"a1": "node2", "a2": "node1"}, placed
    second = play()
    assert second.count("changed=0") == 2 and "changed: [" not in second, second


@test(480, cost="slow")
def other_clients():
    needs_covey("it looks at how texts are given to clients of Incus")
    cluster = Cluster(2)
    incus(cluster, "incus")
    cluster.import_image()
    ansible(cluster)


@test(300, cost="slow")
def incus_on_a_standalone_server():
    needs_covey("it looks at how texts are given to clients of Incus")
    cluster = Cluster(1, formed=False)
    cluster[1].covey("admin", "init", "--auto", "--storage-backend", "dir")
    cluster[1].covey("config", "set", f"core.https_address={cluster[1].core_address}",
                     f"core.trust_password={harness.PASSWORD}")
    incus(cluster, "incus", clustered=False)


def requests_of_incus_7(member):
    """Operations name a snapshot whose name the server chooses, and a backup cannot be sent to a bucket."""
    member.rest.post("/1.0/projects", {"name": "p", "config": {"features.profiles": "false"}})
    for path, body, key in (("/1.0/instances", {"source": {"type": "none"}}, "instances_snapshots"),
                            ("/1.0/storage-pools/default/volumes/custom", {}, "storage_volume_snapshots")):
        member.rest.post(f"{path}?project=p", body | {"name": "a", "config": {"snapshots.pattern": "day%d"}})
        created = member.rest.post(f"{path}/a/snapshots?project=p", {}, wait=False)
        for operation in (created, member.rest.wait(f"/1.0/operations/{created['id']}")):
            assert operation["resources"][key] == [f"{path}/a/snapshots/day0?project=p"], operation
        backups = f"{path}/a/backups?project=p"
        refused(400, "target.url", member.rest.post, backups, {"target": {"protocol": "s3", "bucket_name": "b"}})
        assert member.rest.get(backups) == []
        member.rest.post(backups, {"target": None})


def volume_files_of_incus_7(cluster, program):
    """The client uses SFTP for all of these. The volume is on the other member."""
    folder = harness.CURRENT.dir
    environment = {"INCUS_DIR": cluster[1].dir, "INCUS_CONF": os.path.join(folder, "incus")}

    def file(line, stdin=""):
        return cluster[1].run([program, "storage", "volume", "file", *line.split()], stdin=stdin,
                              env=environment).stdout
    cluster[1].covey("storage", "volume", "create", "default", "files", "--target", cluster[2].name)
    file(f"push {busybox_image()} default files/sub/image -p --uid 7 --mode 0640")
    file("create default files/link sub/image --type symlink")
    file("create default files/note")
    file("edit default files/note", stdin="edited")
    file(f"pull default files/sub/image {folder}/pulled")
    assert filecmp.cmp(busybox_image(), f"{folder}/pulled", shallow=False)
    assert file("pull default files/note -") == "edited"
    url = "/1.0/storage-pools/default/volumes/custom/files/files?path=/"
    headers = cluster[1].rest.request("HEAD", f"{url}sub/image").headers
    assert (headers["X-LXD-uid"], headers["X-LXD-mode"]) == ("7", "0640"), headers
    file("delete --force default files/sub")
    assert sorted(cluster[1].rest.get(url)) == ["link", "note"]


@test(900, real_network=True, cost="long", needs="packages")
def incus_7():
    needs_covey("LXD 5.0 does not suit this client")
    script = os.path.join(os.path.dirname(__file__), "fetch-incus-client.sh")
    program = subprocess.run([script], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    cluster = HostCluster(2)  # whose hosts have no way out
    version = cluster[1].run([program, "--version"]).stdout
    assert int(version.split(".")[0]) >= 7, version
    incus(cluster, program)
    requests_of_incus_7(cluster[2])
    volume_files_of_incus_7(cluster, program)


main()
