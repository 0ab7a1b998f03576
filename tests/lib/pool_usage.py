"""What uses a storage pool, as GET /1.0/storage-pools/NAME/usage reports it."""
from harness import Member, wait_until

MIB = 1 << 20
SECONDS = 120


def label(user: dict) -> str:
    """Such as "instance web", "snapshot web/monday" or "replica web"."""
    return f"{user['type']} {user['name']}" + (f"/{user['snapshot']}" if user["snapshot"] else "")


def usage_on(asked: Member, pool: str, location: str) -> dict:
    """`location` is "" for a shared pool."""
    found, = (one for one in asked.rest.get(f"/1.0/storage-pools/{pool}/usage")["members"]
              if one["location"] == location)
    return found


def await_sizes(asked: Member, pool: str, location: str, expected: dict[str, tuple[float, float]]) -> dict[str, dict]:
    """Waits until the users with these labels have sizes in these ranges of MiB. Returns all users, in their order."""
    def measured() -> dict[str, dict]:
        listed = usage_on(asked, pool, location)["users"]
        sizes, users = [one["bytes"] for one in listed], {label(one): one for one in listed}
        assert sizes == sorted(sizes, reverse=True), listed
        if not all(name in users and least * MIB <= users[name]["bytes"] <= most * MIB
                   for name, (least, most) in expected.items()):
            raise ValueError(listed)
        return users
    return wait_until(measured, SECONDS, f"the sizes {expected}", every=0.5)
