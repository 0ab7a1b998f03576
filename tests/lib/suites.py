"""Derives where a test runs from what the test declares: its suite, its share of CI, and its release shard.

As a program, `suites.py ci SHARE` and `suites.py shard NAME` print what tests/run must prepare for that selection: the
worlds, and `vm` if there are tests in virtual machines."""
import dataclasses
import fnmatch
import functools
import pathlib
import sys
import zlib

DIRECTORY = pathlib.Path(__file__).resolve().parents[1] / "suites"
OWN_BUILDS = ("debian13", "asan", "tsan")
WORLDS = tuple(sorted(path.name for path in (DIRECTORY / "worlds").iterdir()))
SUITE_OF_COST = {"quick": "main", "usual": "main", "costly": "main", "slow": "slow", "long": "long"}
COSTS_OF_EVERY_RUN = ("quick", "usual")
KERNEL = "kernel"  # begins the needs of the tests in virtual machines

ALWAYS = "always"
SHARES = (1, 2, 3, 4, 5, 6, 7, 8)
# Each of these parts needs another build or kernel, so only one share has it.
SHARE_OF_PART = {"asan": 1, "debian13": 2, "tsan": 3, "vm": 4}
# The rotating tests are spread over these slots. Shares 1 to 4 get fewer, because they have one of the parts.
SLOTS = (1, 1, 3, 2, 2, 5, 3, 3, 3, 5, 5, 4, 4, 4, 4, 5,
         5, 6, 6, 6, 6, 6, 7, 7, 7, 7, 7, 8, 8, 8, 8, 8)


@dataclasses.dataclass(frozen=True)
class Traits:
    """What a test declares about itself. "Write a scenario" in tests/README.md explains the values."""
    cost: str = "usual"
    needs: str | None = None
    every_ci_run: bool = False

    def __post_init__(self):
        if self.cost not in SUITE_OF_COST:
            raise ValueError(f"cost must be one of {', '.join(SUITE_OF_COST)}, not {self.cost!r}")
        needs = sorted({need for shard in shards().values() for _, need in shard.takes if need})
        if self.needs is not None and self.needs not in needs:
            raise ValueError(f"needs must be one of {', '.join(needs)} (tests/suites/shards), not {self.needs!r}")
        if self.needs and self.cost in COSTS_OF_EVERY_RUN:
            raise ValueError(f"a test that needs {self.needs!r} must declare a higher cost than {self.cost!r}")


@dataclasses.dataclass
class Shard:
    """A section of suites/shards."""
    takes: list = dataclasses.field(default_factory=list)  # pairs of a world and a need, each of which may be None
    commands: list = dataclasses.field(default_factory=list)


@functools.cache
def read_patterns(name):
    """The lines of a file of tests/suites, without comments."""
    lines = (line.split("#")[0].strip() for line in (DIRECTORY / name).read_text(encoding="utf-8").splitlines())
    return [line for line in lines if line]


@functools.cache
def shards():
    found, shard = {}, None
    for line in read_patterns("shards"):
        words = line.split()
        settings = dict(zip(words[::2], words[1::2]))
        if line.startswith("[") and line.endswith("]"):
            shard = found.setdefault(line[1:-1], Shard())
        elif shard and line.startswith("$ "):
            shard.commands.append(line[2:])
        elif shard and len(words) == 2 * len(settings) and settings.keys() <= {"world", "needs"}:
            need = settings.get("needs")
            shard.takes.append((settings.get("world"), None if need == "nothing" else need))
        else:
            sys.exit(f"tests/suites/shards: expected [SHARD], and below it `needs NEED`, `world WORLD` or `$ COMMAND`: "
                     f"{line}")
    return found


def matches(name, patterns):
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


def world_of(name):
    world = name.partition("/")[0]
    return world if world in WORLDS else None


def without_world(name):
    return name.partition("/")[2] if world_of(name) else name


def world_patterns(world, kind):
    """The patterns of suites/worlds/WORLD that follow the word `kind`, such as ci, all or except."""
    return [line.split()[1] for line in read_patterns(f"worlds/{world}") if line.split()[0] == kind]


def is_in_world(world, test):
    if matches(test.name, world_patterns(world, "except")):
        return False
    if matches(test.name, world_patterns(world, "ci") + world_patterns(world, "all")):
        return True
    return matches(test.name, world_patterns(world, "main")) and suite_of(test) == "main"


def needs_kernel(need):
    return bool(need) and need.startswith(KERNEL)


def suite_of(test):
    """main, slow, long or vm; None for the tests of a world that only `--world` runs."""
    if world := world_of(test.name):
        return "slow" if matches(without_world(test.name), world_patterns(world, "ci")) else None
    suite = SUITE_OF_COST[test.traits.cost]
    return "vm" if suite == "long" and needs_kernel(test.traits.needs) else suite


def is_quick(test):
    return test.traits.cost == "quick" and not world_of(test.name)


def rotating_share(test):
    """A test keeps its share when others are added, so a new test cannot postpone an old one."""
    return SLOTS[zlib.crc32(test.name.encode()) % len(SLOTS)]


def ci_share(test):
    """ALWAYS, the one share of CI that runs this test, or None."""
    if world := world_of(test.name):
        return SHARE_OF_PART.get(world, rotating_share(test)) if suite_of(test) else None
    if test.traits.every_ci_run or test.traits.cost in COSTS_OF_EVERY_RUN:
        return ALWAYS
    if needs_kernel(test.traits.needs) and suite_of(test) == "slow":
        return SHARE_OF_PART["vm"]
    return None if test.traits.needs else rotating_share(test)


def shard_that_takes(world, need):
    return next((name for name, shard in shards().items() if (world, need) in shard.takes), None)


def shard_of(test):
    """What every run of CI includes is in no shard."""
    if ci_share(test) == ALWAYS:
        return None
    world = world_of(test.name)
    return shard_that_takes(world, test.traits.needs) or (shard_that_takes(world, None) if world else None)


def ci_preparations(share):
    return [word for word in (*WORLDS, "vm") if SHARE_OF_PART.get(word, share) == share]


def shard_preparations(shard):
    words = [world for world in WORLDS if any(world == taken for taken, _ in shard.takes)]
    return words + (["vm"] if any(needs_kernel(need) for _, need in shard.takes) else [])


def main():
    kind, name = sys.argv[1:]
    if kind == "ci":
        print(*ci_preparations(int(name)))
    elif name in shards():
        print(*shard_preparations(shards()[name]))
    else:
        sys.exit(f"there is no shard {name}; the shards are {', '.join(shards())}")


if __name__ == "__main__":
    main()
