"""PostgreSQL is backed up to MinIO under load, rehearsed, and restored into a new cluster with every committed row."""
import contextlib
import subprocess

from background import speed_up
from harness import Cluster, main, program, test, wait_until
from leftovers import power_off
from minio_server import MinioServer
from oci_registry import Registry
from restic_program import use_restic
from s3_server import ACCESS_KEY, BUCKET, ENCRYPTION_KEY, SECRET_KEY
from service_images import PGDATA, postgres_image

SECONDS = 300
ACCOUNTS = 20_000
# The table `accounts` is on the instance's root disk, and the log and `transfers` are in its volume. So the database
# is consistent only if both are from one instant.
SCHEMA = f"""
CREATE TABLESPACE in_root LOCATION '/var/lib/postgresql/in-root';
CREATE TABLE accounts (id int PRIMARY KEY, balance bigint) TABLESPACE in_root;
CREATE TABLE transfers (id serial PRIMARY KEY, source int, destination int, amount int);
INSERT INTO accounts SELECT generate_series(1, {ACCOUNTS}), 0;
CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
DECLARE one transfers;
BEGIN LOOP
  INSERT INTO transfers (source, destination, amount)
    VALUES (ceil(random() * {ACCOUNTS}), ceil(random() * {ACCOUNTS}), random() * 100) RETURNING * INTO one;
  UPDATE accounts SET balance = balance - one.amount WHERE id = one.source;
  UPDATE accounts SET balance = balance + one.amount WHERE id = one.destination;
  COMMIT;
  PERFORM pg_sleep(0.005);
END LOOP; END $$;
CREATE FUNCTION audit() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  ASSERT (SELECT count(*) FROM accounts) = {ACCOUNTS}, 'accounts are missing';
  ASSERT (SELECT count(*) = max(id) FROM transfers), 'transfers are missing';
  ASSERT NOT EXISTS (SELECT FROM (SELECT id, balance FROM accounts UNION ALL SELECT source, amount FROM transfers
    UNION ALL SELECT destination, -amount FROM transfers) AS entries GROUP BY id HAVING sum(balance) <> 0),
    'the balances do not match the transfers';
  RETURN (SELECT count(*) FROM transfers);
END $$;
"""
PSQL = ("psql", "-U", "postgres", "-v", "ON_ERROR_STOP=1", "-At")


def query(member, statements):
    return member.covey("exec", "db", "--", *PSQL, stdin=statements).stdout.strip()


def transfers(member):
    return int(query(member, "SELECT count(*) FROM transfers"))


@contextlib.contextmanager
def load(member):
    """One client transfers money, and another forces the changed pages to the disks."""
    scripts = (f"exec {' '.join(PSQL)} -c 'CALL work()'", f"while {' '.join(PSQL)} -c CHECKPOINT; do sleep 0.3; done")
    clients = [subprocess.Popen([program("covey"), "exec", "db", "--", "sh", "-c", script], env=member.environment(),
                                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) for script in scripts]
    try:
        wait_until(lambda: transfers(member) > 100, SECONDS, "the load", every=0.5)
        yield
        assert all(client.poll() is None for client in clients), "a client has lost its connection"
    finally:
        for client in clients:
            client.kill()
            client.wait()


def form(members, server, *keys):
    """Returns the member that takes the commands."""
    first = members[0].bootstrap()
    for member in members[1:]:
        member.join(first)
    first.covey("backup", "target", "add", "offsite", f"{server.url}/{BUCKET}", f"access_key={ACCESS_KEY}",
                f"secret_key={SECRET_KEY}", f"encryption_key={ENCRYPTION_KEY}", *keys, stdin="")
    return first


def create_pool(members, driver):
    for member in members:
        members[0].covey("storage", "create", "data", driver, "--target", member.name,
                         *["size=1GiB"] * (driver == "btrfs"))
    members[0].covey("storage", "create", "data", driver)


def launch_database(member, place):
    member.covey("profile", "device", "set", "default", "root", "pool=data")
    with Registry() as registry:
        registry.push("postgres:1", *postgres_image(), compression="zstd")
        registry.add_remote(member, "hub")
        member.covey("launch", "hub:postgres:1", "db", "--env", "POSTGRES_PASSWORD=secret", "--target", place.name,
                     "--volume", f"pgdata:{PGDATA}", "--wait", seconds=SECONDS)
    member.covey("exec", "db", "--", "sh", "-ec", "cd /var/lib/postgresql; mkdir in-root; chown postgres in-root")
    query(member, SCHEMA)


def survive_the_cluster(archive_format):
    use_restic()
    speed_up()
    cluster = Cluster(4, formed=False)
    server = MinioServer(f"{cluster.prefix}.50")
    old = form(cluster.members[:2], server, f"format={archive_format}")
    create_pool(cluster.members[:2], "btrfs")
    launch_database(old, cluster[2])
    with load(old):
        for _ in range(2):
            committed = transfers(old)
            keys = old.covey("backup", "create", "offsite", "db", seconds=SECONDS).stdout.split()
            latest = transfers(old)
        assert len(keys) == 2 and latest > committed, (keys, committed, latest)
        assert "health check has passed" in old.covey("backup", "rehearse", "offsite", "db", seconds=SECONDS).stdout
        audit = f"{' '.join(PSQL)} -c 'SELECT 1 / (audit() BETWEEN {committed} AND {latest})::int'"
        assert keys[0] in old.covey("backup", "rehearse", "offsite", "db", "--command", audit, "--timeout", "120",
                                    seconds=SECONDS).stdout
        assert transfers(old) > latest
    for member in cluster.members[:2]:
        power_off(member)

    new = form(cluster.members[2:], server)
    create_pool(cluster.members[2:], "dir")
    new.covey("backup", "restore", "offsite", seconds=SECONDS)
    new.covey("backup", "confirm")
    wait_until(lambda: new.rest.get("/1.0/instances/db/state").get("health") == "healthy", SECONDS, "the database",
               every=0.5)
    restored = int(query(new, "SELECT audit()"))
    print(f"{committed} transfers before the backup, {restored} restored, {latest} after it")
    assert committed <= restored <= latest
    query(new, "UPDATE accounts SET balance = balance + 1 WHERE id = 1")
    assert "do not match" in new.covey("exec", "db", "--", *PSQL, stdin="SELECT audit()", check=False).stderr
    new.covey("stop", "--force", "db")
    server.stop()


@test(1200, cost="long")
def postgres_survives_with_restic():
    survive_the_cluster("restic")


@test(1200, cost="long")
def postgres_survives_with_archives():
    survive_the_cluster("archive")


main()
