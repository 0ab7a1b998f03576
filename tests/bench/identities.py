"""The part `identities` of tests/bench/run: 10,000 identities and 1,000 groups slow no request down.

Two clusters run at the same time and take turns. One has a single group, and the other has all the rows."""
import functools
import statistics
import time

import grants
import loads
import writes

RATIO_MIN = 0.9
CLIENTS = 8
BATCH = 1000  # rows per write
CHANGES = 20
ROLE_VIEWER = 2  # covey.v1.Role


def add_options(parser):
    parser.add_argument("--identities", type=int, default=10000, help="OIDC users of the larger cluster in identities")
    parser.add_argument("--groups", type=int, default=1000, help="its groups, and its provider groups")


def numbers(first, last):
    return f"WITH RECURSIVE n(i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM n WHERE i < {last})"


def fill(member, identities, groups):
    """Each group has a role and a provider group, and each user is in two groups."""
    member.admin("sql", "global", f"""
        {numbers(1, groups)} INSERT INTO auth_groups (name) SELECT 'group' || i FROM n;
        INSERT INTO auth_groups_permissions (auth_group_id, project_id, role)
            SELECT id, 1, {ROLE_VIEWER} FROM auth_groups WHERE name LIKE 'group%';
        INSERT INTO identity_provider_groups (name) SELECT name FROM auth_groups WHERE name LIKE 'group%';
        INSERT INTO auth_groups_identity_provider_groups (identity_provider_group_id, auth_group_id)
            SELECT p.id, g.id FROM identity_provider_groups p JOIN auth_groups g USING (name)""".strip())
    for first in range(1, identities + 1, BATCH):
        users = numbers(first, min(first + BATCH - 1, identities))
        member.admin("sql", "global", f"""
            {users} INSERT INTO identities (issuer, subject, label)
                SELECT 'https://id.example', 'user' || i, 'user' || i || '@example.org' FROM n;
            {users} INSERT OR IGNORE INTO identities_auth_groups (identity_id, auth_group_id)
                SELECT u.id, g.id FROM n JOIN identities u ON subject = 'user' || i
                JOIN auth_groups g ON name IN ('group' || (i % {groups} + 1), 'group' || (7 * i % {groups} + 1))
            """.strip())
    assert len(member.rest.get("/1.0/auth/identities/oidc")) == identities


def request(method, path, body, them, seconds):
    return loads.load(them.cluster, them.operator.base, seconds, CLIENTS, method, path, body)


def change_ms(them):
    """The median time until a changed role is in effect on all members."""
    times = []
    for number in range(CHANGES):
        started = time.monotonic()
        them.operator.set_roles({"default": "operator" if number % 2 else "admin"})
        times.append(1000 * (time.monotonic() - started))
    return statistics.median(times)


def compare(contestants, seconds):
    rows = {}
    for what, method, path, body in loads.LOADS:
        found = writes.turns(contestants, functools.partial(request, method, path, body), seconds, what)
        ratio = statistics.median(many[0] / few[0] for many, few in zip(found["many"], found["few"]))
        rows[f"{what} by an operator, with one group"] = (statistics.median(one[0] for one in found["few"]), "/s", True)
        rows[f"{what} with all identities, as a multiple (target: {RATIO_MIN})"] = (ratio, "x", True)
        cpu = statistics.median(many[2] / few[2] for many, few in zip(found["many"], found["few"]))
        rows[f"{what} with all identities: the members' CPU time, as a multiple"] = (cpu, "x", False)
        if ratio < RATIO_MIN:
            loads.FAILURES.append(f"With all identities, {what} reaches only {ratio:.2f} of its rate.")
    for size, them in contestants.items():
        memory = statistics.mean(map(loads.private_mib, them.cluster))
        rows[f"changing a role, with {size} identities"] = (change_ms(them), "ms", False)
        rows[f"private memory of a member, with {size} identities"] = (memory, "MiB", False)
    return rows


def measure(kind, options):
    """An operator's requests beside 10,000 identities and 1,000 groups, as a multiple of their rate beside one."""
    if kind != "covey":
        return {}
    with writes.running(("few", "many"), None, "identities") as contestants:
        for size, them in contestants.items():
            them.operator = grants.holder(them.cluster[1], f"operator-{size}", {"default": "operator"})
        fill(contestants["many"].cluster[1], options.identities, options.groups)
        return compare(contestants, options.seconds)


PARTS = {"identities": measure}
