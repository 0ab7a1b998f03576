"""A member that has lost its leadership does not send calls to a former leader that was removed."""
from harness import Cluster, main, needs_covey, refused, test, wait_until


@test(180, cost="long")
def removed_leader_is_forgotten():
    needs_covey("it checks covey's error without a majority")
    cluster = Cluster(4)
    former = cluster.leader()
    others = [member for member in cluster if member is not former]
    others[0].rest.delete(f"/1.0/cluster/members/{former.name}")

    def leader():
        roles = {name: one["roles"] for name, one in others[0].members().items()}
        voters = all("database" in roles[member.name] for member in others)
        return voters and next((member for member in others if "database-leader" in roles[member.name]), None)
    successor = wait_until(leader, 60, "three voters")
    for member in others:
        if member is not successor:
            member.pause()  # Silent members make the search for a leader slow.
    for _ in range(2):  # while it still leads, and afterwards
        refused(503, "leader", successor.rest.get, "/1.0/profiles")
    for member in others:
        member.kill()


if __name__ == "__main__":
    main()
