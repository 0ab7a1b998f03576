"""A file system volume that gets more data than its size allows stays writable."""
import subprocess

from harness import PASSWORD, Cluster, Member, busybox_image, main, needs_covey, test
from moving import create_pool
from replicated import create, replicas, settle, shell, start_cluster

MIB = 1 << 20
VOLUMES = "/1.0/storage-pools/fast/volumes/custom"


def run(member: Member, *lines: str) -> str:
    return "".join(member.covey(*line.split(), stdin="").stdout for line in lines)


def write(member: Member, instance: str, name: str, mib: int) -> None:
    shell(member, instance, f"dd if=/dev/urandom of=/data/{name} bs=1M count={mib} conv=fsync")


def size(member: Member, volume: str) -> str | None:
    return member.rest.get(f"{VOLUMES}/{volume}")["config"].get("size")


def check_writable(member: Member, instance: str) -> None:
    run(member, f"start {instance}")
    write(member, instance, "more", 2)
    run(member, f"stop --force {instance}")


def create_server(cluster: Cluster) -> Member:
    needs_covey("LXD copies no volumes with an instance")
    server: Member = cluster.add(start=False)
    server.start()
    server.bootstrap()
    run(server, "storage create fast btrfs size=1GiB", f"image import {busybox_image()} --alias busybox")
    return server


def create_database(member: Member) -> None:
    run(member, "storage volume create fast data size=16MiB", "storage volume attach fast data db /data", "start db")


@test(300, cost="slow")
def refresh_raises_the_size() -> None:
    cluster = Cluster(0, formed=False)
    here, there = create_server(cluster), create_server(cluster)
    run(here, f"remote add far {there.core_address} --accept-certificate --password {PASSWORD}", "init busybox db")
    create_database(here)
    commands = ("copy db twin", "copy db far:db", "storage volume copy fast/data fast/near",
                "storage volume copy fast/data far:fast/distant")
    run(here, *commands, "storage volume set fast near size=1GiB", "storage volume set fast data size=64MiB")
    write(here, "db", "rows", 32)
    said = run(here, *(f"{command} --refresh" for command in commands))
    assert "On far: Storage volume fast/data copied" in said, said
    assert [size(here, "twin-data"), size(there, "data"), size(there, "distant")] == [f"{64 * MIB}B"] * 3
    assert size(here, "near") == "1GiB"
    check_writable(here, "twin")
    check_writable(there, "db")

    run(here, "storage volume unset fast data size")
    write(here, "db", "further", 48)
    run(here, "copy db twin --refresh")
    assert size(here, "twin-data") is None
    check_writable(here, "twin")


@test(300, cost="slow")
def restore_raises_the_size() -> None:
    member = create_server(Cluster(0, formed=False))
    run(member, "init busybox db")
    create_database(member)
    run(member, "storage volume set fast data size=64MiB")
    write(member, "db", "rows", 32)
    run(member, "snapshot db full", "storage volume snapshot fast data alone", "stop --force db")
    for restore in "restore db full", "storage volume restore fast data alone":
        run(member, "storage volume file delete fast data/rows")
        subprocess.run(["sync", "--file-system", f"{member.dir}/storage-pools/fast"], check=True)  # counts the usage
        run(member, "storage volume set fast data size=16MiB", restore)
        check_writable(member, "db")
        assert size(member, "data") == "64MiB"


@test(300, cost="slow")
def replica_gets_the_size() -> None:
    needs_covey("replicas")
    cluster = start_cluster({})
    member = cluster[1]
    create_pool(cluster, "fast", "btrfs")
    create(member, "db", count=1)
    create_database(member)
    run(member, "replica update db", "storage volume set fast data size=64MiB")
    write(member, "db", "rows", 32)
    run(member, "replica update db", "stop --force db")
    settle(member)
    run(member, f"move db --target {next(iter(replicas(member, 'db')))}")
    check_writable(member, "db")


main()
