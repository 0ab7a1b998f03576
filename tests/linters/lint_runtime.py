"""Checks that only their runtimes know liblxc and QEMU, and that one function names the run-time directory."""
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
HELPER = ("server/helpers/instance/", "server/helpers/common/own_groups.")  # own_groups.c is linked into both
RUNTIME = ("server/agent/lxc/", *HELPER)
MACHINES = ("server/agent/qemu/", "server/helpers/machine/", *(ROOT / "tests/lint.old").read_text().split())
COMMANDS = "start|stop|halt|freeze|unfreeze|list|settle|limit|check-lines|state|guest-socket|disk|proxy|version"

# The pattern, what it finds, and the paths that may contain it.
RULES = [
    (r"#include <lxc/", "includes liblxc", HELPER),
    (r'#include "[^"]*(lxc/(?!lxc_runtime\.h)|own_groups\.h)', "includes a private header of the runtime", RUNTIME),
    (r'#include "[^"]*lxc/lxc_runtime\.h', "bypasses struct runtime", (*RUNTIME, "server/agent/runtimes.c")),
    (rf'"lxcpath"|host__helper\([^,;]*,\s*"({COMMANDS})"', "sends a command to liblxc", RUNTIME),
    (r'#include "[^"]*qemu/(?!qemu_runtime\.h)', "includes a private header of the runtime of machines", MACHINES),
    (r'#include "[^"]*qemu/qemu_runtime\.h', "bypasses struct runtime", (*MACHINES, "server/agent/runtimes.c")),
    (r'\b(qemu|hardware)__(qmp|call|run)\(|"qmp(_capabilities)?"|qemu-system-\w+", "-',
     "sends a command to QEMU", MACHINES),
    (r"\[lxc monitor\]", "depends on a process title", ()),
    # The log files are named by the API, and instance_keys.c has the syntax of the key raw.lxc. The backups of
    # Proxmox VE contain such keys.
    (r'"/?lxc\.(?!log"|log\.old"|conf"|log and )', "uses a key or a cgroup name of liblxc",
     (*RUNTIME, "server/model/instances/instance_keys.c", "server/helpers/archive/foreign/proxmox_")),
    (r'/containers[/"][^;]*state_dir|state_dir, "/?containers"', "does not use runtime_directory()",
     ("server/agent/runtime/",)),
]


def problems() -> Iterator[str]:
    for path in sorted(path for top in ("server", "gateway", "client") for path in (ROOT / top).rglob("*.[ch]")):
        name, text = str(path.relative_to(ROOT)), path.read_text()
        for pattern, meaning, allowed in RULES:
            for found in () if name.startswith(allowed) else re.finditer(pattern, text):
                line = text.count("\n", 0, found.start()) + 1
                yield f"{name}:{line} {meaning}"


def main() -> int:
    found = list(problems())
    for problem in found:
        print(f"layers: error: {problem}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
