"""Spares do not receive every view that a join causes, but all of them reach the new member once the join returns."""
import json

from harness import PASSWORD, Cluster, client_certificate, main, needs_covey, test, wait_until


def knows(member, other):
    """Whether the member routes calls to the other one. Only its own view decides that."""
    return member.rest.get(f"/1.0?target={other.name}")["environment"]["server_name"] == other.name


@test(120, cost="long")
def spares_follow_joins():
    needs_covey("it has no view")
    cluster = Cluster(5, config={"cluster.max_standby": "0"})
    wait_until(lambda: list(cluster.roles().values()).count("spare") == 2, 60, "two spares")
    roles = cluster.roles()
    entry, bystander = [member for member in cluster if roles[member.name] == "spare"]

    joiner = cluster.add()
    joiner.join(entry)
    for member in cluster:
        assert knows(member, joiner) and knows(joiner, member), member.name

    # A join that goes no further than its first step: no later view delivers the one that was held back.
    base = client_certificate("unfinished")
    with open(base + ".crt", encoding="ascii") as file:
        request = {"name": "unfinished", "certificate": file.read(), "password": PASSWORD}
    entry.covey("rpc", "covey.internal.v1.Membership/Introduce", json.dumps(request))
    assert entry.tls(cert=base).get("/1.0")["auth"] == "trusted"
    wait_until(lambda: bystander.tls(cert=base).get("/1.0")["auth"] == "trusted", 30, "the certificate on a spare")

    # The spare stores the new member too, without a clean stop.
    query = "SELECT name FROM raft_nodes"
    wait_until(lambda: joiner.name in bystander.admin("sql", "local", query).stdout, 30, "the new member on disk")


if __name__ == "__main__":
    main()
