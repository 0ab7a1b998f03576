"""Groups and their members, for scenarios and benchmarks."""
import dataclasses

from harness import Member, certificate_body, client_certificate
from rest import Client

GROUPS = "/1.0/auth/groups"
SERVER = ""  # in place of a project's name


def permission(project: str, role: str) -> dict[str, str]:
    if project == SERVER:
        return {"entity_type": "server", "url": "/1.0", "entitlement": role}
    return {"entity_type": "project", "url": f"/1.0/projects/{project}", "entitlement": role}


def permissions(roles: dict[str, str]) -> list[dict[str, str]]:
    return [permission(project, role) for project, role in roles.items()]


@dataclasses.dataclass
class Holder:
    """A restricted certificate in a group of the same name."""
    admin: Client
    name: str
    base: str
    fingerprint: str

    def client(self, member: Member, **options: object) -> Client:
        return member.tls(cert=self.base, **options)

    def set_roles(self, roles: dict[str, str]) -> None:
        self.admin.put(f"{GROUPS}/{self.name}", {"permissions": permissions(roles)})

    def set_state(self, action: str) -> None:
        self.admin.put(f"/1.0/auth/identities/tls/{self.fingerprint}/state", {"action": action})


def holder(member: Member, name: str, roles: dict[str, str] | None, projects: tuple[str, ...] = ()) -> Holder:
    """`roles` maps projects to roles; with None the certificate joins no group. `projects` are its own."""
    admin, base = member.rest, client_certificate(name)
    reply = admin.request("POST", "/1.0/certificates", {"type": "client", "name": name, "restricted": True,
                                                        "projects": projects, "certificate": certificate_body(base)})
    fingerprint = reply.headers["Location"].rpartition("/")[2]
    if roles is not None:
        admin.post(GROUPS, {"name": name, "permissions": permissions(roles)})
        admin.put(f"/1.0/auth/identities/tls/{fingerprint}", {"groups": [name]})
    return Holder(admin, name, base, fingerprint)
