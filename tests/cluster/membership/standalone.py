"""Features that wait for a cluster's last upgrade work on a standalone server, and directly after `cluster enable`."""
from harness import Cluster, Member, main, needs_covey, test


def use_gated_features(member: Member, number: int) -> None:
    member.covey("config", "set", f"oidc.client.id=client{number}")
    member.covey("network", "load-balancer", "create", "front", f"198.51.100.{number}", stdin="")


@test(120)
def standalone_upgrade_gates() -> None:
    needs_covey("overlays")
    member = Cluster(1, formed=False)[1]
    member.covey("network", "create", "front", "bridge.mode=overlay", "ipv4.address=10.31.0.1/24", "ipv6.address=none")
    use_gated_features(member, 1)
    for bump in ("1", "0"):  # An upgrade without a schema step can be taken back.
        member.extra_environment["COVEY_TEST_API_LEVEL_BUMP"] = bump
        member.restart()
    use_gated_features(member, 2)
    member.bootstrap()
    use_gated_features(member, 3)
    member.covey("network", "delete", "front")


if __name__ == "__main__":
    main()
