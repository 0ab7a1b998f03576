"""No restore gives an instance the data of another one that has taken a name or a volume."""
from harness import Cluster, Member, main, needs_covey, test
from lost_hosts import NO_HEALING, bring_back, lose, start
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


def create(member: Member, name: str, volume: str, *options: str) -> None:
    """The volume's file `owner` gets the instance's name."""
    member.covey("storage", "volume", "create", "default", volume, *options, check=False)  # it may exist
    member.covey("init", "--empty", name, "--volume", f"{volume}:/data", *options)
    member.covey("storage", "volume", "file", "push", "-", "default", f"{volume}/owner", *options, stdin=name)


def attached(member: Member, name: str) -> list[tuple[str, str]]:
    """The name and the owner of each volume."""
    instance = member.rest.get(f"/1.0/instances/{name}")
    target = [] if instance["location"] == "none" else ["--target", instance["location"]]
    return [(disk["source"], member.covey("storage", "volume", "file", "pull", "default", f"{disk['source']}/owner",
                                          "-", *target).stdout)
            for disk in instance["expanded_devices"].values() if "source" in disk]


def check_taken_name(member: Member) -> None:
    create(member, "a", "data")
    run(member, "snapshot a early", "backup create off a", "delete a --volumes")
    create(member, "b", "data")
    for flags in "", "--in-place":
        result = member.covey(*f"backup restore off a {flags}".split())
        assert "restored as a-data" in result.stderr, result
        for rollback in "snapshot restore a early", "backup restore off a --in-place":
            member.covey("storage", "volume", "file", "push", "-", "default", "a-data/owner", stdin="later")
            run(member, rollback)
            assert attached(member, "a") == [("a-data", "a")] and attached(member, "b") == [("data", "b")], rollback
        run(member, "delete a --volumes")
    for flags in "a --keep-volumes", "a --keep-volumes --in-place", "a copy --keep-volumes":
        result = member.covey(*f"backup restore off {flags}".split(), check=False)
        name = "copy" if "copy" in flags else "a"
        assert result.returncode == 1 and "left out" in result.stderr and attached(member, name) == [], result
        run(member, f"delete {name}")


def check_older_namesake(member: Member) -> None:
    """The volume has no backup, and its namesake is older than the instance's."""
    create(member, "elder", "files")
    create(member, "c", "cache")
    run(member, "backup create off c --no-volumes", "delete c --volumes", "storage volume rename default files cache")
    result = member.covey("backup", "restore", "off", "c", check=False)
    assert result.returncode == 1 and attached(member, "c") == [], result


def check_taken_volume(member: Member) -> None:
    """The volume is the one in the backup, but has passed to a later instance, or is still the original's."""
    create(member, "d", "rows")
    run(member, "backup create off d", "rename d original", "backup restore off d")
    assert attached(member, "d") == [("d-rows", "d")]
    run(member, "delete d --volumes", "delete original")
    create(member, "heir", "rows")
    run(member, "backup restore off d --in-place")
    assert attached(member, "d") == [("d-rows", "d")] and attached(member, "heir") == [("rows", "heir")]


@test(180)
def a_restore_never_attaches_the_volume_of_another_instance() -> None:
    member, = create_servers(1)
    check_taken_name(member)
    check_older_namesake(member)
    check_taken_volume(member)


@test(180)
def a_restored_cluster_gives_no_object_the_data_of_its_namesake() -> None:
    old, new = create_servers(2)
    create(old, "heir", "unused")
    for name, volume in ("deleted", "data"), ("giver", "rows"):
        create(old, name, volume)
    run(old, "backup create off deleted giver", "delete deleted --volumes", "storage volume detach default rows giver",
        "storage volume attach default rows heir /rows", "backup create off heir")
    create(old, "deleted", "data")
    run(old, "backup create off heir")
    old.stop()
    result = new.covey("backup", "restore-cluster", "off", check=False)
    assert "instance deleted: NO BACKUP" in result.stdout and "default/data: NO BACKUP" in result.stdout, result
    assert "is from an earlier volume" in result.stderr and "Failed" not in result.stderr, result
    assert attached(new, "giver") == [] and len(attached(new, "heir")) == 2


@test(300, cost="costly")
def a_restore_without_the_host_passes_over_a_namesake() -> None:
    first, second, home = start(NO_HEALING)
    create(first, "db", "data", "--target", home.name)
    create(first, "other", "data", "--target", second.name)
    run(first, f"init --empty one --volume shared:/shared --target {home.name}",
        f"init --empty two --volume shared:/shared --target {home.name}",
        f"init --empty late --volume late:/late --target {home.name}", "backup create off db one default/late")
    lose(first, home)
    for name in "db", "one":
        run(first, f"backup restore off {name} --in-place --host-is-off --target {second.name}")
    assert attached(first, "db") == [("db-data", "db")] and attached(first, "other") == [("data", "other")]
    run(first, f"cluster give-up {home.name} default/late --host-is-off --yes",
        f"backup restore off default/late --target {second.name}")
    for volume, names in ("shared", ["one", "two"]), ("late", ["late"]):
        users = first.rest.get(f"/1.0/storage-pools/default/volumes/custom/{volume}?target={second.name}")["used_by"]
        assert sorted(users) == [f"/1.0/instances/{name}" for name in names], users
    bring_back(first, home)


main()
