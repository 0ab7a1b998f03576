"""The part `tokens` of tests/bench/run: requests with a bearer token reach 90 % of their rate with a certificate.

Both callers use one cluster, in turns. They are compared as the server's administrators and as operators of a project,
because only the latter pass the fair admission."""
import functools
import statistics
import types

import loads
import writes
from oidc_provider import Provider

RATIO_MIN = 0.9
CLIENTS = 8
PROVIDER_GROUPS = [f"team-{number}" for number in range(20)]  # they give no role, but travel with every request
ROLES = {"administrator": {"entity_type": "server", "url": "/1.0", "entitlement": "admin"},
         "operator": {"entity_type": "project", "url": "/1.0/projects/default", "entitlement": "operator"}}


def callers(them, provider, role):
    admin = them.cluster[1].rest
    admin.post("/1.0/auth/groups", {"name": role, "permissions": [ROLES[role]]})
    admin.post("/1.0/auth/identity-provider-groups", {"name": role, "groups": [role]})
    fields = {"restricted": True, "projects": ["default"]} if role == "operator" else {}
    caller = functools.partial(types.SimpleNamespace, cluster=them.cluster, processes=them.processes)
    return {"certificate": caller(base=loads.trusted_client(them.cluster, role, **fields), token=None),
            "token": caller(base=None, token=provider.token(role, [role, *PROVIDER_GROUPS]))}


def request(load, caller, seconds):
    return loads.load(caller.cluster, caller.base, seconds, CLIENTS, *load, token=caller.token)


def compare(contestants, name, load, seconds):
    found = writes.turns(contestants, load, seconds, name)
    ratio = statistics.median(token[0] / other[0] for token, other in zip(found["token"], found["certificate"]))
    if ratio < RATIO_MIN:
        loads.FAILURES.append(f"{name}: a token reaches only {ratio:.2f} of the rate with a certificate.")
    rows = {f"{name}: token as a multiple of certificate (target: {RATIO_MIN})": (ratio, "x", True)}
    for credential, measured in found.items():
        rows |= writes.rows_of(f"{name}, {credential}", measured)
    return rows


def measure(kind, options):
    """REST reads and writes with an OIDC token, as a multiple of their rate with a client certificate."""
    if kind != "covey":
        return {}
    rows = {}
    with writes.running((kind,), None, "tokens") as running:
        them = running[kind]
        provider = Provider(them.cluster)
        provider.configure(them.cluster[1])
        for role in ROLES:
            contestants = callers(them, provider, role)
            for what, *load in loads.LOADS:
                rows |= compare(contestants, f"{what}, {role}", functools.partial(request, load), options.seconds)
        provider.close()
    return rows


PARTS = {"tokens": measure}
