"""Cleaning up after a test spares processes of others that have copies of its mounts."""
import os
import subprocess
import time

import harness
import leftovers
from harness import main, test


@test(30)
def strangers():
    folder = os.path.join(harness.CURRENT.dir, "mount")
    os.mkdir(folder)
    subprocess.run(["mount", "--bind", folder, folder], check=True)
    try:
        command = ["unshare", "--mount", "sleep", "25"]
        with subprocess.Popen(command, env={"PATH": os.environ["PATH"]}, cwd="/") as stranger:
            try:
                while os.readlink(f"/proc/{stranger.pid}/ns/mnt") == os.readlink("/proc/self/ns/mnt"):
                    time.sleep(0.01)
                with open(f"/proc/{stranger.pid}/mountinfo", encoding="utf-8") as mounts:
                    assert harness.CURRENT.id in mounts.read()
                assert stranger.pid not in leftovers.processes(harness.CURRENT.id)
            finally:
                stranger.kill()
    finally:
        subprocess.run(["umount", folder], check=True)


main()
