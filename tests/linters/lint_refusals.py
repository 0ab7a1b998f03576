"""Checks that the server's errors name flags and commands only as remedies (proto/rpc/refusal.h), because the web UI
shows all other text."""
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
LITERAL = r'"(?:[^"\\\n]|\\.)*"'
CALL = re.compile(rf"\berror_(?:set|because|invalid|prefix|hint|offer|advise)\((?:{LITERAL}|[^;\"])*;")
ADVICE = re.compile(r'[ ("]--[a-z]|\\"covey ')
EXCEPTIONS = (
    "server/helpers/",  # these programs send only a text to the daemon
    # The commands of other programs.
    "server/agent/storage/drivers/ceph_fence.c", "server/agent/storage/drivers/lvm_pool.c",
    "server/services/phased/rules.c",  # LXD's text
    # Only "covey admin" gets these errors.
    "server/daemon/stopping.c", "server/ha/recovery/backup.c", "server/services/config/service.c",
)


def problems(path):
    text = (ROOT / path).read_text(encoding="utf-8")
    for call in CALL.finditer(text):
        own = call.group().partition("error_hint_shell(")[0]
        if ADVICE.search(re.sub(r'"\s+"', "", own)):
            number = text.count("\n", 0, call.start()) + 1
            yield f"{path}:{number}: a flag or a command in an error; use error_offer() or error_advise()"


def main():
    paths = sorted(str(path.relative_to(ROOT)) for path in (ROOT / "server").rglob("*.c"))
    found = [problem for path in paths if not path.startswith(EXCEPTIONS) for problem in problems(path)]
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
