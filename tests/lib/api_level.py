"""Lets a member announce the API level of an earlier version."""
import pathlib
import re

from harness import ROOT


def announcing(level: int) -> dict[str, str]:
    """The environment for a member's next start."""
    header = pathlib.Path(ROOT, "server/core/base/features.h").read_text(encoding="utf-8")
    return {"COVEY_TEST_API_LEVEL_BUMP": str(level - int(re.search(r"COVEY_API_LEVEL = (\d+)", header)[1]))}
