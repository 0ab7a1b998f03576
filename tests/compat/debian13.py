"""Debian 13 beside Debian 12: covey builds there with its libraries, and runs."""
import os
import subprocess

import harness
from harness import ROOT, main, needs_covey, test


@test(3600, real_network=True)
def debian13():
    needs_covey("it builds covey")
    folder = os.path.join(harness.CURRENT.dir, "root")
    os.mkdir(folder)
    script = os.path.join(ROOT, "tests", "compat", "debian13.sh")
    done = subprocess.run([script, folder], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
                          env=dict(os.environ, COVEY_TEST_ID=harness.CURRENT.id))
    subprocess.run(["umount", "--lazy", folder], check=False)  # the script's root file system, if it got that far
    assert done.returncode == 0, done.stdout
    print(done.stdout)


main()
