"""The role database-client keeps a member out of the database."""
from harness import Cluster, main, needs_covey, test, wait_until

SECONDS = 60
ROLE = "database-client"


def add_role(member, name, **options):
    return member.covey("cluster", "role", "add", name, ROLE, **options)


def await_roles(cluster, counts, spares, asked=None):
    def has_settled():
        roles = cluster.roles(asked)
        return cluster.role_counts(asked) == counts and all(roles[name] == "spare" for name in spares)
    wait_until(has_settled, SECONDS, f"the roles {counts}, with the spares {spares}")


@test(240)
def database_client_holds_no_role():
    needs_covey("the role database-client")
    cluster = Cluster(4)
    await_roles(cluster, (3, 1, 0), [])
    client = cluster.leader()
    assert add_role(client, client.name).stderr == ""
    await_roles(cluster, (3, 0, 1), [client.name])
    assert client.members()[client.name]["roles"] == [ROLE] and not client.members()[client.name]["database"]
    client.covey("profile", "create", "through-the-client")

    voters = [member for member in cluster if member is not client]
    forecast = client.covey("cluster", "what-if", *(member.name for member in voters)).stdout
    assert "No remaining member would have a current copy of the database" in forecast, forecast
    assert "copy of the database" not in client.covey("cluster", "what-if", voters[0].name).stdout

    voters[0].stop()  # a voter that stops hands its role to any eligible member
    assert cluster.roles(voters[1])[client.name] == "spare"
    client.covey("cluster", "role", "remove", client.name, ROLE)
    wait_until(lambda: cluster.roles(client)[client.name] == "voter", SECONDS, "the promotion of the former client")


@test(300, cost="long")
def database_clients_leave_one_member():
    needs_covey("the role database-client")
    cluster = Cluster(3)
    await_roles(cluster, (3, 0, 0), [])
    assert "has a single voter" in add_role(cluster[1], "node1").stderr
    await_roles(cluster, (1, 1, 1), ["node1"])
    cluster[1].covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
    wait_until(lambda: ROLE in cluster[1].covey("doctor", check=False).stdout, SECONDS, "the doctor's advice")

    assert "No other member has a current copy" in add_role(cluster[1], "node2").stderr
    await_roles(cluster, (1, 0, 2), ["node1", "node2"])
    assert "At least one member must be without" in add_role(cluster[1], "node3", check=False).stderr
    for force in ([], ["--force", "--yes"]):
        refusal = cluster[1].covey("cluster", "remove", "node3", *force, check=False)
        assert refusal.returncode == 1 and f"role remove MEMBER {ROLE}" in refusal.stderr, refusal

    cluster[3].restart()
    await_roles(cluster, (1, 0, 2), ["node1", "node2"], asked=cluster[3])
    cluster[1].covey("cluster", "role", "remove", "node2", ROLE)
    cluster[1].covey("cluster", "remove", "node3")
    await_roles(cluster, (1, 0, 1), ["node1"])


@test(300, cost="long")
def database_client_waits_for_its_replacement():
    needs_covey("the role database-client")
    cluster = Cluster(4)
    await_roles(cluster, (3, 1, 0), [])
    roles = cluster.roles()
    standby = next(member for member in cluster if roles[member.name] == "stand-by")
    client = next(member for member in cluster if roles[member.name] == "voter" and member.name != roles[""])
    standby.stop()
    add_role(client, client.name)
    standby.start()
    await_roles(cluster, (3, 0, 1), [client.name])
    changes = [line for line in cluster.leader().log_tail(10000).splitlines() if "roles.assign" in line]
    assert "role=voter" in changes[-2] and "role=spare" in changes[-1], changes


@test(300, cost="long")
def database_client_follows_a_rescue():
    needs_covey("the role database-client")
    cluster = Cluster(4)
    add_role(cluster[1], "node4")
    await_roles(cluster, (3, 0, 1), ["node4"])
    cluster[1].covey("profile", "create", "late")
    cluster[2].kill()
    cluster[3].kill()
    wait_until(lambda: cluster[4].admin("cluster", "rescue", "-q", check=False, seconds=200).returncode == 0, SECONDS,
               "a rescue that is started on the client")
    cluster[4].covey("profile", "show", "late")
    assert cluster.roles(cluster[4])[""] == "node1" and cluster.roles(cluster[4])["node4"] == "spare"


main()
