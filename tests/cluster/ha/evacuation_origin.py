"""Snapshots and backups do not change which instances the restore of a member brings back."""
import harness
from harness import Cluster, main, test


@test(240)
def origin_is_not_part_of_saved_copies():
    member, backup = Cluster(2)[1], f"{harness.CURRENT.dir}/backup"

    def locations_after(*lines):
        for line in lines:
            member.covey(*line.split(), stdin="")
        return [one["location"] for one in member.rest.get("/1.0/instances?recursion=1")]
    evacuate, restore = "cluster evacuate node2 --force", "cluster restore node2 --force"
    assert locations_after("init --empty c1 --target node2", "snapshot c1 home", evacuate, "snapshot c1 away",
                           f"export c1 {backup}", "restore c1 home", restore) == ["node2"]
    assert locations_after("move c1 --target node1", "restore c1 away", evacuate, restore) == ["node1"]
    assert locations_after(f"import {backup} c2 --target node1", evacuate, restore) == ["node1", "node1"]


main()
