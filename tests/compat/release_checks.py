"""`tests/run --release` in a copy of the runner, whose tests only record that they have run."""
import os
import pathlib
import re
import shutil
import subprocess

import harness
from harness import ROOT, main, test

WORLDS = ("single", "timers", "names", "debian13", "asan", "tsan")
COPIED = (".gitignore", "tests/run", "tests/release.py", "tests/runner.py", "tests/lib/prepare.sh",
          "tests/lib/scheduler.py", "tests/lib/leftovers.py", "tests/lib/fuse_connections.py")
# The test "broken" fails while the file build/broken exists.
RECORD = """#!/bin/sh
cd "$(git rev-parse --show-toplevel)"
echo "${COVEY_WORLD:+$COVEY_WORLD/}${0#*tests/} $1" >>build/ran
[ "$1" != broken ] || [ ! -e build/broken ]
"""
SCENARIOS = """import os, sys
{functions}
def main():
    if sys.argv[1] != "--list":
        os.execv("../tests/scenario", ["scenario", sys.argv[1]])
    print("\\n".join(name + " 60" for name in {names}))
main()
"""


def scenarios(*names):
    return SCENARIOS.format(functions="".join(f"def {name}(): pass\n" for name in names), names=names)


def programs_in(directory):
    return [f"{directory}/{path.name}" for path in pathlib.Path(ROOT, "tests", directory).iterdir()
            if path.is_file() and os.access(path, os.X_OK) and not path.suffix]


def create_tree(tree):
    files = {"cluster/tiny.py": scenarios("usual", "slow", "long", "broken", "of_world"), "vm/tiny.py": scenarios("vm"),
             "suites/slow": "cluster/slow", "suites/by-name": "cluster/long", "suites/background": "",
             "lib/on-debian13": '#!/bin/sh\nexec "$@"\n'}
    files |= {f"suites/worlds/{world}": "ci cluster/usual\nall cluster/of_world\n" for world in WORLDS}
    files |= dict.fromkeys(("scenario", "lint", "upgrade/run", *programs_in("portability")), RECORD)
    for name, text in files.items():
        (tree / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / "tests" / name).write_text(text, encoding="utf-8")
        (tree / "tests" / name).chmod(0o755)
    for name in COPIED:
        shutil.copy(os.path.join(ROOT, name), tree / name)
    for build in ("release", "debian13", "asan", "tsan"):
        (tree / "build" / build).mkdir(parents=True)
    subprocess.run("git init -q && git add . && git -c user.name=test -c user.email=test@example.org commit -qm tree",
                   shell=True, cwd=tree, check=True)


def release(tree):
    """Returns the exit status, the rows of the table, and the tests that have run."""
    ran = tree / "build" / "ran"
    ran.write_text("", encoding="utf-8")
    environment = {"PATH": os.environ["PATH"], "COVEY_SKIP_BUILD": "1", "COVEY_SKIP_DEPS": "1", "COVEY_TEST_JOBS": "1",
                   "COVEY_TEST_IMAGE": "/dev/null", "TMPDIR": harness.CURRENT.dir}
    done = subprocess.run(["tests/run", "--release"], cwd=tree, env=environment, stdout=subprocess.PIPE, text=True,
                          check=False)
    print(done.stdout)
    _, table = re.split(r"\nSTEP +RESULT +MINUTES\n", done.stdout)
    rows = dict(re.findall(r"^(tests/.*?) +(passed|FAILED) +\d+\.\d$", table, re.MULTILINE))
    return done.returncode, rows, sorted(ran.read_text(encoding="utf-8").splitlines())


@test(300)
def release_checks_resume():
    tree = pathlib.Path(harness.CURRENT.dir, "tree")
    create_tree(tree)
    (tree / "build" / "broken").touch()
    status, rows, ran = release(tree)
    assert status == 1 and [step for step, result in rows.items() if result != "passed"] == ["tests/run"], rows
    linters = ("format", "tidy", "python", "ui", "errors", "style", "layers", "docs")
    assert ran == sorted([
        *(f"lint {part}" for part in linters),
        *(f"scenario {name}" for name in ("usual", "slow", "long", "broken", "of_world", "vm")),
        *(f"{world}/scenario {name}" for world in WORLDS for name in ("usual", "of_world")),
        "upgrade/run a77fa768", "upgrade/run 1b0d9a53", *(f"{name} " for name in programs_in("portability"))]), ran

    (tree / "build" / "broken").unlink()
    assert release(tree) == (0, dict.fromkeys(rows, "passed"), ["scenario broken"])
    (tree / "new.c").touch()
    assert release(tree) == (0, dict.fromkeys(rows, "passed"), ran), "a changed tree repeats everything"


main()
