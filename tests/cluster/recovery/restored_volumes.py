"""A restored instance gets its own volumes, whatever has happened to their names, and its snapshots stay usable."""
import datetime

from harness import Cluster, Member, main, needs_covey, test, wait_until
from lost_hosts import NO_HEALING, bring_back, launch, lose, marks, start, volumes
from replicated import SECONDS, problems
from restic_targets import directory_config


def create_servers(count: int) -> list[Member]:
    needs_covey("LXD has no backup targets")
    members = list(Cluster(count, formed=False))
    for member in members:
        member.bootstrap(directory_config(format="archive"))
    return members


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split())


def create(member: Member, name: str, *volume_names: str) -> None:
    """Each volume is at /NAME, and has the file `owner` with the text INSTANCE/NAME."""
    run(member, f"init --empty {name}")
    for volume in volume_names:
        run(member, f"storage volume create default {volume}",
            f"storage volume attach default {volume} {name} /{volume}")
        member.covey("storage", "volume", "file", "push", "-", "default", f"{volume}/owner", stdin=f"{name}/{volume}")


def owners(member: Member, name: str) -> dict[str, str]:
    disks = member.rest.get(f"/1.0/instances/{name}")["expanded_devices"].values()
    return {disk["path"]: member.covey("storage", "volume", "file", "pull", "default", f"{disk['source']}/owner",
                                       "-").stdout for disk in disks if "source" in disk}


@test(180)
def a_restored_cluster_follows_names_that_other_volumes_have_taken() -> None:
    old, new = create_servers(2)
    for name, *volume_names in ("swapped", "a", "b"), ("renamed", "data"), ("exchanged", "rows"), ("bare", "gone"):
        create(old, name, *volume_names)
    run(old, "backup create off swapped renamed exchanged bare", "storage volume detach default rows exchanged",
        "storage volume detach default gone bare", "storage volume delete default gone",
        *(f"storage volume rename default {names}" for names in ("a t", "b a", "t b", "data kept", "rows former")))
    create(old, "other", "data", "rows", "gone")
    run(old, "storage volume detach default rows other", "storage volume attach default rows exchanged /rows",
        "backup create off other default/rows")
    expected = {name: owners(old, name) for name in ("swapped", "renamed", "exchanged", "other")}
    old.stop()
    result = new.covey("backup", "restore-cluster", "off", check=False)
    assert {name: owners(new, name) for name in expected} == expected and owners(new, "bare") == {}
    assert "instance bare: Volume default/gone of the backup does not exist" in result.stderr, result
    assert "Warning: instance" not in result.stderr and "Failed" not in result.stderr, result


@test(180)
def kept_volumes_are_found_after_a_rename() -> None:
    member, = create_servers(1)
    for name, *volume_names in (("deleted", "data"), ("present", "files"), ("swapped", "a", "b"),
                                ("exchanged", "rows"), ("shared", "c", "d")):
        create(member, name, *volume_names)
    run(member, "profile create disks", "config device remove shared c d", "profile add shared disks",
        *(f"profile device add disks {name} disk pool=default source={name} path=/{name}" for name in "cd"),
        "backup create off deleted present swapped exchanged shared", "storage volume detach default rows exchanged",
        *(f"storage volume rename default {names}"
          for names in ("data kept", "files moved", "a t", "b a", "t b", "c t", "d c", "t d", "rows former")))
    create(member, "other", "files", "rows")
    run(member, "storage volume detach default rows other", "storage volume attach default rows exchanged /rows")
    expected = {name: owners(member, name) for name in ("deleted", "present", "swapped", "shared", "exchanged")}
    run(member, "delete deleted swapped")
    for name in expected:
        member.covey("backup", "restore", "off", name, "--in-place", "--keep-volumes")
        assert owners(member, name) == expected[name], (name, owners(member, name))


@test(300)
def volumes_of_one_name_are_restored_onto_one_server() -> None:
    cluster = start(NO_HEALING)
    first, second, home = members = list(cluster)
    for member in members:
        run(first, f"storage volume create default data --target {member.name}",
            f"init --empty on-{member.name} --target {member.name}",
            f"config device add on-{member.name} data disk pool=default source=data path=/data")
        first.covey("storage", "volume", "file", "push", "-", "default", "data/owner", "--target", member.name,
                    stdin=member.name)
    run(first, f"storage volume create default data-{second.name} --target {first.name}",
        f"backup create off default/data-{second.name} on-{first.name} on-{second.name}",
        f"backup create off on-{home.name} --no-volumes")
    config = first.rest.get("/1.0?reveal=*")["config"]
    target = {key: value for key, value in config.items() if key.startswith("backups.target")}
    new = cluster.add()
    new.bootstrap(target)
    for _ in range(2):
        result = new.covey("backup", "restore-cluster", "off", check=False)
        assert f"volume default/data-{second.name}-2: It was default/data on {second.name}" in result.stderr, result
        assert result.returncode == 1 and "Failed" not in result.stderr, result
        assert [owners(new, f"on-{member.name}") for member in members] == [
            {"/data": first.name}, {"/data": second.name}, {}]


@test(300)
def a_restore_without_the_host_follows_a_renamed_volume() -> None:
    first, _, home = start(NO_HEALING)
    launch(home, "db", "--volume", "old:/data")
    run(first, "backup create off db", "stop db --force", "storage volume rename default old new",
        f"storage volume create default old --target {home.name}")
    lose(first, home)
    run(first, "backup restore off db --in-place --host-is-off --start")
    places = volumes(first)
    assert places.pop("new") != home.name and places == {"old": home.name, "new-lost": home.name}, places
    assert marks(first, "db") == ["early", "early"]
    bring_back(first, home)
    wait_until(lambda: "data that no other copy has" in str(problems(first, "lost-copy")), SECONDS, "the report")
    run(first, "stop db --force")


@test(120)
def a_restore_keeps_expired_snapshots_and_names_other_users() -> None:
    member, = create_servers(1)
    create(member, "web", "data")
    run(member, "config set web snapshots.expiry=15S", "storage volume set default data snapshots.expiry=15S",
        "snapshot web old --disk-volumes=root", "storage volume snapshot default data old", "backup create off web")
    assert "not in the backups" not in member.covey("info", "web").stdout
    warning = "that have expired since the backup are kept for one day: 1"
    wait_until(lambda: member.covey("backup", "restore", "off", "web", "copy", "--dry-run").stderr.count(warning) == 2,
               60, "the expiry", every=2)
    run(member, "backup restore off web copy")
    for owner in "instances/copy", "storage-pools/default/volumes/custom/copy-data":
        expiry = datetime.datetime.fromisoformat(member.rest.get(f"/1.0/{owner}/snapshots/old")["expires_at"])
        assert expiry - datetime.datetime.now(datetime.UTC) > datetime.timedelta(hours=23), expiry

    run(member, "init --empty reader", "storage volume attach default data reader /data")
    result = member.covey("backup", "restore", "off", "web", "--in-place", "--dry-run", check=False)
    assert "because /1.0/instances/reader uses it too" in result.stderr, result
    run(member, "config set web user.state=new")
    result = member.covey("backup", "restore", "off", "web", "--in-place", check=False)
    assert result.returncode == 1 and "--keep-volumes" in result.stderr, result
    assert member.rest.get("/1.0/instances/web")["config"]["user.state"] == "new"
    run(member, "backup restore off web --in-place --keep-volumes")
    assert "user.state" not in member.rest.get("/1.0/instances/web")["config"]


main()
