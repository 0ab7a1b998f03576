"""A stopped instance is usable on a member that still remembers an earlier copy with its name."""
import leftovers
from harness import Member, main, test, wait_until
from replicated import HEALING, SECONDS, create, locations, settle, start_cluster


def promote(member: Member, name: str, target: Member) -> None:
    member.covey("replica", "update", name)
    member.covey("replica", "promote", name, "--target", target.name, "--force", seconds=2 * SECONDS)
    settle(member)


@test(300, cost="slow")
def stopped_instance_returns_to_a_former_member() -> None:
    home, spare, away = start_cluster(HEALING)
    # Each request is the first for its instance, because any of them may update the member's record.
    requests = {"updated": ("replica", "update", "updated"),
                "pushed": ("file", "push", "-", "pushed/order"),
                "saved": ("snapshot", "create", "saved", "one"),
                "renamed": ("rename", "renamed", "other")}
    for name in (*requests, "failed", "gone"):
        create(home, name, "-c", "replica.schedule=@never")
        if name == "failed":  # the record of a start outlasts the daemon
            home.covey("start", name)
            home.covey("stop", "--force", name)
        promote(home, name, away)

    for name, request in requests.items():
        promote(home, name, home)
        home.covey(*request, stdin="paid")
    assert home.covey("file", "pull", "pushed/order", "-").stdout == "paid"

    home.covey("delete", "gone")
    home.covey("rename", "other", "gone")
    home.covey("snapshot", "create", "gone", "one")

    home.covey("replica", "update", "failed")
    home.covey("cluster", "set", spare.name, "scheduler.instance=manual")
    leftovers.power_off(away)
    wait_until(lambda: locations(home)["failed"] != away.name, SECONDS, "the failover")
    assert locations(home, "Stopped")["failed"] == home.name
    home.covey("copy", "failed", "copy", "--target", home.name)


main()
