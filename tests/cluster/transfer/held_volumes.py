"""No name leads to the volume that another instance has to itself, unless a request means that volume."""
import os

from harness import Cluster, Member, main, needs_covey, test, wait_until
from replicated import SECONDS, create, problems, start_cluster

BELONGS = "belongs to another instance (db)"
SHARES = "now shares the storage volume default/data with another instance (db)"
DISK = "disk pool=default source=data path=/data"


def start(count: int) -> Member:
    needs_covey("LXD attaches whichever volume has the name")
    return Cluster(count)[1]


def run(member: Member, *lines: str) -> str:
    return "".join(member.covey(*line.split(), stdin="").stderr for line in lines)


def refusal(member: Member, line: str, client: str = "covey") -> str:
    result = getattr(member, client)(*line.split(), stdin="", check=False)
    assert result.returncode != 0, line
    return str(result.stderr)


def users(member: Member, volume: str = "data") -> dict[str, list[str]]:
    """The instances that attach the volume of that name on each member."""
    listed = member.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1")
    return {one["location"]: sorted(url.split("/")[-1] for url in one["used_by"] if "/instances/" in url)
            for one in listed if one["name"] == volume}


def create_volumes(member: Member, *numbers: int) -> None:
    run(member, *(f"storage volume create default data --target node{number}" for number in numbers))


def create_user(member: Member, name: str, number: int) -> None:
    run(member, f"init --empty {name} --target node{number} -c volumes.follow=false",
        f"config device add {name} data {DISK}")


@test(180, cost="slow")
def volumes_per_member_exclude_those_of_other_instances() -> None:
    member = start(3)
    create_volumes(member, 1, 2, 3)
    create_user(member, "web", 1)
    create_user(member, "db", 2)
    run(member, f"export web {member.test.dir}/web.tar")
    for client in "covey", "lxc":
        assert "another instance's own volume" in refusal(member, "move web --target node2", client)
        assert BELONGS in refusal(member, "copy web twin --target node2", client)
    assert BELONGS in refusal(member, f"import {member.test.dir}/web.tar twin --target node2")
    run(member, "move web --target node3", "copy web twin --target node3")
    assert users(member) == {"node1": [], "node2": ["db"], "node3": ["twin", "web"]}

    # Those that share a volume can follow each other, also back.
    for target in "node1", "node3":
        run(member, f"move twin --target {target}", f"move web --target {target}")
        assert users(member)[target] == ["twin", "web"]
    assert "another instance's own volume" in refusal(member, "move web --target node2")


@test(180, cost="slow")
def a_profile_means_no_unrelated_volume() -> None:
    member = start(2)
    create_volumes(member, 1, 2)
    run(member, "profile create disks", f"profile device add disks data {DISK}", "profile create empty",
        "init --empty db --target node1", f"config device add db data {DISK}",
        "init --empty near --target node1 -p default -p empty",
        *(f"init --empty filler{number} --target node2" for number in range(3)))
    for client in "covey", "lxc":
        for line in ("init --empty web --target node1 -p default -p disks", "profile add near disks",
                     f"profile device add empty data {DISK}", "copy near twin --target node1 -p default -p disks"):
            assert BELONGS in refusal(member, line, client), line
    assert run(member, "init --empty first -p default -p disks").count("shares") == 0
    assert "shares" in run(member, "init --empty second -p default -p disks")
    assert users(member) == {"node1": ["db"], "node2": ["first", "second"]}

    # Instances with one profile and volumes.follow=false take turns at the members' volumes.
    run(member, "delete second", "profile add db disks")
    assert "another instance's own volume" in refusal(member, "move first --target node1 -c volumes.follow=false")
    run(member, "profile set disks volumes.follow=false", "move first --target node1")
    assert users(member) == {"node1": ["db", "first"], "node2": []}


@test(120, cost="slow")
def placement_chooses_no_other_instances_volume() -> None:
    member = start(2)
    create_volumes(member, 1, 2)
    for name, number in ("db", 1), ("web", 2):
        run(member, f"init --empty {name} --target node{number}", f"config device add {name} data {DISK}")
    assert "--target" in refusal(member, "init --empty new --volume data:/data")
    assert SHARES in run(member, "init --empty new --volume data:/data --target node1")
    assert users(member) == {"node1": ["db", "new"], "node2": ["web"]}


@test(120, cost="slow")
def a_detached_volume_is_left_out_visibly() -> None:
    member = start(2)
    run(member, "init --empty web --volume data:/data --target node1 -c replica.members=1 -c replica.schedule=@never",
        "snapshot web first", "replica update web")
    assert "default/data" in member.covey("replica", "promote", "web", "--dry-run").stdout
    run(member, "storage volume detach default data web")
    assert "default/data" not in member.covey("replica", "promote", "web", "--dry-run").stdout
    for line in "copy web twin{}", f"export web {member.test.dir}/web{{}}.tar":
        for options in [], ["--instance-only"]:
            result = member.covey(*line.format(len(options)).split(), *options)
            is_named = not options
            assert ('snapshots attach: "data"' in result.stdout + result.stderr) == is_named, (line, result)


@test(120, cost="slow")
def a_restore_that_shares_names_the_other_instance() -> None:
    member = start(1)
    os.mkdir(f"{member.test.dir}/target")
    run(member, "init --empty db", "init --empty web --volume data:/data",
        f"backup target add vault {member.test.dir}/target", "backup create vault web",
        "storage volume detach default data web", f"config device add db data {DISK}")
    for is_new in True, False:
        result = member.covey(*"backup restore vault web --in-place --keep-volumes --yes".split())
        assert (SHARES in result.stdout + result.stderr) == is_new, result
        assert users(member) == {"node1": ["db", "web"]}


@test(120)
def deliberate_sharing_names_the_other_instance() -> None:
    member = start(1)
    assert "shares" not in run(member, "init --empty db --volume data:/data", "init --empty web")
    run(member, "profile create disks", f"profile device add disks data {DISK}")
    for line, undo in (("init --empty new --volume data:/data", "delete new"),
                       ("init --empty new -p default -p disks", "delete new"),
                       ("profile add web disks", "profile remove web disks"),
                       ("storage volume attach default data web /data", "config set web user.note=1")):
        assert SHARES in run(member, line), line
        assert "shares" not in run(member, undo)


@test(120)
def other_profiles_keep_an_own_volume() -> None:
    member = start(1)
    run(member, "storage volume create default data", "profile create disks", f"profile device add disks data {DISK}",
        "init --empty db -p default -p disks", "project create shop -c features.profiles=false")
    member.covey("storage", "volume", "file", "push", "-", "default", "data/file", stdin="rows")
    for client in "covey", "lxc":
        getattr(member, client)("copy", "db", client, "-p", "default")
        assert users(member, f"{client}-data") == {"node1": [client]}
        assert member.covey("storage", "volume", "file", "pull", "default", f"{client}-data/file", "-").stdout == "rows"
    run(member, "copy db bare -p default -d data,type=none", "move db --target-project shop -p default")
    assert "data" not in member.rest.get("/1.0/instances/bare")["expanded_devices"] and not users(member, "bare-data")
    assert member.rest.get("/1.0/storage-pools/default/volumes/custom/data?project=shop")["used_by"] == [
        "/1.0/instances/db?project=shop"]


@test(300, cost="slow")
def info_and_the_doctor_agree_on_a_shared_volume() -> None:
    needs_covey("replicas")
    member = start_cluster({})[1]
    create(member, "db", "--volume", "data:/data", count=1)
    run(member, "replica update db", "init --empty web --volume data:/data")
    reason = 'cannot follow because instance "web" attaches it too'
    found, = wait_until(lambda: problems(member, "replica-unusable"), SECONDS, "the doctor's report")
    assert "could not fail over to any replica" in found and reason in found, found
    shown = member.covey("info", "db").stdout
    assert "no replica is usable" in shown and reason in shown and "You could promote" in shown, shown


main()
