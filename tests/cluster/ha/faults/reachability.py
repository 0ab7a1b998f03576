"""A member that reports to the leader, but whose firewall drops new connections."""
from faults import Finding, fault
from harness import PORT


@fault("member-unreachable")
def closed_port(cluster):
    member = cluster.followers()[-1]
    member.shell("nft", "table inet test { chain input { type filter hook input priority 0; "
                        f"tcp dport {PORT} tcp flags syn drop; }}; }}")
    yield Finding("member-unreachable", member.address, f"TCP port {PORT}", member=member)
    member.shell("nft", "delete", "table", "inet", "test")
