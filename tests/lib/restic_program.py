"""The restic that `deploy/deps test` installs: conda-forge's on Debian 12, and the distribution's elsewhere."""
import os
import shutil
import subprocess

from harness import Skip, needs_covey

FROM_CONDA = os.path.join(os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey"), "restic", "bin", "restic")
RESTIC = FROM_CONDA if os.access(FROM_CONDA, os.X_OK) else shutil.which("restic")


def use_restic():
    """Gives restic to the members that start from now on."""
    needs_covey("LXD has no incremental backups")
    version = subprocess.check_output([RESTIC, "version"], text=True).split()[1] if RESTIC else "0.0"
    if [int(part) for part in version.split(".")[:2]] < [0, 18]:
        raise Skip("restic 0.18 is missing; see deploy/deps")
    os.environ["COVEY_RESTIC"] = RESTIC
