"""Installs packages and builds this tree or an earlier commit, with the steps of prepare.sh that tests/run uses."""
import argparse
import math
import os
import shutil
import site
import subprocess
import sys

from harness import ROOT

VERSION_HELP = "an installed tree, or a release such as 0.2 or a commit, which is built once into build/commits"
RELEASES = {"0.1": "a77fa768", "0.2": "1b0d9a53", "0.3": "ff058eba", "0.4": "63f3ccb7", "0.5": "247b38cd"}


def step(*words):
    """Runs a function of prepare.sh. If it fails, it has printed the reason, and this program exits."""
    script = 'set -euo pipefail; . tests/lib/prepare.sh; "$@"'
    if subprocess.run(["bash", "-c", script, sys.argv[0], *words], cwd=ROOT, check=False).returncode:
        sys.exit(1)


def tree(purpose, *targets, needs_root=True, ui_tools=False):
    """Sets COVEY_PREFIX to a fresh build of this tree, after `deploy/deps PURPOSE`. If the variable already names an
    installed tree, nothing is installed or built."""
    if needs_root:
        step("need_root")
    if not os.environ.get("COVEY_PREFIX"):
        step("install_packages", purpose)
        for directory in filter(os.path.isdir, site.getsitepackages()):  # the packages may have created one
            site.addsitedir(directory)
        if ui_tools and not os.environ.get("COVEY_SKIP_DEPS"):
            step("install_ui_tools")
        step("build_stage", "release", *targets)
        os.environ["COVEY_PREFIX"] = os.path.join(ROOT, "build", "release", "stage")
    if not os.path.isdir(os.path.join(os.environ["COVEY_PREFIX"], "bin")):
        sys.exit(f"{sys.argv[0]}: there is no installed tree {os.environ['COVEY_PREFIX']}; "
                 "unset COVEY_PREFIX and COVEY_SKIP_BUILD to build one")


def _git(*arguments):
    return subprocess.run(["git", "-C", ROOT, *arguments], capture_output=True, text=True, check=False)


def find_commit(name):
    """Returns the commit's full hash, or raises LookupError with the reason."""
    if not shutil.which("git"):
        raise LookupError("git is not installed")
    found = _git("rev-parse", "--quiet", "--verify", "--end-of-options", name + "^{commit}")
    if found.returncode == 0:
        return found.stdout.strip()
    if _git("rev-parse", "--is-shallow-repository").stdout == "true\n":
        raise LookupError("this clone is shallow; `git fetch --unshallow` gets its history")
    raise LookupError(found.stderr.strip() or "the repository has no such commit")


def positive(kind):
    """The argparse type of a count or a duration. `kind` is int or float."""
    def number(text):
        if not 0 < kind(text) < math.inf:
            raise argparse.ArgumentTypeError(f"{text} must be a number greater than 0")
        return kind(text)
    number.__name__ = kind.__name__  # argparse uses it in its error for text that is no number
    return number


def version(text):
    """The argparse type of another version of covey. Returns the absolute path of a directory, or a commit's hash."""
    if os.path.isdir(text):
        return os.path.abspath(text)
    try:
        return find_commit(RELEASES.get(text, text))
    except LookupError as reason:
        raise argparse.ArgumentTypeError(f"{text} is neither a directory nor a known commit: {reason}") from None


def installed(other):
    """The installed tree of a result of version(). Call tree() first, which installs the compiler."""
    if os.path.isabs(other):
        return other
    destination = os.path.join(ROOT, "build", "commits", other)
    step("build_commit", other, destination)
    return os.path.join(destination, "usr")
