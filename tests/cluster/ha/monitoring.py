"""Each fault makes its alert fire in a real Prometheus, and `covey admin doctor` names it."""
import contextlib
import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request

from harness import Cluster, certificate_body, client_certificate, main, test, wait_until

MONITORING = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../deploy/monitoring")
SECONDS = 120
SCRAPE = "3s"  # also the time limit of a scrape, which a loaded machine must be able to meet


def read(name):
    with open(os.path.join(MONITORING, name), encoding="utf-8") as file:
        return file.read()


def write(path, text):
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)


def trust(member, cert, **fields):
    member.rest.post("/1.0/certificates", {"type": "metrics", "certificate": certificate_body(cert), **fields})


@contextlib.contextmanager
def prometheus(cluster):
    """Runs Prometheus with the shipped rules, without their waiting times. Yields a function for queries."""
    directory, cert, address = cluster[1].test.dir, client_certificate("scraper"), f"{cluster[1].host}:9090"
    trust(cluster[1], cert)
    write(f"{directory}/alerts.yml", re.sub(r"for: \w+", "for: 1s", read("alerts.yml")))
    write(f"{directory}/prometheus.yml", json.dumps({
        "global": {"scrape_interval": SCRAPE, "evaluation_interval": "1s"}, "rule_files": ["alerts.yml"],
        "scrape_configs": [{
            "job_name": "covey", "metrics_path": "/1.0/metrics", "scheme": "https",
            "static_configs": [{"targets": [member.address for member in cluster]}],
            "tls_config": {"cert_file": f"{cert}.crt", "key_file": f"{cert}.key", "insecure_skip_verify": True}}]}))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def query(text):
        try:
            with opener.open(f"http://{address}/api/v1/query?query={urllib.parse.quote(text)}", timeout=20) as reply:
                return [one["metric"] for one in json.load(reply)["data"]["result"]]
        except urllib.error.HTTPError as error:
            assert error.code == 503, f"{text}: {error.read()}"  # otherwise the query is invalid
            raise

    with subprocess.Popen(["prometheus", f"--config.file={directory}/prometheus.yml", "--log.level=warn",
                           f"--storage.tsdb.path={directory}/tsdb", f"--web.listen-address={address}"]) as process:
        try:
            yield query
        finally:
            process.kill()


@contextlib.contextmanager
def full_pool(cluster):
    """Creates the pool `small`, which is full on the first member."""
    path = f"{cluster[1].test.dir}/small"
    os.mkdir(path)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "small", path], check=True)
    try:
        for member in cluster:
            config = {"source": path} if member is cluster[1] else {}
            member.rest.post(f"/1.0/storage-pools?target={member.name}",
                             {"name": "small", "driver": "dir", "config": config})
        cluster[1].rest.post("/1.0/storage-pools", {"name": "small", "driver": "dir"})
        write(f"{path}/filler", "x" * 980_000)
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def age_a_replica(member):
    """Makes the replica older than its last scheduled time, which was two hours ago."""
    then = time.gmtime(time.time() - 7200)
    config = {"replica.members": "1", "replica.schedule": f"{then.tm_min} {then.tm_hour} * * *",
              "snapshots.schedule": "0 0 1 1 *"}
    member.rest.post("/1.0/instances", {"name": "c1", "source": {"type": "none"}, "config": config})
    wait_until(lambda: member.rest.get("/1.0/instances/c1/replicas"), SECONDS, "a replica")
    wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), SECONDS, "the end of its update")
    member.admin("sql", "global", f"UPDATE instances_replicas SET taken_date = taken_date - {3 * 3600 * 10**9}")


def check_volume_snapshot_age(member, query):
    """Only volumes with a schedule are reported, and a snapshot resets the age."""
    volumes, age = "/1.0/storage-pools/default/volumes/custom", "covey_volume_snapshot_age_seconds"
    member.rest.post(volumes, {"name": "unscheduled"})
    member.rest.post(volumes, {"name": "data", "config": {"snapshots.schedule": "0 0 1 1 *"}})
    member.admin("sql", "global", f"UPDATE storage_volumes SET creation_date = creation_date - {3600 * 10**9}")
    (labels,) = wait_until(lambda: query(f"{age} >= 3600"), SECONDS, "the age of the volume", every=1)
    assert labels.items() >= {"project": "default", "pool": "default", "name": "data", "member": member.name}.items()
    member.rest.post(f"{volumes}/data/snapshots", {"name": "snap0"})
    wait_until(lambda: query(f"{age} < 3600"), SECONDS, "the age of the snapshot", every=1)


def trust_an_expiring_certificate(member):
    cert = client_certificate("expiring")
    subprocess.run(["openssl", "req", "-x509", "-key", f"{cert}.key", "-sha384", "-days", "2", "-subj", "/CN=expiring",
                    "-out", f"{cert}.crt"], check=True, capture_output=True)
    trust(member, cert, restricted=True, projects=["default"])
    scrape = member.tls(cert).request("GET", "/1.0/metrics")
    assert scrape.code == 200 and b"covey_" not in scrape.body, scrape.body


def expect_problems(member, *beginnings):
    """Each is a pattern in which brackets stand for themselves."""
    def found():
        result = member.admin("doctor", check=False)
        advised = [one for one in result.stdout.split("\n\n") if "\n  Fix: " in one]
        missing = [one for one in beginnings
                   if not any(re.search(one.replace("[", r"\["), incident) for incident in advised)]
        if missing or result.returncode != 1:
            raise ValueError(missing, result.stdout, result.stderr)
        return True
    wait_until(found, SECONDS, "the doctor's findings", every=1)


def expect_readiness(member, code):
    wait_until(lambda: member.tls().request("GET", "/1.0/ready").code == code, SECONDS, f"the readiness {code}")


def check_healthy(cluster, query):
    """No rule matches, and the doctor finds nothing. The test host itself may lack disk space or AppArmor's tools."""
    rules = " or ".join(f"({rule})" for rule in re.findall(r"expr: (.*)", read("alerts.yml")) if "pool" not in rule)
    of_the_host = "Program is missing|Storage pool is (almost full|filling up)"
    rules = rules.replace("covey_warnings{", f'covey_warnings{{type!~"{of_the_host}", ')
    wait_until(lambda: query(f"count(covey_has_leader == 1) == 3 and on() covey_voters and on() absent({rules})"),
               SECONDS, "three scrapes that match no rule", every=0.5)

    def is_healthy():
        result = cluster[2].admin("doctor", check=False)
        checks = set(re.findall(r"^\[(.*?)\]", result.stdout, re.M))
        return checks <= {"id-range", "pool", "program"} and result.returncode == bool(checks)
    wait_until(is_healthy, SECONDS, "a report without problems", every=1)
    for member in cluster:
        expect_readiness(member, 200)


def check_dashboard(query):
    """Every query is valid, and returns data of the chosen cluster only."""
    for panel in json.loads(read("dashboard.json"))["panels"]:
        for target in panel["targets"]:
            own, other = (target["expr"].replace("$job", job) for job in ("covey", "other"))
            wait_until(lambda own=own: query(own), SECONDS, f"data for {panel['title']}", every=1)
            assert query(other) == [{}] * ("vector(0)" in other), f"{panel['title']} mixes clusters"


@test(900, cost="long")
def alerts_and_doctor_report_faults():
    cluster = Cluster(3, config={"cluster.offline_threshold": "10"})
    wait_until(lambda: list(cluster.roles().values()).count("voter") == 3, SECONDS, "three voters")
    expected = set(re.findall(r"alert: (\w+)", read("alerts.yml")))
    with prometheus(cluster) as query, contextlib.ExitStack() as stack:
        def expect_alerts(*names):
            for name in names:
                wait_until(lambda name=name: query(f'ALERTS{{alertname="{name}", alertstate="firing"}}'), SECONDS,
                           f"the alert {name}", every=0.5)
                expected.remove(name)

        check_healthy(cluster, query)
        cluster.import_image()
        cluster[1].covey("launch", "busybox", "web", "--target", "node1")
        stack.enter_context(full_pool(cluster))
        age_a_replica(cluster[1])
        trust_an_expiring_certificate(cluster[1])
        check_volume_snapshot_age(cluster[1], query)
        expect_alerts("CoveyPoolAlmostFull", "CoveyReplicaStale", "CoveyCertificateExpiring")
        expect_problems(cluster[2], "[pool] node1: The storage pool small", "[replica] Instance c1",
                        "[certificate] The trusted")

        def change_leader():
            cluster.leader().restart()
            return query("increase(covey_leader_changes_total[15m]) > 3")
        wait_until(change_leader, 2 * SECONDS, "several leader changes", every=3)
        expect_alerts("CoveyFrequentLeaderChanges")

        leader = cluster.leader()
        ahead, other = [one for one in cluster if one is not leader]
        ahead.extra_environment = {"COVEY_TEST_CLOCK_OFFSET_S": "60"}
        ahead.restart()
        expect_problems(other, f"[clock] {ahead.name}: Its clock is")
        expect_problems(ahead, f"[clock] .*{other.name}.*: Its clock is")
        expect_alerts("CoveyWarning")
        other.covey("storage", "create", "broken", "dir", f"source={other.dir}/missing", "--target", other.name)
        for member in (leader, ahead):
            other.covey("storage", "create", "broken", "dir", "--target", member.name)
        other.covey("storage", "create", "broken", "dir", check=False)
        expect_alerts("CoveySevereProblem")
        check_dashboard(query)

        ahead.kill()
        expect_problems(other, f"[member] {ahead.name}", "[quorum] The quorum has no reserve")
        expect_alerts("CoveyMemberDown", "CoveyMemberOffline", "CoveyQuorumWithoutReserve")
        expect_readiness(other, 200)
        leader.kill()
        expect_alerts("CoveyNoLeader")
        expect_readiness(other, 503)
        expect_problems(other, "[quorum] There is no quorum")
    assert not expected, f"alerts without a fault in this test: {expected}"


main()
