"""Backups reach a provider that accepts a bucket only in the host name."""
import os
import types

from harness import Cluster, execute, main, test
from minio_server import MinioServer
from replicated import fails
from restic_program import use_restic
from restic_targets import back_up, restore
from s3_relay import S3Relay
from s3_server import ACCESS_KEY, BUCKET, ENCRYPTION_KEY, SECRET_KEY

DOMAIN = "s3.test"


@test(300, cost="long")
def buckets_are_addressed_by_virtual_host():
    use_restic()
    cluster = Cluster(1)
    member, address = cluster[1], f"{cluster.prefix}.50"
    with open("/etc/hosts", "a", encoding="ascii") as hosts:  # the test has an /etc of its own
        hosts.write(f"{address} {DOMAIN} {BUCKET}.{DOMAIN}\n")
    os.environ["MINIO_DOMAIN"] = DOMAIN
    server = MinioServer(address)
    relay = S3Relay(types.SimpleNamespace(host=address, address=server.url.removeprefix("http://")))
    relay.only_host = f"{BUCKET}.{DOMAIN}"
    cluster.import_image()
    member.covey("launch", "busybox", "c1")
    member.covey("exec", "c1", "--", "sh", "-c", "echo kept >/root/file")

    def add(url, *keys):
        return ("backup", "target", "add", "off", f"{url}/{BUCKET}", f"access_key={ACCESS_KEY}",
                f"secret_key={SECRET_KEY}", f"encryption_key={ENCRYPTION_KEY}", *keys)
    url = relay.url.replace(address, DOMAIN)
    fails(member, "403", *add(url))
    fails(member, "needs a url with a host name", *add(relay.url, "addressing=virtual-host"))
    member.covey(*add(url, "addressing=virtual-host", "format=archive"), stdin="")
    for kind in ("archive", "restic"):
        member.covey("backup", "target", "set", "off", f"format={kind}")
        key = back_up(member, "/1.0/instances/c1")
        assert key.endswith(".restic") == (kind == "restic") and key in member.covey(
            "backup", "list", "off", "--format", "json").stdout, key
        restore(member, key, kind)
        member.covey("start", kind)
        assert execute(member.rest, kind, ["cat", "/root/file"])[1] == b"kept\n"
    server.stop()


if __name__ == "__main__":
    main()
