"""An OpenID Connect provider that is down."""
import subprocess
import types

from faults import Finding, fault
from harness import refused
from namespaces import NETWORK, inside
from oidc_provider import BearerClient, Provider

PROVIDER_HOST = f"{NETWORK}.251"


@fault("oidc")
def provider_down(cluster):
    member, address = cluster[2], f"{PROVIDER_HOST}/24"
    subprocess.run(["ip", "-n", cluster.switch, "addr", "add", address, "dev", "bridge0"], check=True)
    with inside(types.SimpleNamespace(namespace=cluster.switch)):
        provider = Provider(cluster, PROVIDER_HOST)
    provider.configure(cluster[1])
    provider.stop()
    with inside(member):
        refused(503, "are unavailable", BearerClient(member, provider.token("alice", key="ec2")).get, "/1.0")
    yield Finding("oidc", provider.issuer, member=member)
    provider.start()
    yield
    member.covey("config", "set", *(f"{key}=" for key in provider.config()))
    provider.close()
    subprocess.run(["ip", "-n", cluster.switch, "addr", "del", address, "dev", "bridge0"], check=True)
