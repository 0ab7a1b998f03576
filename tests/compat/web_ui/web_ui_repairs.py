"""A new user repairs a cluster in the web UI alone. The scripts of gateway/ui/test press the buttons, and the scenarios
check the data afterwards."""
import replicated
from background import SHORT_OFFLINE, speed_up
from browser import Host, run_script
from harness import Cluster, Member, main, test
from replicated import shell

FILL = "dd if=/dev/zero of=/filler bs=1M conv=fsync 2>/dev/null; true"


class RepairHost(Host):
    def user(self, name: str, *grant: str) -> str:
        """Returns the secret of a login whose only role is `grant`."""
        member, base = self.cluster[1], self.certificate(name, ["default"])
        member.covey("auth", "group", "create", name, stdin="")
        member.covey("auth", "group", "permission", "add", name, *grant)
        member.covey("auth", "identity", "group", "add", f"tls/{name}", name)
        fingerprint, = (one["fingerprint"] for one in member.rest.get("/1.0/certificates?recursion=1")
                        if one["name"] == name)
        member.rest.patch(f"/1.0/certificates/{fingerprint}", {"projects": []})
        return self.secret(member.name, base)


def create_database(member: Member, home: Member) -> None:
    """The replicas of `db` lack its last order."""
    replicated.create(home, "db", "--volume", "data:/data", "-c", "volumes.follow=true")
    member.covey("start", "db")
    replicated.settle(member)
    shell(member, "db", "echo first >/data/order; echo first >/note")
    member.covey("replica", "update", "db")
    replicated.wait_for_updates(member)
    shell(member, "db", "echo second >/data/order; echo second >/note")


def volumes(member: Member) -> list[str]:
    return sorted(one["name"] for one in member.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1"))


@test(900, cost="long")
def web_ui_host_returns() -> None:
    cluster = replicated.start_cluster(replicated.HEALING | {"cluster.healing_restore_delay": "0"})
    first, home = cluster[1], cluster[3]
    create_database(first, home)
    first.covey("launch", "busybox", "web", "--target", first.name)
    first.covey("launch", "busybox", "plain", "--target", home.name, "-c", "boot.host_shutdown_timeout=1")
    run_script(cluster, "host_returns.js", host=RepairHost(cluster))
    assert replicated.locations(first, "Running") == {"db": home.name, "plain": home.name, "web": first.name}
    assert (len(replicated.locations(first)), volumes(first)) == (3, ["data"])
    assert shell(first, "db", "cat /note /data/order") == "first\nsecond"
    assert first.rest.get("/1.0/status")["health"] == "healthy"


@test(900, cost="long")
def web_ui_host_is_lost() -> None:
    """Without automatic failover, each instance needs a decision."""
    cluster = replicated.start_cluster(SHORT_OFFLINE, count=4)
    first, home, host = cluster[1], cluster[4], RepairHost(cluster)
    create_database(first, home)
    first.covey("config", "unset", "db", "boot.host_shutdown_timeout")  # A restricted project forbids it.
    first.covey("backup", "target", "add", "nas", host.directory(), "format=archive")
    first.covey("launch", "busybox", "shop", "--target", home.name)
    first.covey("init", "busybox", "scratch", "--target", home.name)
    first.covey("storage", "volume", "create", "default", "photos", "--target", home.name)
    first.covey("storage", "volume", "file", "push", "-", "default", "photos/cat", stdin="purrs\n")
    shell(first, "shop", "echo paid >/order")
    first.covey("backup", "create", "nas", "shop")
    first.covey("backup", "create", "nas", "default/photos")
    first.covey("project", "set", "default", "restricted=false")  # The doctor reports that with an operator.
    run_script(cluster, "host_is_lost.js", host=host)
    assert sorted(first.members()) == ["node1", "node2", "node3"]
    assert sorted(replicated.locations(first)) == sorted(replicated.locations(first, "Running")) == ["db", "shop"]
    assert volumes(first) == ["data", "photos"]
    assert shell(first, "db", "cat /note /data/order") == "first\nfirst"
    assert shell(first, "shop", "cat /order") == "paid"
    assert first.covey("storage", "volume", "file", "pull", "default", "photos/cat", "-").stdout == "purrs\n"
    assert first.rest.get("/1.0/status")["health"] == "healthy"


@test(600, cost="long")
def web_ui_full_pool() -> None:
    speed_up()
    first, home, _ = cluster = Cluster(3)
    cluster.import_image()
    for member in cluster:
        first.covey("storage", "create", "small", "btrfs", "size=300MiB", "--target", member.name)
    first.covey("storage", "create", "small", "btrfs")
    first.covey("launch", "busybox", "web", "--target", first.name)
    first.covey("launch", "busybox", "logs", "--storage", "small", "--target", home.name)
    shell(first, "logs", f"echo kept >/note; {FILL}")
    run_script(cluster, "full_pool.js", host=RepairHost(cluster))
    sizes = [first.rest.get(f"/1.0/storage-pools/small?target={member.name}")["config"]["size"] for member in cluster]
    assert sizes == ["300MiB", "2GiB", "300MiB"], sizes
    assert shell(first, "logs", "dd if=/dev/zero of=/more bs=1M count=100 conv=fsync && cat /note") == "kept"
    assert first.rest.get("/1.0/status")["health"] == "healthy"


@test(600, cost="long")
def web_ui_rare_actions() -> None:
    cluster = replicated.start_cluster(SHORT_OFFLINE)
    first = cluster[1]
    for number in range(1, 6):
        first.covey("init", "busybox", f"c{number}", "--target", first.name)
    first.covey("storage", "volume", "create", "default", "data", "--target", first.name)
    first.rest.post("/1.0/instances/c1/snapshots", {"name": "snap0"})
    first.rest.post("/1.0/storage-pools/default/volumes/custom/data/snapshots", {"name": "snap0"})
    run_script(cluster, "actions.js")


main()
