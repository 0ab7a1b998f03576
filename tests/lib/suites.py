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
COSTS_WITHOUT_NEEDS = ("quick", "usual")
KERNEL = "kernel"  # begins the needs of the tests in virtual machines

SHARES = tuple(range(1, 13))
# Each of these parts needs another build or kernel, so only one share has it.
SHARE_OF_PART = {"asan": 1, "debian13": 2, "tsan": 3, "vm": 4}
# A checksum of a test's name selects one of these groups of shares. The part asan leaves no time for either kind.
TURNS_OF_USUAL_TESTS = (SHARES[1::2], SHARES[2::2])
TURNS_OF_COSTLIER_TESTS = tuple((share,) for share in SHARES if share not in SHARE_OF_PART.values())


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
        if self.needs and self.cost in COSTS_WITHOUT_NEEDS:
            raise ValueError(f"a test that needs {self.needs!r} must declare a higher cost than {self.cost!r}")


@dataclasses.dataclass
class Shard:
    """A section of suites/shards."""
    takes: list = dataclasses.field(default_factory=list)  # pairs of a world and a need, each of which may be None
    commands: list = dataclasses.field(default_factory=list)
    suite: str | None = None  # whose tests without a need it takes before any other shard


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
        elif shard and line == "suite main":
            shard.suite = "main"
        elif shard and len(words) == 2 * len(settings) and settings.keys() <= {"world", "needs"}:
            need = settings.get("needs")
            shard.takes.append((settings.get("world"), None if need == "nothing" else need))
        else:
            sys.exit(f"tests/suites/shards: expected [SHARD], and below it `needs NEED`, `world WORLD`, `suite main` "
                     f"or `$ COMMAND`: {line}")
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


def turn_of(test, turns):
    """A test keeps its turn when others are added, so a new test cannot postpone an old one."""
    return turns[zlib.crc32(test.name.encode()) % len(turns)]


def ci_shares(test):
    """The shares of CI that run this test."""
    if world := world_of(test.name):
        if not suite_of(test):
            return ()
        return (SHARE_OF_PART[world],) if world in SHARE_OF_PART else turn_of(test, TURNS_OF_COSTLIER_TESTS)
    if test.traits.every_ci_run or is_quick(test):
        return SHARES
    if test.traits.cost == "usual":
        return turn_of(test, TURNS_OF_USUAL_TESTS)
    if needs_kernel(test.traits.needs) and suite_of(test) == "slow":
        return (SHARE_OF_PART["vm"],)
    return () if test.traits.needs else turn_of(test, TURNS_OF_COSTLIER_TESTS)


def shard_that_takes(world, need):
    return next((name for name, shard in shards().items() if (world, need) in shard.takes), None)


def shard_of(test):
    """What every run of CI includes is in no shard."""
    if ci_shares(test) == SHARES:
        return None
    for name, shard in shards().items():
        if not test.traits.needs and shard.suite and shard.suite == suite_of(test):
            return name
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
