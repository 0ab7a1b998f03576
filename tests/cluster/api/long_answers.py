"""Everything that is accepted can be listed.

Covers responses above 16 MiB, more than 10,000 profiles, and a large server configuration."""
import concurrent.futures
import json

from harness import Cluster, main, needs_covey, refused, test

INSTANCES, USER_DATA = 300, 60000
PROFILES = 10100


def each(member, path, bodies):
    """Posts all bodies, eight at a time, with one connection per thread."""

    def post(body):
        member.rest.post(path, body)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(post, bodies))


@test(240, cost="long")
def long_answers():
    needs_covey("its limits")
    cluster = Cluster(2)
    first, second = cluster
    first.rest.post("/1.0/profiles", {"name": "ci", "config": {"cloud-init.user-data": "x" * USER_DATA}})
    each(
        first,
        "/1.0/instances",
        [
            {"name": f"n{number}", "source": {"type": "none"}, "profiles": ["default", "ci"]}
            for number in range(INSTANCES)
        ],
    )
    for member in cluster:  # also through the member that is not the leader
        found = member.rest.get("/1.0/instances?recursion=1")
        assert len(found) == INSTANCES and len(json.dumps(found)) > 16 << 20
        assert all(len(one["expanded_config"]["cloud-init.user-data"]) == USER_DATA for one in found)
    assert second.lxc("list", "-c", "n", "-f", "csv").stdout.count("\n") == INSTANCES
    assert second.covey("list", "-c", "n", "-f", "csv").stdout.count("\n") == INSTANCES
    each(first, "/1.0/profiles", [{"name": f"p{number}"} for number in range(PROFILES)])
    assert len(second.rest.get("/1.0/profiles")) == PROFILES + 2

    big = "v" * 1500000
    second.rest.patch("/1.0", {"config": {"user.b1": big, "user.b2": big}})
    refused(
        400, "The server's configuration would be longer than", first.rest.patch, "/1.0", {"config": {"user.b3": big}}
    )
    assert len(first.rest.get("/1.0")["config"]["user.b2"]) == len(big)
    cluster.wait_online()
    for member in cluster:
        member.restart()
        assert len(member.rest.get("/1.0/profiles")) == PROFILES + 2


main()
