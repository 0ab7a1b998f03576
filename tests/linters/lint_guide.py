"""Checks that the guide's index names all pages, and that scenarios execute four fifths of its command blocks."""
import fnmatch
import re
import sys

from guide_blocks import GUIDE, MARK, OWNERS, PART, SCENARIOS, blocks, pages

SHARE_MIN = 0.8
TESTS = GUIDE.parents[1] / "tests"
CHECKED = re.compile(r"^@test\(.*\)\n@follows_guide\ndef (\w+)", re.MULTILINE)


def page_errors(page):
    if page != "README.md" and f"]({page}" not in (GUIDE / "README.md").read_text(encoding="utf-8"):
        yield f"README.md: does not link to {page}"
    prose = PART.sub("", (GUIDE / page).read_text(encoding="utf-8"))
    if re.search(r"\n\n {4}(?! *[-*\d])\S|^ +```", prose, re.MULTILINE):
        yield f"{page}: put commands between unindented lines of ```, where the tests find them"
    for block in blocks(page):
        if block.mark and not MARK.fullmatch(block.mark):
            yield f"{block.place}: unknown comment <!-- {block.mark} -->"
        elif block.has_commands and not block.scenario and not block.mark.startswith("not run"):
            yield f"{block.place}: add the page to SCENARIOS in tests/lib/guide_blocks.py, or <!-- not run: WHY -->"


def scenario_errors():
    """A scenario counts only if it checks that it has taken its blocks, and may not be skipped."""
    checked = {f"{directory}/{name}" for directory in ("cluster", "compat")
               for path in (TESTS / directory).rglob("*.py") for name in CHECKED.findall(path.read_text("utf-8"))}
    skips = [line.split("#")[0].strip() for line in (TESTS / "suites/allowed-skips").read_text("utf-8").splitlines()]
    for name in SCENARIOS:
        if name not in checked or any(fnmatch.fnmatchcase(name, pattern) for pattern in skips):
            yield f"{name}: must be a scenario with @follows_guide that suites/allowed-skips does not list"
    for part in OWNERS:
        page, _, heading = part.partition("#")
        if page not in pages() or heading and heading not in {block.heading for block in blocks(page)}:
            yield f"{part}: SCENARIOS names this, but the guide has no such blocks"


def main():
    errors = [error for page in pages() for error in page_errors(page)] + list(scenario_errors())
    commands = [block for page in pages() for block in blocks(page) if block.has_commands]
    executed = sum(1 for block in commands if block.scenario)
    share = executed / len(commands)
    print(f"Scenarios execute {executed} of the guide's {len(commands)} command blocks ({share:.0%}).")
    if share < SHARE_MIN:
        errors.append(f"that is less than {SHARE_MIN:.0%}; these are not run: "
                      + " ".join(block.place for block in commands if not block.scenario))
    for error in errors:
        print(error)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
