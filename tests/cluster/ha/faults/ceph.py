"""An unhealthy Ceph cluster. A script replaces Ceph's programs; vm/ceph_fencing asks the real ones."""
import contextlib
import json
import pathlib

from faults import Finding, fault
from hidden_files import hidden

SCRIPT = """#!/bin/sh
case "$*" in
*" health "*) cat /usr/local/sbin/health.json ;;
*" df "*) echo '{"pools": [{"name": "remote", "stats": {"stored": 0, "max_avail": 1000000000000}}]}' ;;
esac
"""


@fault("ceph")
def ceph_reports_faults(cluster):
    programs = pathlib.Path(f"{cluster[1].dir}.ceph")
    programs.mkdir()
    for name in ("ceph", "rbd", "modprobe"):
        (programs / name).write_text(SCRIPT)
        (programs / name).chmod(0o755)

    def report(**checks):
        (programs / "health.json").write_text(json.dumps({"checks": checks}))
    warning, error = {"severity": "HEALTH_WARN"}, {"severity": "HEALTH_ERR"}
    with contextlib.ExitStack() as stack:
        for member in cluster:
            stack.enter_context(hidden(member, "/usr/local/sbin", source=programs))
            member.covey("storage", "create", "remote", "ceph", "--target", member.name)
        cluster[1].covey("storage", "create", "remote", "ceph")
        yield Finding("ceph", "is unknown", url="/1.0/storage-pools/remote")
        report(PG_AVAILABILITY=warning, PG_DEGRADED=warning, NEW_CHECK=error)
        yield Finding("ceph", "cannot be read or written", "too few copies", "NEW_CHECK")
        report(MGR_MODULE_DEPENDENCY=warning, TOO_FEW_PGS=warning, OSD_DOWN=warning | {"muted": True})
        yield
        cluster[1].covey("storage", "delete", "remote")
