"""Instances that have replicas, and still would not fail over."""
from faults import Finding, fault, run_fix
from harness import wait_until
from replicated import SECONDS, create, locations, replicas, settle


def expect_usable(cluster, count):
    def match():
        text = cluster.leader().rest.request("GET", "/1.0/metrics").body.decode()
        return (f'covey_replicas_usable{{project="default",name="shop"}} {count}' in text
                and text.count('covey_copy_age_seconds{copy="replica"') == count)
    wait_until(match, SECONDS, f"{count} usable replicas in the metrics", every=1)


@fault("failover-off", "replica-unusable")
def copy_keeps_a_volume_from_following(cluster):
    first = cluster[1]
    first.covey("storage", "volume", "create", "default", "data", "--target", first.name)
    create(first, "shop", "-c", "volumes.follow=true", count=1)
    first.covey("storage", "volume", "attach", "default", "data", "shop", "/srv")
    run_fix(first, (yield Finding("failover-off", "cluster.healing_threshold")), ends="failover-off")
    yield
    expect_usable(cluster, 1)
    first.covey("copy", "shop", "trial", "--share-volumes", "--target", first.name, "-c", "replica.members=0")
    unusable = yield Finding("replica-unusable", 'instance "trial" attaches it too', url="/1.0/instances/shop")
    assert "0 of 1 usable replicas" in settle(first)
    expect_usable(cluster, 0)
    first.covey("delete", "trial")
    run_fix(first, unusable, ends="replica-unusable")
    yield
    first.covey("delete", "shop")
    first.covey("storage", "volume", "delete", "default", "data")
    first.covey("config", "unset", "cluster.healing_threshold")


@fault("failover-unfit")
def bridge_of_a_replica_is_removed(cluster):
    first, other = cluster[1], cluster[2]
    first.covey("config", "set", "cluster.healing_threshold=60")
    for member in (first, other):
        member.run(["ip", "link", "add", "brlan", "up", "type", "bridge"])
    create(first, "shop", "--network", "brlan", count=1)
    settle(first)
    yield
    other.run(["ip", "link", "delete", "brlan"])
    yield Finding("failover-unfit", 'has no bridge "brlan"', "instance shop", member=other)
    other.run(["ip", "link", "add", "brlan", "up", "type", "bridge"])
    yield
    first.covey("delete", "shop")
    for member in (first, other):
        member.run(["ip", "link", "delete", "brlan"])
    first.covey("config", "unset", "cluster.healing_threshold")


@fault("failover-suspended")
def forced_shutdown_suspends_the_failover(cluster):
    first, home = cluster[1], cluster[3]
    create(home, "db", count=1)
    settle(first)
    home.expected_down = True
    home.admin("shutdown", "--force")
    run_fix(first, (yield Finding("failover-suspended", member=home, url="/1.0/instances/db")), "--force",
            ends="failover-suspended", does="replica promote")
    assert locations(first)["db"] != home.name
    home.stop().start()
    wait_until(lambda: "db-lost" in locations(first, "Stopped"), SECONDS, "the old copy")
    first.covey("delete", "db", "db-lost")
    first.covey("cluster", "restore", home.name, "--force")


@fault("replica-emptied")
def replicated_volume_is_emptied(cluster):
    first = cluster[1]
    first.covey("config", "set", "cluster.healing_threshold=60")
    first.covey("storage", "volume", "create", "default", "data", "--target", first.name)
    first.covey("storage", "volume", "file", "push", "-", "default", "data/order", stdin="paid")
    create(first, "shop", "-c", "volumes.follow=true", count=1)
    first.covey("storage", "volume", "attach", "default", "data", "shop", "/srv")
    settle(first)
    first.covey("storage", "volume", "file", "delete", "default", "data/order")
    first.covey("replica", "update", "shop")
    run_fix(first, (yield Finding("replica-emptied", "volume default/data", url="/1.0/instances/shop")),
            ends="replica-emptied", does="storage volume restore")
    assert first.covey("storage", "volume", "file", "pull", "default", "data/order", "-").stdout == "paid"
    first.covey("replica", "update", "shop")
    yield
    first.covey("delete", "shop")
    first.covey("storage", "volume", "delete", "default", "data")
    first.covey("config", "unset", "cluster.healing_threshold")


@fault("replica-unverified")
def replica_cannot_be_read(cluster):
    first = cluster[1]
    first.covey("config", "set", "cluster.healing_threshold=60")
    create(first, "shop", count=1)
    settle(first)
    holder = next(member for member in cluster if member.name in replicas(first, "shop"))
    holder.kill()
    assert first.covey("replica", "verify", "shop", check=False).returncode != 0
    holder.start()
    cluster.wait_online()
    run_fix(first, (yield Finding("replica-unverified", "was not compared", url="/1.0/instances/shop")),
            ends="replica-unverified", does="replica verify")
    yield
    first.covey("delete", "shop")
    first.covey("config", "unset", "cluster.healing_threshold")
