"""No change of the server's configuration drops an encryption key, or turns encryption off in passing."""
import json

from harness import Cluster, Member, main, needs_covey, refused, test
from restic_program import use_restic
from restic_targets import TARGET, back_up, configure, directory_config, query
from s3_server import ENCRYPTION_KEY

KEY, RETIRED = "backups.target.off.encryption_key", "backups.retired_keys.off"
VOLUME = "/1.0/storage-pools/default/volumes/custom/v"


def fails(member: Member, text: str, command: str) -> None:
    result = member.covey(*command.split(), check=False)
    assert result.returncode != 0 and text in result.stderr, (command, result)


def start(backup_format: str) -> Member:
    needs_covey("LXD has no backup targets")
    member: Member = Cluster(1)[1]
    member.rest.patch("/1.0", {"config": directory_config(format=backup_format)})
    member.covey("storage", "volume", "create", "default", "v")
    return member


def retired(member: Member) -> list[str]:
    return [key for key in member.covey("config", "get", RETIRED).stdout.strip().split(",") if key]


def expect_readable(member: Member, keys: list[str]) -> None:
    for key in keys:
        member.covey("backup", "export", "off", key, "/dev/null")


def replace_keys(member: Member) -> list[str]:
    """Returns the backups, each of which has another key."""
    def put(key: str) -> None:
        config = member.rest.get("/1.0")["config"]
        config.pop(RETIRED, None)
        member.rest.put("/1.0", {"config": config | {KEY: key}})

    ways = (lambda key: member.covey("config", "set", f"{KEY}={key}"), put,
            lambda key: member.covey("admin", "init", "--preseed", stdin=json.dumps({"config": {KEY: key}})),
            lambda key: member.covey("backup", "target", "edit", "off", f"encryption_key={key}", "--force"))
    backups = [back_up(member, VOLUME)]
    for number, way in enumerate(ways):
        way(str(number) * 64)
        backups.append(back_up(member, VOLUME))
    assert retired(member) == ["2" * 64, "1" * 64, "0" * 64, ENCRYPTION_KEY]
    return backups


def check_retirement(member: Member) -> None:
    backups = replace_keys(member)
    fails(member, "needs an encryption key", f"config unset {KEY}")
    fails(member, "--forget-retired-keys", f"config unset {RETIRED}")
    fails(member, "--forget-retired-keys", f"config set {RETIRED}={ENCRYPTION_KEY}")
    fails(member, f"{backups[0]} needs a retired key", "backup target edit off --forget-retired-keys --force")
    directory = member.rest.get(TARGET)["config"]["directory"]
    member.covey("backup", "target", "remove", "off")
    assert member.rest.get("/1.0/backup-targets") == [] and retired(member)[0] == "3" * 64
    fails(member, "--forget-retired-keys --force", f"config unset {RETIRED}")
    fails(member, "add --force", "backup target edit off --forget-retired-keys")
    assert "3" * 64 not in member.covey("backup", "target", "add", "off", directory, stdin="").stdout
    expect_readable(member, backups)

    for key in backups[:-1]:
        member.rest.delete(query("backups", key))
    member.covey("backup", "target", "edit", "off", "--forget-retired-keys")
    assert retired(member) == []
    expect_readable(member, [backups[-1], back_up(member, VOLUME)])


def check_removal(member: Member) -> None:
    location = "backups.target.off.directory"
    for use in ("storage volume set default v backups.target=", "profile set default backups.target=",
                "config set backups.database.target="):
        member.covey(*f"{use}off".split())
        fails(member, "is in use", f"config unset {location}")
        rest = {key: value for key, value in member.rest.get("/1.0")["config"].items() if ".off" not in key}
        refused(400, "is in use", member.rest.put, "/1.0", {"config": rest})
        member.covey(*use.split())
    member.covey("profile", "set", "default", "backups.target=off")
    member.covey("backup", "target", "remove", "off", "--force")
    assert retired(member)
    member.covey("backup", "target", "edit", "off", "--forget-retired-keys", "--force")
    assert retired(member) == [] and member.rest.get("/1.0/backup-targets") == []


@test(240)
def replaced_keys_still_open_archives() -> None:
    member = start("archive")
    check_retirement(member)
    encrypted = back_up(member, VOLUME)
    configure(member, encryption_key="none")
    plain = back_up(member, VOLUME)
    assert not plain.endswith(".enc") and not member.rest.get(TARGET)["encrypted"]
    expect_readable(member, [encrypted, plain])
    check_removal(member)


@test(400, cost="costly")
def replaced_keys_still_open_restic_backups() -> None:
    use_restic()
    member = start("restic")
    check_retirement(member)
    fails(member, "for format=restic", f"config set {KEY}=none")


@test(120)
def unencrypted_backups_need_a_choice() -> None:
    member = start("archive")
    directory = member.rest.get(TARGET)["config"]["directory"]
    fails(member, '"none"', f"config set backups.target.plain.directory={directory}")
    bucket = {"url": "https://127.0.0.1:1", "bucket": "b", "access_key": "a"}
    member.rest.patch("/1.0", {"config": {f"backups.target.far.{key}": value for key, value in bucket.items()}})
    fails(member, "needs an encryption key", "config set backups.target.far.secret_key=s")
    member.covey("backup", "target", "remove", "far")

    member.covey("backup", "target", "add", "plain", directory, "path=plain", "encryption_key=none")
    member.covey("backup", "create", "plain", "default/v")
    member.covey("backup", "target", "remove", "plain")
    fails(member, "encryption_key=none", f"backup target add plain {directory} path=plain")


@test(120)
def a_join_does_not_discard_a_key() -> None:
    needs_covey("LXD has no backup targets")
    cluster = Cluster(1)
    joiner = cluster.add()
    joiner.rest.patch("/1.0", {"config": directory_config(format="archive")})
    refused(400, KEY, joiner.rest.put, "/1.0/cluster", joiner.join_document(cluster[1], "password")["cluster"])
    joiner.covey("backup", "target", "remove", "off")
    joiner.join(cluster[1])


main()
