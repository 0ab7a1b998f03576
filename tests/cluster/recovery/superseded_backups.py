"""Backups from before a rename, a move or a restore stay and are marked. A cleanup or a key deletes them."""
from grants import holder
from harness import Cluster, Member, main, needs_covey, refused, test, wait_until
from restic_targets import TARGET, back_up, configure, directory_config


def create_servers(count: int) -> list[Member]:
    """The first one has the instance `web` with the volume `data`."""
    needs_covey("LXD has no backup targets")
    members = list(Cluster(count, formed=False))
    for member in members:
        member.bootstrap(directory_config(format="archive"))
    members[0].covey("init", "--empty", "web", "-c", "backups.target=off", "-c", "backups.schedule=0 0 29 2 *",
                     "-c", "backups.keep=2")
    run(members[0], "storage volume create default data", "storage volume attach default data web /data")
    return members


def run(member: Member, *commands: str) -> None:
    for command in commands:
        member.covey(*command.split())


def nightly(member: Member, name: str, count: int = 1) -> None:
    for _ in range(count):
        back_up(member, f"/1.0/instances/{name}", scheduled=True)


def marks(member: Member, kind: str = "instance") -> list[str]:
    """NAME:MARK of each backup, from the first to the last."""
    backups = sorted(member.rest.get(f"{TARGET}/backups"), key=lambda one: one["order"])
    assert not any(one["missing_volumes"] for one in backups), backups
    return [f"{one['name']}:{one.get('superseded', '')}" for one in backups if one["kind"] == kind]


@test(180)
def the_backups_of_an_earlier_project_are_recognized() -> None:
    old, new = create_servers(2)
    warning, create = "from an earlier project named shop", "project create shop -c features.profiles=false"

    def in_shop(*commands: str) -> None:
        run(old, *(f"{command} --project shop" for command in commands))

    def warns(command: str) -> bool:
        return warning in old.covey("backup", *command.split(), "--project", "shop").stderr

    run(old, create)
    holder(old, "former", None, ("shop",))
    in_shop("init --empty db", "init --empty kept", "storage volume create default files",
            "storage volume create default saved", "backup create off db kept default/files default/saved",
            "delete db kept", "storage volume delete default files", "storage volume delete default saved")
    assert not warns("restore off db --dry-run")
    run(old, "project rename shop archive", create)
    holder(old, "present", {"shop": "viewer"})
    in_shop("init --empty db", "storage volume create default files")
    for command in ("restore off db copy --dry-run", "restore off kept", "restore off default/saved",
                    "import off db imported", f"export off db {old.dir}/file", "rehearse off kept",
                    "restore off db --target-project archive"):
        result = old.covey("backup", *command.split(), "--project", "shop", check=False)
        assert result.returncode != 0 and warning in result.stderr, (command, result)
    keys = {one["name"]: one["key"] for one in old.rest.get(f"{TARGET}/backups")}
    assert warns(f"restore off {keys['kept']}") and warns(f"restore off {keys['saved']}")
    assert not warns(f"restore off {keys['db']} --target-project archive --dry-run")

    run(old, "backup create off web")
    old.stop()
    result = new.covey("backup", "restore-cluster", "off", check=False)
    assert result.stderr.count(warning) >= 2 and "shop/db: NO BACKUP" in result.stdout, result
    assert "shop/default/files: NO BACKUP" in result.stdout and "shop/default/saved: backup" in result.stdout, result
    assert new.rest.get("/1.0/instances?project=shop") == ["/1.0/instances/kept?project=shop"]
    assert warning in new.covey("backup", "restore", "off", "db", "--project", "shop", check=False).stderr


@test(180)
def a_restored_project_keeps_its_backups() -> None:
    old, new = create_servers(2)
    create = "project create shop -c features.profiles=false"
    run(old, create, *(f"{command} --project shop" for command in (
        "init --empty a", "init --empty b", "backup create off a b", "delete a b")), "project delete shop")
    run(old, "backup restore off a --project shop", "backup restore off b --project shop")

    # Another cluster's project is the same one only if the user says so.
    run(new, create)
    assert "earlier project" in new.covey("backup", "restore", "off", "a", "--project", "shop", check=False).stderr
    run(new, f"backup restore off a --project shop --cluster {old.rest.get(f'{TARGET}/backups')[0]['cluster']}")


@test(180)
def a_cleanup_deletes_superseded_backups() -> None:
    member, = create_servers(1)
    nightly(member, "web", 2)
    run(member, "init --empty gone", "backup create off gone", "backup create off gone", "delete gone",
        "rename web shop")
    assert marks(member) == ["web:renamed"] * 2 + ["gone:deleted"] * 2
    assert "Superseded (4)" in member.covey("backup", "list", "off").stderr

    result = member.covey("backup", "clean", "off", stdin="no\n", check=False)
    assert result.returncode == 1 and "last sound backup of instance shop" in result.stdout, result
    assert len(marks(member)) == 4
    plan = member.rest.post(f"{TARGET}/clean", {"dry_run": True})
    nightly(member, "shop", 2)
    refused(412, "have changed", member.rest.post, f"{TARGET}/clean", {"plan_id": plan["plan_id"]})
    assert marks(member) == ["web:renamed"] * 2 + ["gone:deleted"] * 2 + ["shop:"] * 2

    member.covey("storage", "volume", "detach", "default", "data", "shop")
    member.covey("storage", "volume", "rename", "default", "data", "orders")
    member.covey("backup", "clean", "off", stdin="yes\n")
    assert marks(member) == ["gone:deleted", "shop:", "shop:"]
    assert marks(member, "volume") == ["data:renamed"] * 2, "a volume stays with the backup of its instance"
    result = member.covey("backup", "clean", "off", "gone", "--include-last", "--yes", "--quiet")
    assert "last sound backup of instance gone" in result.stderr and marks(member) == ["shop:"] * 2, result


@test(120)
def a_move_to_another_project_supersedes_backups() -> None:
    member, = create_servers(1)
    run(member, "init --empty app", "backup create off app", "project create team -c features.profiles=false",
        "move app app --target-project team")
    assert marks(member) == ["app:renamed"]
    run(member, "backup create off app --project team", "backup clean off --project team --yes")
    assert marks(member) == ["app:"]


@test(180)
def a_key_lets_superseded_backups_expire() -> None:
    member, = create_servers(1)
    nightly(member, "web", 2)
    run(member, "backup create off web", "rename web shop")
    configure(member, expire_superseded="true")
    nightly(member, "shop")
    assert marks(member) == ["web:renamed", "web:renamed", "shop:"], "one scheduled and the manual backup stay"

    member.covey("delete", "shop")
    error = member.covey("backup", "restore", "off", "shop", check=False).stderr
    assert "--keep-volumes" in error and "--in-place" in error, error
    member.covey("backup", "restore", "off", "shop", "--in-place")
    assert marks(member) == ["web:restored", "web:restored", "shop:restored"]
    nightly(member, "shop", 2)
    assert marks(member) == ["web:deleted", "shop:", "shop:"] and len(marks(member, "volume")) == 3

    run(member, "delete shop", "init --empty shop -c backups.keep=1")
    nightly(member, "shop", 2)
    assert marks(member)[1:] == ["shop:replaced", "shop:replaced", "shop:"], "a namesake has displaced the backups"


@test(180)
def the_backups_of_a_lost_cluster_can_be_removed() -> None:
    old, new = create_servers(2)
    nightly(old, "web", 2)
    cluster = old.rest.get(f"{TARGET}/backups")[0]["cluster"]
    old.stop()
    run(new, "backup restore-cluster off", "backup confirm")
    assert f"choose the cluster {cluster}" in new.covey("backup", "clean", "off", "--yes").stderr
    assert marks(new) == ["web:other-cluster"] * 2
    configure(new, expire_superseded="true")
    nightly(new, "web")
    assert marks(new) == ["web:other-cluster", "web:"]
    new.covey("backup", "clean", "off", "--cluster", cluster[:8], "--yes")
    assert cluster not in {one["cluster"] for one in new.rest.get(f"{TARGET}/backups")}


@test(180)
def all_reports_agree_on_the_backups_of_an_instance() -> None:
    member, = create_servers(1)

    def reports(name: str) -> set[bool]:
        metrics = member.rest.request("GET", "/1.0/metrics").body.decode()
        return {f'covey_copy_age_seconds{{copy="bucket",project="default",name="{name}"' in metrics,
                member.rest.get(f"/1.0/instances/{name}/protection")["total_loss"]["outcome"] == "manual",
                any(one.get("owner") == name for one in member.rest.get(f"{TARGET}/backups"))}

    def expect(name: str, has_backup: bool) -> None:
        wait_until(lambda: reports(name) == {has_backup}, 30, f"agreement on the backups of {name}", every=0.5)

    run(member, "init --empty older")
    nightly(member, "web")
    run(member, "delete web", "backup restore off web --in-place")
    expect("web", True)
    assert marks(member) == ["web:restored"]
    assert {one.get("owner") for one in member.rest.get(f"{TARGET}/backups")} >= {"web", "default/data"}
    nightly(member, "web")
    listed = sorted(member.rest.get(f"{TARGET}/backups"), key=lambda one: one["order"])
    assert [one["newest"] for one in listed if one.get("owner") == "web"] == [False, True], listed

    # The namesake is older than the backups, as a restored instance would be.
    run(member, "delete web", "rename older web", "init --empty other", "backup create off other", "rename other shop")
    member.restart()
    expect("shop", True)
    assert reports("web") == {False} and marks(member)[:2] == ["web:replaced"] * 2
    assert "/other/" in member.covey("backup", "list", "off", "shop").stdout


main()
