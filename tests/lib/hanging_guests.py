"""Busybox containers whose shutdown never ends, and the requests that wait for them."""
import time

from harness import Member, wait_until

SECONDS = 90
HOST_WAIT_SECONDS = 3  # INSTANCE_PATIENT_MS
HANG = 'sed -i "s#^::shutdown.*#::shutdown:/bin/sleep 100000#" /etc/inittab; kill -HUP 1'


def make_hang(member: Member, name: str, project: str = "default") -> None:
    member.covey("exec", name, "--project", project, "--", "sh", "-c", HANG)


def await_hang(member: Member, name: str, project: str = "default") -> None:
    wait_until(lambda: "sleep 100000" in member.covey("exec", name, "--project", project, "--", "ps").stdout, SECONDS,
               f"the shutdown of {name}")


def hang_in(member: Member, name: str, action: str, timeout: int = -1, project: str = "default") -> str:
    """Requests a stop or a restart that will not end, and returns its operation once the guest is shutting down."""
    make_hang(member, name, project)
    operation = member.rest.put(f"/1.0/instances/{name}/state?project={project}",
                                {"action": action, "timeout": timeout}, wait=False)["id"]
    await_hang(member, name, project)
    return str(operation)


def outlast_host_wait() -> None:
    """A stop without a time limit first waits in a call to its host, and then on the leader. Nothing shows when."""
    time.sleep(2 * HOST_WAIT_SECONDS)


def status_of(member: Member, operation: str) -> str:
    return str(member.rest.get(f"/1.0/operations/{operation}")["status"])


def await_end(member: Member, operation: str, seconds: float = SECONDS) -> dict:
    wait_until(lambda: status_of(member, operation) not in ("Pending", "Running", "Cancelling"), seconds,
               f"the end of operation {operation}")
    return dict(member.rest.get(f"/1.0/operations/{operation}"))
