"""Checks the files named on standard input for lines over 120 columns, and C files for chained status assignments,
private copies of helpers, untyped calls to the agent, and background threads that bypass
struct background_task."""
import re
import sys

COLUMNS_MAX = 120
# `status = status == STATUS_OK ? next() : status`, `rc = rc ? rc : next()`,
# `return status == STATUS_OK && wanted ? next() : status` and their variants.
CHAIN = re.compile(r"\b(?P<name>status|rc)\s*=\s*\(?\s*!?(?P=name)\s*(?:[=!]=|\?|&&|\|\|)"
                   r"|\breturn\s+(?:(?P<tested>status|rc)\s*==\s*(?:STATUS_OK|0)\s*(?:&&[^;?]*)?\?"
                   r"[^;]*:\s*(?P=tested)\s*;"
                   r"|(?P<failed>status|rc)\s*(?:!=\s*(?:STATUS_OK|0)\s*)?\?\s*(?P=failed)\s*:)")
UNTYPED_CALL = re.compile(r"\b(agent_call|agent_call_leading|member_call|network_call_agent|power_call"
                          r"|agent_ask_each|image_ask|image_make)\(([^;{]*)")
# These implement a struct agent_route, and pass on the method's name that a generated function gives them.
ROUTES = {"server/cluster/agents.c", "server/services/chassis/chassis.c", "server/services/instances/run/power.c",
          "server/services/networks/delivery/catch_up.c", "server/services/images/create.c",
          "server/services/transfer/route.c"}
THREAD = re.compile(r"\b(?:background_start|thread_group_start|pthread_detach)\(\s*(?P<first>[^,)]*)")
DAEMON = tuple(f"server/{layer}/" for layer in ("core", "cluster", "ha", "services", "daemon"))
# Threads that do no repeatable work on request, by the first argument of background_start().
OTHER_THREADS = {
    "task->name",  # the mechanism itself
    # They run as long as the daemon does, or as long as a feature is enabled.
    '"bgp"', '"devices"', '"dns listen"', '"health"', '"history"', '"lease"', '"listeners"', '"log events"',
    '"name rounds"', '"oidc"', '"outage alerts"',
    # They run once at startup.
    '"autostart"', '"own volumes"', '"scriptlet-check"',
    # Each thread serves one object or one call.
    '"copy"', '"maas sync"', '"placement"', '"replicas.lost"', '"replicas.send"', '"restart"', '"revoke"', '"takeover"',
    "lookup_thread",
}

# Small helpers that exist once: what a private copy looks like, and the header that has the helper.
HELPERS = ((r"\bNS_PER_(?:S|MS|US)(?: =| INT64_C| \d)", "proto/core/time_units.h"),
           (r"\b(?:16777619|1099511628211|0x100000001b3)", "proto/core/fnv.h"),
           (r"\*key\)\n\{\n.* (\w+) = json_string_value\(json_object_get\(\w+, key\)\);\n    return \1[^;]* : \"\";",
            "proto/core/json_text.h"),
           (r"\bsizeof (\w+) / sizeof(?: \*\1\b(?!-|\.|\[)| \1\[0\](?!\.))", "stdcountof.h"))


def problems(path):
    with open(path, encoding="utf-8") as file:
        text = file.read()
    for number, line in enumerate(text.splitlines(), 1):
        if len(line) > COLUMNS_MAX:
            yield f"{path}:{number}: the line has {len(line)} columns; the limit is {COLUMNS_MAX}"
    if path.endswith((".c", ".h")):
        for chain in CHAIN.finditer(text):
            number = text.count("\n", 0, chain.start()) + 1
            yield f"{path}:{number}: chained status; check the status and return early"
    if path.endswith((".c", ".h")) and not path.startswith(("tests/", "client/examples/", "client/include/")):
        for pattern, header in HELPERS:
            for copy in re.finditer(pattern, text) if path != header else ():
                number = text.count("\n", 0, copy.start()) + 1
                yield f"{path}:{number}: a private copy of a helper; use {header}"
    if path.endswith(".c"):
        for call in UNTYPED_CALL.finditer(text):
            if path not in ROUTES or not re.search(r"\b(method|work),", call.group(2)):
                number = text.count("\n", 0, call.start()) + 1
                yield f"{path}:{number}: untyped call to the agent; see server/cluster/agents.h"
    if path.endswith(".c") and path.startswith(DAEMON):
        for thread in THREAD.finditer(text):
            if thread["first"] not in OTHER_THREADS:
                number = text.count("\n", 0, thread.start()) + 1
                yield f"{path}:{number}: a background thread of its own; use struct background_task"


def main():
    found = [problem for path in sys.stdin.read().split() for problem in problems(path)]
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
