"""tests/run, .ci/run and the release check in a small tree, whose tests and builds only record that they have run."""
import json
import pathlib
import re
import shutil
import subprocess

import harness
from harness import ROOT, main, test

WORLDS = ("single", "timers", "names", "debian13", "asan", "tsan")
MODULES = ("discovery", "fuse_connections", "host_addresses", "leftovers", "scheduler", "suites")
COPIED = (".ci/run", ".gitignore", "tests/run", "tests/release.py", "tests/runner.py", "tests/linters/lint_suites.py",
          *(f"tests/lib/{name}.py" for name in MODULES))
LONG = [f"long_{number}" for number in range(12)]
# A program exits with the status in build/exit-ARGUMENT, if that file exists.
RECORD = """#!/bin/sh
cd "$(git rev-parse --show-toplevel)"
echo "${COVEY_WORLD:+$COVEY_WORLD/}${0##*/} $1" >>build/ran
[ -e "build/exit-$1" ] || exit 0
echo "skipped: restic 0.18 is missing; see deploy/deps"
exit "$(cat "build/exit-$1")"
"""
PREPARE = """warning_options=(-DCOVEY_WERROR=ON)
install_packages() { deploy/deps "$1"; }
build_stage() { echo "build $1" "${warning_options[@]}" >>build/ran; }
use_options_of_quickstart() { warning_options=(); }
build_targets() { build_stage "$1"; }
build_on_debian13() { build_stage debian13; }
for name in configure install_ui_tools need_root quiet use_ccache; do eval "$name() { :; }"; done
"""
SCENARIOS = """import json, os, sys
{functions}
def main():
    if sys.argv[1] != "--list":
        os.execv("../tests/scenario", ["scenario", sys.argv[1]])
    for name, traits in {traits}.items():
        print(json.dumps(dict(name=name, seconds=60, alone=False, traits=traits)))
main()
"""
TRAITS = {"quick": {"cost": "quick"}, "usual": {}, "moved": {"cost": "costly"}, "slow": {"cost": "slow"},
          "heavy": {"cost": "long", "needs": "weight"}, **{name: {"cost": "long"} for name in LONG},
          "long_0": {"cost": "long", "every_ci_run": True}}
SUITES = {
    "allowed-skips": "", "passed": "heavy - -\nmain - -\nordinary - -\nothers - -\n",
    "shards": "[heavy]\nneeds weight\n$ tests/soak/run 5\n[main]\nsuite main\n[ordinary]\nneeds nothing\n"
              "[others]\nneeds kernel\n" + "".join(f"world {world}\n" for world in WORLDS),
    **{f"worlds/{world}": "ci cluster/quick\nall cluster/heavy\n" for world in WORLDS}}


def scenarios(traits):
    functions = (f"def {name}(cost={own.get('cost')!r}): pass\n" for name, own in traits.items())
    return SCENARIOS.format(functions="".join(functions), traits=traits)


class Tree:
    def __init__(self):
        self.path = pathlib.Path(harness.CURRENT.dir, "tree")
        self.write("tests/cluster/tiny.py", scenarios(TRAITS))
        self.write("tests/vm/tiny.py", scenarios({"in_vm": {"cost": "long", "needs": "kernel"}}))
        self.write("tests/lib/on-debian13", '#!/bin/sh\nexec "$@"\n')
        self.write("tests/lib/prepare.sh", PREPARE)
        self.write("tests/lib/user_host.py", "")
        for name in "tests/scenario", "tests/lint", "tests/soak/run", "deploy/deps":
            self.write(name, RECORD)
        for name, text in SUITES.items():
            self.write(f"tests/suites/{name}", text)
        for name in COPIED:
            self.write(name, pathlib.Path(ROOT, name).read_text(encoding="utf-8"))
        for build in "release", "debian13", "asan", "tsan":
            self.write(f"build/{build}/CTestTestfile.cmake", "add_test(one /bin/true)" if build == "release" else "")
        # Nothing else is on the PATH, so that a test decides whether the machine has micromamba.
        (self.path / "build/bin").mkdir()
        for name in "awk bash cat ctest dirname git grep mkdir mktemp nice rm sed sh tail tee timeout tr".split():
            (self.path / "build/bin" / name).symlink_to(shutil.which(name))
        self.git("init", "-q")
        self.commit()

    def write(self, name, text):
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(text, encoding="utf-8")
        (self.path / name).chmod(0o755)

    def git(self, *arguments):
        return subprocess.check_output(["git", "-c", "user.name=test", "-c", "user.email=test@example.org", *arguments],
                                       cwd=self.path, text=True).strip()

    def commit(self, changed=None):
        if changed:
            self.write(changed, "")
        self.git("add", ".")
        self.git("commit", "-qm", "change")
        return self.git("rev-parse", "--short=12", "HEAD")

    def run(self, command, status=0, **variables):
        """Returns the output. `ran` then has the programs that have run, with their first arguments."""
        self.write("build/ran", "")
        environment = {"PATH": str(self.path / "build/bin"), "COVEY_TEST_JOBS": "1", "COVEY_TEST_IMAGE": "/dev/null",
                       "TMPDIR": harness.CURRENT.dir, "COVEY_CACHE_DIR": str(self.path / "build/cache"), **variables}
        done = subprocess.run(command.split(), cwd=self.path, env=environment, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, check=False)
        assert done.returncode == status, f"{command}: exit status {done.returncode}\n{done.stdout}"
        self.ran = (self.path / "build/ran").read_text(encoding="utf-8").splitlines()
        return done.stdout

    def scenarios_ran(self):
        return sorted(line.replace("scenario ", "") for line in self.ran if "scenario " in line)

    def passes(self):
        return dict(re.findall(r"^(\w+) +(\S+) ", (self.path / "tests/suites/passed").read_text("utf-8"), re.MULTILINE))

    def remarks(self, shard):
        return re.search(rf"^{shard} +\S+ \d+ ?(.*)", (self.path / "tests/suites/passed").read_text("utf-8"), re.M)[1]

    def share(self, **variables):
        return int(re.match(r"share (\d+) of 12", self.run(".ci/run --list", **variables))[1])


@test(300)
def runner_selects_suites():
    tree = Tree()
    assert tree.run("tests/run").endswith("\n2 passed, 0 failed\n")
    assert tree.ran == ["deps quick", "build release", "scenario quick"], "it keeps the quickstart's options"
    times = (tree.path / "build/release/test-times").read_text(encoding="utf-8")
    assert re.fullmatch(r"cluster/quick [\d.]+ [\d.]+\nunit/one [\d.]+ [\d.]+\n", times), times
    tree.run("tests/run --main")
    assert tree.scenarios_ran() == ["moved", "quick", "usual"] and "lint format" in tree.ran, tree.ran
    assert tree.ran[:2] == ["deps test", "build release -DCOVEY_WERROR=ON"], tree.ran
    for arguments, names in (("--slow cluster/", ["cluster/slow"]), ("--vm", ["vm/in_vm"]),
                             ("cluster/h cluster/long_1$", ["cluster/heavy", "cluster/long_1"]),
                             ("--world names", ["names/cluster/heavy", "names/cluster/quick"])):
        assert tree.run(f"tests/run {arguments} --list").split() == names and tree.ran == [], arguments
    for arguments in "--ci 13", "--ci", "--shard none", "--release none", "--main --slow", "--world":
        tree.run(f"tests/run {arguments}", status=2)
        assert tree.ran == [], arguments
    for arguments in "--main cluster/slow", "--main cluster/usual cluster/slow --list", "--shard heavy cluster/usual":
        assert "tests/run --explain cluster/" in tree.run(f"tests/run {arguments}", status=1), arguments
        assert tree.scenarios_ran() == [], arguments


@test(120)
def runner_explains_where_a_test_runs():
    tree = Tree()
    lines = tree.run("tests/run --explain cluster/heavy cluster/long_0").splitlines()
    assert lines[:4] == ["cluster/heavy", "  declares  cost long, needs weight (tests/cluster/tiny.py)",
                         "  runs in   tests/run --long; CI: never; shard: heavy",
                         "  repeats   tests/run --world asan; CI: never; shard: others (tests/suites/worlds/asan)"]
    assert lines[-1] == "  runs in   tests/run --long; CI: every run; shard: none", lines
    share = re.search(r"--slow; CI: share (\d+); shard: ordinary", tree.run("tests/run --explain cluster/slow"))[1]
    assert "cluster/slow" in tree.run(f"tests/run --ci {share} --list").split() and tree.ran == []
    assert "omits it; CI: never; shard: none" in tree.run("tests/run --explain names/cluster/slow")
    tree.write("tests/cluster/typo.py", scenarios({"typo": {"cost": "long", "needs": "wieght"}}))
    assert "needs must be one of kernel, weight" in tree.run("tests/run --explain cluster/typo", status=1)
    assert "no test has a name" in tree.run("tests/run --explain cluster/missing", status=1)


@test(900, cost="long")
def ci_rotates_through_all_shares():
    tree, ran = Tree(), {}
    for number in range(12):  # twelve commits between two runs would keep a share that followed their number
        for step in range(12):
            tree.commit(f"file-{number}-{step}")
        output = tree.run(".ci/run")
        share = int(re.search(r"^share .*: \.ci/run --share (\d+)\n\d+ passed, 0 failed\n\Z", output, re.MULTILINE)[1])
        ran[share] = tree.scenarios_ran()
        assert tree.ran.count("lint tidy") == tree.ran.count("lint format") == 1, tree.ran
        assert ("build asan -DCOVEY_WERROR=ON" in tree.ran) == (share == 1), tree.ran
        assert "build release" not in tree.ran, "warnings are errors from the first build on"
    every_time, in_turns = ["quick", "long_0"], ["moved", "slow", *LONG[1:]]
    in_turns += [f"{world}/quick" for world in WORLDS]
    with_usual = sorted(share for share, names in ran.items() if "usual" in names)
    assert with_usual in ([2, 4, 6, 8, 10, 12], [3, 5, 7, 9, 11]), ran
    assert sorted(sum(ran.values(), [])) == sorted(every_time * 12 + ["usual"] * len(with_usual) + in_turns), ran
    assert tree.share() == share, "a commit keeps its share"
    assert {tree.share(COVEY_CI_RUN=str(number)) for number in range(7, 19)} == set(range(1, 13))

    tree.commit("broken")
    failing = tree.share()
    tree.write("build/exit-long_0", "1")
    assert re.search(r"^failed: cluster/long_0\n\d+ passed, 1 failed\n\Z", tree.run(".ci/run", status=1), re.MULTILINE)
    tree.commit("another")
    assert tree.share() == failing != share, "a share is repeated until it passes"


@test(300, cost="long")
def ci_counts_every_failure():
    tree = Tree()
    tree.write("build/exit-long_0", "77")
    assert tree.run(".ci/run --share 3").endswith(" passed, 0 failed, 1 skipped\n")
    tree.write("build/bin/micromamba", "")
    assert tree.run(".ci/run --share 3", status=1).endswith(" passed, 1 failed\n")
    assert not (tree.path / "build/cache").exists(), "--share leaves the rotation alone"
    tree.write("build/exit-vm", "1")  # the installation
    assert tree.run(".ci/run", status=1).endswith("\n0 passed, 1 failed\n") and tree.ran == ["deps vm"], tree.ran


@test(300, cost="long")
def release_shards_record_their_passes():
    tree = Tree()
    first = tree.git("rev-parse", "--short=12", "HEAD")
    tree.write("build/exit-long_3", "77")
    output = tree.run("tests/run --release", status=1)
    assert output.endswith("failed: ordinary: tests/run --shard ordinary\n3 passed, 1 failed\n"), output
    repeats = [f"{world}/{name}" for world in WORLDS for name in ("quick", "heavy")]
    assert tree.scenarios_ran() == sorted(["heavy", "usual", "moved", "slow", "in_vm", *LONG[1:], *repeats]), tree.ran
    assert "run 5" in tree.ran and tree.passes() == {"heavy": first, "main": first, "ordinary": "-", "others": first}

    (tree.path / "build/exit-long_3").unlink()
    second = tree.commit()  # of the record alone
    assert tree.run("tests/run --release").endswith("\n4 passed, 0 failed\n")
    assert tree.scenarios_ran() == sorted(["slow", *LONG[1:]]), tree.ran
    recorded = {"heavy": first, "main": first, "ordinary": second, "others": first}
    assert tree.passes() == recorded
    assert tree.remarks("ordinary") == "passed only when repeated: cluster/long_3" and tree.remarks("heavy") == ""

    tree.write("new.c", "")
    assert "not recorded" in tree.run("tests/run --release heavy") and tree.passes() == recorded
    third = tree.commit()
    assert "not recorded" in tree.run("tests/run --release heavy", COVEY_SKIP_BUILD="1") and tree.passes() == recorded
    assert re.search(rf"^heavy +{first} +\d+ +1$", tree.run("tests/run --release --list"), re.MULTILINE)
    for broken in "5", "release":  # a command, and a prerequisite
        tree.write(f"build/exit-{broken}", "1")
        tree.run("tests/run --release heavy", status=1)
        assert tree.passes() == recorded
        (tree.path / f"build/exit-{broken}").unlink()
    tree.run("tests/run --release heavy")
    assert tree.passes() == recorded | {"heavy": third}


@test(300, cost="long")
def release_shards_resume():
    tree = Tree()
    first = tree.git("rev-parse", "--short=12", "HEAD")
    for broken in "long_3", "heavy":
        tree.write(f"build/exit-{broken}", "1")
    tree.run("tests/run --release ordinary heavy", status=1)
    for broken in "long_3", "heavy":
        (tree.path / f"build/exit-{broken}").unlink()
    second = tree.commit("fix")
    tree.run("tests/run --release --resume ordinary heavy")
    assert tree.scenarios_ran() == ["heavy", "long_3"] and "run 5" not in tree.ran, tree.ran
    assert tree.passes() == {"heavy": second, "main": "-", "ordinary": second, "others": "-"}
    assert tree.remarks("ordinary") == f"began on {first}; passed after a change: cluster/long_3"
    tree.run("tests/run --release --resume heavy")
    assert "run 5" in tree.ran and tree.remarks("heavy") == "", "a pass leaves nothing to resume"

    for broken in "5", "heavy":
        tree.write(f"build/exit-{broken}", "1")
    tree.run("tests/run --release heavy", status=1)
    for broken in "5", "heavy":
        (tree.path / f"build/exit-{broken}").unlink()
    assert "cluster/heavy has failed and passed on the same files" in tree.run("tests/run --release --resume heavy")
    assert tree.remarks("heavy") == "passed only when repeated: cluster/heavy, tests/soak/run 5"

    tree.write("build/exit-5", "1")
    tree.run("tests/run --release heavy", status=1, COVEY_SKIP_BUILD="1")
    (tree.path / "build/exit-5").unlink()
    assert "not recorded" in tree.run("tests/run --release --resume heavy"), "the first attempt took a shortcut"


@test(300, cost="long")
def release_shards_remember_repeats():
    """Neither a killed attempt, nor a pass that cannot be recorded, nor a new beginning hides a repeat."""
    tree, remark = Tree(), "passed only when repeated: cluster/heavy"
    tree.write("build/exit-heavy", "1")
    tree.run("tests/run --release heavy", status=1)
    progress = tree.path / "build/shards/heavy.json"  # as a kill during the tests leaves it
    progress.write_text(json.dumps(json.loads(progress.read_text("utf-8")) | {"failures": {}}), "utf-8")
    tree.write("build/shards/heavy.failed", "release cluster/heavy\n")
    (tree.path / "build/exit-heavy").unlink()
    tree.write("stray", "")
    assert "not recorded" in tree.run("tests/run --release --resume heavy")
    tree.commit()
    tree.run("tests/run --release heavy")
    assert tree.remarks("heavy") == remark
    tree.run("tests/run --release heavy")
    assert tree.remarks("heavy") == ""


@test(120)
def linter_finds_tests_that_never_run():
    tree = Tree()
    lint = "/usr/bin/env PYTHONPATH=tests/lib /usr/bin/python3 -B tests/linters/lint_suites.py build/release"
    assert tree.run(lint) == ""
    tree.write("tests/suites/shards", SUITES["shards"].replace("world tsan\n", "")
               + "[new]\nneeds renamed\n$ tests/soak/deleted\n")
    tree.write("tests/suites/worlds/names", "all cluster/gone\nci cluster/quick\n")
    tree.write("tests/soak/forgotten", "")
    tree.write("tests/unit/server/new_test.c", "")
    for directory in "cluster", "soak":
        tree.write(f"tests/{directory}/no_main.py", "@test(60,\n      cost='long')\ndef lonely():\n    pass\n")
    lines = tree.run(lint, status=1).splitlines()
    faults = ("tsan/cluster/heavy is in no shard", "tsan/cluster/quick is in no shard",
              "runs tests/soak/forgotten", "tests/soak/deleted is not", "new_test.c is not",
              "cluster/no_main.py", "soak/no_main.py", "no test matches all cluster/gone", "needs renamed",
              "one line for each shard")
    assert len(lines) == len(faults) and all(fault in line for fault, line in zip(faults, lines)), lines


main()
