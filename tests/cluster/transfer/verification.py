"""A verification tells damage apart from what it could not read, and repairs only on evidence."""
import base64
import json
import os
import pathlib
import shutil
import subprocess
import time
from typing import Any

import s3_relay
from harness import Cluster, Member, RestError, main, program, refused, test, wait_until
from restic_program import RESTIC, use_restic
from restic_targets import (SECONDS, TARGET, back_up, configure, directory_config, files_in, lose_retired_keys, pull,
                            query, repository)
from s3_server import ENCRYPTION_KEY, S3Server

MIB = 1 << 20
VOLUME = "/1.0/storage-pools/default/volumes/custom/v"
DAMAGED, FAILED = "Backups are damaged", "Verification or pruning of backups is overdue or has failed"
NEW_KEY = "8" * 64


def start(config: dict[str, str], cluster: Cluster | None = None) -> tuple[Member, bytes]:
    """Returns a server, and the content of the file `data` in its volume."""
    member = (cluster or Cluster(1))[1]
    member.rest.patch("/1.0", {"config": config})
    member.rest.post(VOLUME.rpartition("/")[0], {"name": "v"})
    return member, fill(member)


def fill(member: Member) -> bytes:
    data = os.urandom(MIB)
    pathlib.Path(member.dir, "storage-pools/default/custom/default_v/data").write_bytes(data)
    return data


def verify(member: Member, **fields: Any) -> dict[str, Any]:
    """Returns the operation's metadata, with its error as "err"."""
    url = "/1.0/operations/" + member.rest.post(f"{TARGET}/verify", fields, wait=False)["id"]
    try:
        member.rest.wait(url, SECONDS)
    except RestError:
        pass  # the operation has the error
    operation = member.rest.get(url)
    return {"err": operation["err"], **operation["metadata"]}


def conditions(member: Member, kind: str) -> list[str]:
    return [one["last_message"] for one in member.rest.get("/1.0/warnings?recursion=1")
            if one["type"] == kind and one["status"] != "resolved"]


def spoil(path: pathlib.Path, offset: int = 100) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"oops")


def expect_unchecked(result: dict[str, Any], keys: list[str], reason: str) -> None:
    assert reason in result["err"] and result["damaged"] == [], result
    assert [one["key"] for one in result["unchecked"] if reason in one["reason"]] == keys, result


@test(600, cost="costly")
def restic_verification_repairs_nothing_that_it_cannot_read() -> None:
    use_restic()
    cluster = Cluster(1)
    server = S3Server(f"{cluster.prefix}.50", tls=False)
    relay = s3_relay.S3Relay(server)
    member, data = start(server.config("off", url=relay.url, format="restic", verify_schedule="@never"), cluster)
    key = back_up(member, VOLUME)
    largest = max(files_in(repository(server.bucket) / "data"), key=os.path.getsize).name
    stored = server.objects("/default/")
    for part in ("/index/", "/snapshots/", key, largest):
        relay.refuses = lambda method, name, part=part: method == "GET" and part in name  # type: ignore[misc]
        expect_unchecked(verify(member), [key], "Access Denied")
        assert server.objects("/default/") == stored, part
    member.restart()
    wait_until(lambda: conditions(member, FAILED), SECONDS, "the condition after a restart")
    assert verify(member, percent=1)["err"], "a share of the data has ended the failure"
    assert not conditions(member, DAMAGED)
    relay.allow_all()
    assert verify(member)["good"] == 2
    wait_until(lambda: not conditions(member, FAILED), SECONDS, "the end of the condition")
    assert pull(member, key, "data") == data
    s3_relay.REFUSAL = b"<Error><Code>InvalidAccessKeyId</Code><Message>The access key was revoked</Message></Error>"
    relay.refuses = lambda method, name: method == "PUT" and "/locks/" in name
    refused(400, "was revoked", back_up, member, VOLUME)
    assert "revoked" in member.rest.post(f"{TARGET}/test", {}, timeout=SECONDS)["members"][0]["problem"]
    assert not server.objects("covey-test-")


@test(600, cost="costly")
def restic_verification_stops_a_repair_that_cannot_read() -> None:
    """The bucket refuses downloads of packs from the moment at which a repair has taken its lock."""
    use_restic()
    cluster = Cluster(1)
    server = S3Server(f"{cluster.prefix}.50", tls=False)
    relay = s3_relay.S3Relay(server)
    member, data = start(server.config("off", url=relay.url, format="restic", verify_schedule="@never"), cluster)
    key, top = back_up(member, VOLUME), repository(server.bucket)

    def refuses(method: str, name: str) -> bool:
        return method == "GET" and "/data/" in name and bool(files_in(top / "locks"))
    server.stop()
    shutil.rmtree(top / "index")
    server.start()
    relay.refuses = refuses
    expect_unchecked(verify(member), [key], "Access Denied")
    relay.allow_all()
    assert verify(member)["good"] == 2 and pull(member, key, "data") == data
    pack = max(files_in(top / "data"), key=os.path.getsize)
    server.stop()
    spoil(pack)
    server.start()
    relay.refuses = refuses
    result = verify(member)
    assert "damage of unknown extent" in result["err"] and result["damaged"] == [] and pack.exists(), result
    relay.allow_all()
    assert verify(member)["damaged"] == [key]


def store_state_of_0_3(member: Member, damaged: str) -> None:
    name = f"restic/state/{damaged.split('/')[0]}/default"
    state = {"verified_ms": int(time.time() * 1000), "verifications": 0, "damaged": [damaged], "unrepaired": ""}
    command = {"directory": f"{member.test.dir}/backups", "object": name, "name": name, "salt": "0" * 64,
               "encryption_keys": ENCRYPTION_KEY, "data": base64.b64encode(json.dumps(state).encode()).decode()}
    subprocess.run([program("covey-download"), "s3-put"], input=json.dumps(command).encode(), check=True,
                   stdout=subprocess.DEVNULL)


@test(300, cost="long")
def prune_keeps_a_damaged_state() -> None:
    """The state may have named damaged backups, so only a verification may replace it."""
    use_restic()
    member, _ = start(directory_config())
    back_up(member, VOLUME)
    assert verify(member)["err"] == ""
    state, = files_in(pathlib.Path(member.test.dir, "backups/restic/state"))
    spoil(state)
    assert "covey backup verify off" in member.covey("backup", "prune", "off", check=False).stderr
    assert verify(member)["err"] == ""
    member.covey("backup", "prune", "off")


@test(600, cost="long")
def restic_verification_rebuilds_a_lost_index() -> None:
    """After a read error, version 0.3 has emptied the index and called the backups damaged."""
    use_restic()
    member, data = start(directory_config())
    key = back_up(member, VOLUME)
    for path in files_in(repository() / "index"):
        path.unlink()
    store_state_of_0_3(member, key)
    assert member.rest.get(f"{TARGET}/repositories")[0]["damaged"] == [key]
    configure(member, verify_schedule="@weekly")
    wait_until(lambda: not member.rest.get(f"{TARGET}/repositories")[0]["damaged"], SECONDS, "the verification")
    assert not member.rest.get(f"{TARGET}/repositories")[0]["unchecked"]
    for path in files_in(repository() / "index"):
        spoil(path)
    result = verify(member, percent=10)
    assert (result["err"], result["damaged_repositories"]) == ("", ["default"]), result
    assert pull(member, key, "data") == data
    subprocess.run([RESTIC, "--no-cache", "--quiet", "--repo", repository(), "check"], check=True,
                   env={"RESTIC_PASSWORD": ENCRYPTION_KEY})


@test(600, cost="long")
def restic_verification_finds_short_and_wrong_files() -> None:
    use_restic()
    member, _ = start(directory_config())
    keys, before = [], set()
    for part, pick, harm in (("data", max, lambda path: os.truncate(path, 1000)), ("data", min, spoil),
                             ("snapshots", max, spoil)):
        keys.append(back_up(member, VOLUME))
        harm(pick(set(files_in(repository() / part)) - before, key=os.path.getsize))
        before = set(files_in(repository()))
        fill(member)
        member.rest.patch(VOLUME, {"config": {"user.after": keys[-1]}})  # or the next backup would share index.json
    intact = back_up(member, VOLUME)
    result = verify(member)
    assert (result["damaged"], result["unchecked"]) == (keys, []), result
    for key in keys:
        member.rest.delete(query("backups", key))
    member.rest.post(f"{TARGET}/prune", {}, timeout=SECONDS)
    result = verify(member)
    assert (result["err"], result["damaged_repositories"]) == ("", []), result
    assert len(pull(member, intact, "data")) == MIB


def check_keys(member: Member, top: pathlib.Path, old: str) -> None:
    """The configurations of a former key outlast its backups, and must not fail every verification."""
    configure(member, encryption_key=f"{NEW_KEY},{ENCRYPTION_KEY}")
    back_up(member, VOLUME)
    configure(member, encryption_key=NEW_KEY)
    assert verify(member)["err"] == ""
    lose_retired_keys(member)
    expect_unchecked(verify(member), [old], "encryption_key")
    member.rest.delete(query("backups", old))
    assert verify(member)["err"] == ""
    shutil.rmtree(next(top.glob("*/configuration")))
    assert "lacks the configuration" in verify(member)["err"]


@test(300)
def verification_reads_archives_and_the_configuration() -> None:
    member, _ = start(directory_config(format="archive"))
    top = pathlib.Path(member.test.dir, "backups")
    old, key = back_up(member, VOLUME), back_up(member, VOLUME)
    database = member.rest.post(f"{TARGET}/database", {})["metadata"]["key"]
    assert verify(member)["good"] == 4
    configuration, = top.glob("*/configuration/*")
    for path in (top / key, top / database, configuration):
        spoil(path)
    assert verify(member)["damaged"] == [str(configuration.relative_to(top)), database, key]
    wait_until(lambda: conditions(member, DAMAGED), SECONDS, "the condition")
    for one in (key, database, back_up(member, VOLUME)):  # that backup replaces the configuration
        member.rest.delete(query("backups", one))
    wait_until(lambda: not conditions(member, DAMAGED), SECONDS, "the end of the condition")
    assert verify(member)["good"] == 2
    check_keys(member, top, old)


@test(300)
def verification_reads_unencrypted_backups() -> None:
    member, _ = start(directory_config(format="archive", encryption_key="none"))
    top, key = pathlib.Path(member.test.dir, "backups"), back_up(member, VOLUME)
    assert verify(member)["good"] == 2
    configuration, = top.glob("*/configuration/*")
    spoil(top / key, MIB // 2)
    spoil(configuration)
    assert verify(member)["damaged"] == [str(configuration.relative_to(top)), key]


@test(300)
def zstd_and_lz4_archives_have_a_checksum() -> None:
    """Random data is stored as it is, so only a checksum reveals its damage."""
    member, _ = start(directory_config(format="archive", encryption_key="none"))
    top = pathlib.Path(member.test.dir, "backups")
    *keys, earlier = (back_up(member, VOLUME, compression_algorithm=setting)
                      for setting in ("zstd", "zstd -9 -T0 --long", "lz4", "zstd"))
    plain = subprocess.run(["zstd", "-dc", top / earlier], capture_output=True, check=True).stdout
    subprocess.run(["zstd", "-qf", "--no-check", "-o", top / earlier], input=plain, check=True)
    result = verify(member)
    assert result["good"] == 4 and not result["err"], result  # the configuration, but not `earlier`
    for number, key in enumerate((*keys, earlier)):
        member.covey("storage", "volume", "import", "default", str(top / key), f"intact{number}")
    for key in keys:
        spoil(top / key, MIB // 2)
        result = member.covey("storage", "volume", "import", "default", str(top / key), "damaged", check=False)
        assert result.returncode == 1, key
    assert verify(member)["damaged"] == keys

    member.covey("init", "--empty", "c1")
    member.covey("publish", "c1", "--alias", "packed", "--compression", "zstd")
    image = member.rest.get("/1.0/images/aliases/packed")["target"]
    assert member.rest.request("GET", f"/1.0/images/{image}/export").body[4] & 4, "the frame has no checksum"


main()
