"""Decides from a test's name where it runs: in which suite, world, share of CI and shard of the release check.

The rules are the files in tests/suites. As a program, `suites.py ci SHARE` and `suites.py shard NAME` print what
tests/run must prepare for that selection: the worlds, and `vm` if there are tests in virtual machines."""
import dataclasses
import fnmatch
import functools
import pathlib
import sys
import zlib

DIRECTORY = pathlib.Path(__file__).resolve().parents[1] / "suites"
OWN_BUILDS = ("debian13", "asan", "tsan")
WORLDS = tuple(sorted(path.name for path in (DIRECTORY / "worlds").iterdir()))
SHARES = (1, 2, 3, 4, 5, 6, 7, 8)
# The rotating tests are spread over these slots. Shares 1 to 4 get fewer, because they have another build or kernel.
SLOTS = (1, 1, 3, 2, 2, 5, 3, 3, 3, 5, 5, 4, 4, 4, 4, 5,
         5, 6, 6, 6, 6, 6, 7, 7, 7, 7, 7, 8, 8, 8, 8, 8)
ALWAYS = "always"
ROTATING_SHARD = "ordinary"  # CI rotates through the tests of this shard


@dataclasses.dataclass
class Section:
    """The lines below `[NAME]`: commands after `$ `, and shell patterns. `SUITE PATTERN` matches only in that suite."""
    patterns: list = dataclasses.field(default_factory=list)
    commands: list = dataclasses.field(default_factory=list)

    def __contains__(self, name):
        return any(line_matches(name, line) for line in self.patterns)


@functools.cache
def read_patterns(name):
    """The lines of a file of tests/suites, without comments."""
    lines = (line.split("#")[0].strip() for line in (DIRECTORY / name).read_text(encoding="utf-8").splitlines())
    return [line for line in lines if line]


@functools.cache
def read_sections(name):
    sections, section = {}, None
    for line in read_patterns(name):
        if line.startswith("[") and line.endswith("]"):
            section = sections.setdefault(line[1:-1], Section())
        elif section is None:
            sys.exit(f"tests/suites/{name}: {line} must follow a line [NAME]")
        elif line.startswith("$ "):
            section.commands.append(line[2:])
        else:
            section.patterns.append(line)
    return sections


def shards():
    return read_sections("shards")


def matches(name, patterns):
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


def line_matches(name, line):
    *suite, pattern = line.split()
    return fnmatch.fnmatchcase(name, pattern) and suite in ([], [suite_of(name)])


def without_world(name):
    world, _, rest = name.partition("/")
    return rest if world in WORLDS else name


def world_patterns(world, kind):
    """The patterns of suites/worlds/WORLD that follow the word `kind`, such as ci, all or except."""
    return [line.split()[1] for line in read_patterns(f"worlds/{world}") if line.split()[0] == kind]


def is_in_world(world, name):
    if matches(name, world_patterns(world, "except")):
        return False
    if matches(name, world_patterns(world, "ci") + world_patterns(world, "all")):
        return True
    return matches(name, world_patterns(world, "main")) and suite_of(name) == "main"


@functools.cache
def suite_of(name):
    """main, slow, long or vm; None for the tests of a world that only `--world` runs."""
    world, _, rest = name.partition("/")
    if world in WORLDS:
        return "slow" if matches(rest, world_patterns(world, "ci")) else None
    if matches(name, read_patterns("by-name")):
        return "long"
    if name.startswith("vm/") and not name.startswith("vm/ci_"):
        return "vm"
    return "slow" if name.startswith("vm/") or matches(name, read_patterns("slow")) else "main"


def is_quick(name):
    return name.startswith("unit/") or name in read_patterns("quick")


def _first_section(name, sections):
    return next((title for title, section in sections.items() if name in section), None)


def ci_share(name):
    """ALWAYS, the one share of CI that runs this test, or None."""
    title = ALWAYS if is_quick(name) else _first_section(name, read_sections("ci"))
    if title == ALWAYS:
        return ALWAYS
    if title and title.startswith("share "):
        return int(title.removeprefix("share "))
    if title == "rotating" or _first_section(name, shards()) == ROTATING_SHARD and suite_of(name) != "main":
        # A test keeps its share when others are added, so a new test cannot postpone an old one.
        return SLOTS[zlib.crc32(name.encode()) % len(SLOTS)]
    return ALWAYS if suite_of(name) == "main" else None


def shard_of(name):
    """The first shard that names the test. What every run of CI includes is in no shard."""
    return None if ci_share(name) == ALWAYS else _first_section(name, shards())


def preparations(sections):
    """The worlds, and `vm`, with which the patterns of these sections begin."""
    words = {word for section in sections for line in section.patterns for word in line.split()[-1].split("/")[:-1]}
    return [word for word in (*WORLDS, "vm") if word in words]


def main():
    kind, name = sys.argv[1:]
    if kind == "shard":
        if name not in shards():
            sys.exit(f"there is no shard {name}; the shards are {', '.join(shards())}")
        print(*preparations([shards()[name]]))
    else:
        sections = read_sections("ci")
        print(*preparations(sections.get(title, Section()) for title in (ALWAYS, "rotating", f"share {name}")))


if __name__ == "__main__":
    main()
