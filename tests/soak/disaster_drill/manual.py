"""The commands that the drill takes from the manual. Importing this fails if a section no longer has its command."""
import pathlib
import re

from harness import ROOT


class Instruction:
    """`options` are flags that the section mentions apart from the command."""

    def __init__(self, page, heading, command, *options):
        text = pathlib.Path(ROOT, "docs", "guide", page).read_text()
        section = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^##|\Z)", text, re.MULTILINE | re.DOTALL)
        for part in (command, *options):
            assert section and part in " ".join(section[1].split()), f'{page} lacks "{part}" under "{heading}"'
        self.words = " ".join([command, *options]).split()[1:]

    def fill(self, names):
        """The command's arguments, with real names for those of the example."""
        return [names.get(word, word) for word in self.words]


AVAILABILITY = "high-availability.md"
PROMOTE = Instruction(AVAILABILITY, "Promote a replica", "covey replica promote web")
GIVE_UP = Instruction("leaving.md", "When a host is lost", "covey cluster give-up MEMBER NAME")
RESTORE = Instruction("restoring.md", "Restore an instance", "covey backup restore offsite web")
RESTORE_AND_START = Instruction("restoring.md", "Restore an instance", "covey backup restore offsite web", "--start")
RESTORE_VOLUME = Instruction("restoring.md", "Restore an instance", "covey backup restore offsite local/data")
ADD_MEMBER = Instruction("forming.md", "Form a cluster by hand", "covey cluster add node2")
JOIN = Instruction("forming.md", "Form a cluster by hand", "covey admin init --preseed")
LOST_DISK = ("storage.md", "Replace a lost disk")
RECREATE_POOL = Instruction(
    *LOST_DISK, "covey storage create fast btrfs source=/dev/disk/by-id/NEW-DISK --target node2 --recreate")
RESTORE_MEMBER = Instruction(*LOST_DISK, "covey cluster restore node2")
REFILL_VOLUME = Instruction(*LOST_DISK, "covey backup restore offsite fast/data --in-place")
REFILL_ROOT = Instruction(*LOST_DISK, "covey backup restore offsite web --in-place --keep-volumes")
DETACH = Instruction(*LOST_DISK, "covey storage volume detach fast data web")
DELETE_VOLUME = Instruction(*LOST_DISK, "covey storage volume delete fast data")
DELETE = Instruction(*LOST_DISK, "covey delete web")
