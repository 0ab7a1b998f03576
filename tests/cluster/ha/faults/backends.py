"""Faults of the backends of load balancers, and of the targets of forwards."""
from faults import Finding, fault

URL = "/1.0/networks/balanced0"


@fault("backend")
def backend_does_not_answer(cluster):
    """A stopped instance is no fault, but an address without an instance is."""
    rest = cluster[1].rest
    rest.post("/1.0/networks", {"name": "balanced0", "config": {
        "bridge.mode": "overlay", "ipv4.address": "10.95.0.1/24", "ipv4.dhcp.ranges": "10.95.0.10-10.95.0.20",
        "ipv6.address": "none"}})

    def create(name):
        rest.post("/1.0/instances", {"name": name, "source": {"type": "none"},
                                     "devices": {"eth0": {"type": "nic", "network": "balanced0"}}})

    def content(**targets):
        return {"backends": [{"name": name, "target_address": target} for name, target in targets.items()],
                "ports": [{"protocol": "tcp", "listen_port": "80", "target_backend": list(targets)}]}
    for name in ("idle", "gone"):
        create(name)
    rest.post(f"{URL}/load-balancers", {"listen_address": "198.51.100.7"} | content(idle="idle", lost="10.95.0.9"))
    rest.post(f"{URL}/forwards", {"listen_address": "198.51.100.8", "config": {"target_address": "gone"}})
    cluster[1].covey("delete", "gone", "--keep-ports")
    yield (Finding("backend", "198.51.100.7 gets no answer from lost (tcp/80)", url=URL),
           Finding("backend", "forward 198.51.100.8", "instance gone", url=URL))
    rest.put(f"{URL}/load-balancers/198.51.100.7", content(idle="idle"))
    create("gone")
    yield
    for path in ("/1.0/instances/idle", "/1.0/instances/gone", URL):
        rest.delete(path)
