"""Makes a member's daemon exit at a crash point (`grep -rn crash_point server`)."""
import contextlib
import http.client
import os
from collections.abc import Callable, Iterator
from typing import Any

from harness import Member, wait_until
from rest import RestError

EXIT_SECONDS = 60


def crash_environment(member: Member) -> dict[str, str]:
    return {"COVEY_TEST_CRASH_AT": f"@{member.dir}.crash"}


def allow_crashes(member: Member) -> Member:
    """Lets crash_at() work from the member's next start on."""
    member.extra_environment |= crash_environment(member)
    return member


def crash_at(member: Member, point: str) -> None:
    """Makes the daemon exit when it next reaches the point."""
    with open(member.environment()["COVEY_TEST_CRASH_AT"].removeprefix("@"), "w", encoding="ascii") as file:
        file.write(point)
    member.expected_down = True


def wait_for_crash(member: Member) -> None:
    wait_until(lambda: not member.alive(), EXIT_SECONDS, f"the crash of {member.name}")


def crash_during(member: Member, point: str, action: Callable[..., object], *arguments: Any, **options: Any) -> None:
    """Calls the action, during or after which the daemon must exit at the point. The member stays down."""
    crash_at(member, point)
    with contextlib.suppress(RestError, OSError, http.client.HTTPException):  # the daemon may exit before it responds
        action(*arguments, **options)
    wait_for_crash(member)


@contextlib.contextmanager
def waiting_at(member: Member, point: str, action: Callable[[], Any]) -> Iterator[Any]:
    """Calls the action, and yields its result when a thread of the daemon has reached the point. That thread waits
    there until the block ends, for two minutes at most."""
    path = member.environment()["COVEY_TEST_CRASH_AT"].removeprefix("@")
    with open(path, "w", encoding="ascii") as file:
        file.write(f"wait {point}")
    try:
        result = action()
        wait_until(lambda: os.path.exists(f"{path}.reached"), 2 * EXIT_SECONDS, f"{member.name} to reach {point}")
        yield result
    finally:
        for name in (path, f"{path}.reached"):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(name)


def continue_to(member: Member, point: str) -> None:
    """Inside waiting_at(): releases the waiting thread, and returns when a thread waits at this later point."""
    path = member.environment()["COVEY_TEST_CRASH_AT"].removeprefix("@")
    with open(path, "w", encoding="ascii") as file:
        file.write(f"wait {point}")
    os.unlink(f"{path}.reached")
    wait_until(lambda: os.path.exists(f"{path}.reached"), 2 * EXIT_SECONDS, f"{member.name} to reach {point}")
