"""Runs scenarios on covey_planted, a daemon with faults that a test can select; see tests/history/README.md."""
import os
import shutil

import harness


def planted_tree():
    """The installed tree, with covey_planted as its daemon."""
    prefix, tree = os.path.abspath(os.environ["COVEY_PREFIX"]), os.path.join(harness.CURRENT.dir, "planted")
    shutil.copytree(prefix, tree, symlinks=True, copy_function=os.symlink)
    daemon = os.path.join(tree, os.path.relpath(harness.program("coveyd"), prefix))
    os.unlink(daemon)
    shutil.copy(os.path.join(os.path.dirname(prefix), "tests", "covey_planted"), daemon)
    return tree
