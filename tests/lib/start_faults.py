"""Makes the starts of containers fail on chosen members, for a reason that covey cannot foresee."""
import os
import pathlib
from collections.abc import Iterable

from harness import Member

HOOK = """#!/bin/sh
cd "$(dirname "$0")" || exit 1
while read -r name directory; do
    case $LXC_CONFIG_FILE in "$directory"/*) member=$name ;; esac
done <members
echo "$member" >>starts
if [ -e once ]; then rm once; exit 1; fi
test ! -e "not-on-$member"
"""


class StartFault:
    """For one container, which needs `raw_lxc` as its key raw.lxc."""

    def __init__(self, directory: str, members: Iterable[Member]):
        self.directory = pathlib.Path(directory)
        self.directory.mkdir()
        (self.directory / "members").write_text("".join(f"{one.name} {os.path.realpath(one.dir)}\n" for one in members))
        (self.directory / "hook").write_text(HOOK)
        (self.directory / "hook").chmod(0o755)
        self.raw_lxc = f"lxc.hook.pre-start={self.directory}/hook"
        self.clear()

    def clear(self) -> None:
        """Lets all starts succeed, and forgets the earlier ones."""
        for path in self.directory.glob("not-on-*"):
            path.unlink()
        (self.directory / "starts").write_text("")

    def fail_once(self) -> None:
        self.clear()
        (self.directory / "once").touch()

    def fail_on(self, members: Iterable[Member]) -> None:
        self.clear()
        for member in members:
            (self.directory / f"not-on-{member.name}").touch()

    def starts(self) -> list[str]:
        """The members that have tried to start the container since the last change of the fault."""
        return (self.directory / "starts").read_text().split()
