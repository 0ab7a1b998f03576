"""A stored change that an instance's host cannot apply."""
import socket

from faults import Finding, fault
from namespaces import inside

PORT = 8078


@fault("change")
def profile_with_a_taken_port(cluster):
    member = cluster[2]
    member.covey("profile", "create", "published")
    member.covey("launch", "busybox", "web", "--target", member.name, "-p", "default", "-p", "published")
    with inside(member):
        taken = socket.create_server(("127.0.0.1", PORT))
    with taken:
        result = member.covey("profile", "device", "add", "published", "http", "proxy", f"listen=tcp:127.0.0.1:{PORT}",
                              "connect=tcp:127.0.0.1:80", check=False)
        assert result.returncode != 0 and "still saved" in result.stderr, result
        yield Finding("change", "web", "devices", str(PORT), member=member, url="/1.0/instances/web")
    yield
    member.covey("delete", "--force", "web")
    member.covey("profile", "delete", "published")
