"""The shared libraries that the host's programs need, for copying those programs into a guest."""
import os
import platform
import re
import subprocess


def libraries_of(*programs):
    """At Debian's paths, where a guest's loader finds them. A compiler from elsewhere may have put its own first."""
    environment = os.environ | {"LD_LIBRARY_PATH": f"/lib/{platform.machine()}-linux-gnu"}
    listed = subprocess.check_output(["ldd", *programs], env=environment, text=True)
    return re.findall(r"(/\S+) \(0x", listed)
