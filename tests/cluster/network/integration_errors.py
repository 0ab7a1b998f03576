"""Refusals of BGP, MAAS and DNS zone settings name the right object and reveal no secret."""
from harness import main, needs_covey, refused, test
from host_cluster import HostCluster


@test(60)
def integration_errors():
    needs_covey("LXD 5.0.2 refuses every next hop")
    member = HostCluster(1, formed=False)[1]
    for family, value in ((4, "224.0.0.1"), (4, "127.0.0.1"), (4, "0.0.0.0"), (6, "fe80::1"), (6, "ff02::1")):
        key = f"bgp.ipv{family}.nexthop"
        error = refused(400, "unicast address", member.rest.post, "/1.0/networks",
                        {"name": "br0", "config": {key: value}})
        assert key in str(error), error

    error = refused(400, "maas.api.url", member.rest.patch, "/1.0",
                    {"config": {"maas.api.url": "http://user:hidden@127.0.0.1:9/MAAS"}})
    assert "hidden" not in str(error), error

    result = member.covey("network", "zone", "record", "show", "missing.test", "www", check=False)
    assert 'Network zone "missing.test" not found' in result.stderr, result.stderr


if __name__ == "__main__":
    main()
