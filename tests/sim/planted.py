"""Shows that the simulator finds the fault behind each guard that it covers.

  planted.py copy SOURCE TARGET    copies a file of storage/, and lets $COVEY_SIM_WITHOUT switch off one of its guards
  planted.py check SIM PLANTED     for each guard, finds a seed that fails without the guard and passes with it
"""
import os
import re
import resource
import subprocess
import sys

SEEDS_MAX = 10000

# The guard, its file, a condition or statement that occurs once in that file, and the seed at which the search starts.
# A change of the simulator or of storage/ can move the failing seeds. The search then takes longer, and prints the
# seeds to enter here.
GUARDS = [
    ("G11", "raft_shim_disk.c", "(lost_entries(shim, end, membership.only_voter) || membership.only_voter)", 18),
    ("N1", "raft_shim.c", "args->entries[end].type != RAFT_CHANGE", 1),
    ("N2", "raft_shim.c", "raft->legacy.snapshot_taking || shim->taking.active || raft->snapshot.installing", 74),
    ("N7", "raft_shim.c", "term = shim->loaded_term;", 9),
    ("N13", "raft_shim.c", "args->leader_commit = commit;", 3),
    ("N16", "raft_shim_disk.c", "shim->owed = shim->mark->end;\n    }", 38),
    ("N18", "raft_shim.c", "refuse_lost_change(raft);", 169),
    ("N20", "raft_shim.c", "result->term = raft_current_term(shim->raft);", 736),
    ("N21", "raft_shim.c", "limit_snapshot_wait(shim);", 55),
    ("N22", "raft_shim.c", "commit_previous_change(shim, message);", 3),
    ("N23", "raft_shim.c", "postpone_truncation(shim, message);", 304),
    ("N24", "raft_shim.c", "skip_compacted(shim->raft, message);", 233),
    ("N25", "raft_shim.c", "self->role = RAFT_VOTER;", 9),
    ("N27 (ahead)", "raft_shim_snapshot.c", "raft->configuration_committed_index > raft->commit_index", 834),
    ("N27 (behind)", "raft_shim_snapshot.c", "pending <= raft->commit_index", 1049),
    ("N28", "raft_shim.c", "record_leadership(raft);", 57),
    ("N29", "raft_shim.c", "is_early_demotion(shim->raft, &part)", 209),
]

PROLOGUE = """#include <stdlib.h>
#include <string.h>
#define ON(guard) (strcmp(getenv("COVEY_SIM_WITHOUT"), guard) != 0)
"""


def switched(guard, code):
    if ";" in code:
        return f'if (ON("{guard}")) {code}'
    if " != RAFT_CHANGE" in code:
        return f'(!ON("{guard}") || {code})'
    return f'(ON("{guard}") && ({code}))'


def copy(source, target):
    with open(source) as file:
        text = file.read()
    for guard, name, code, _ in GUARDS:
        if name == os.path.basename(source):
            if text.count(code) != 1:
                sys.exit(f"{source}: the code of {guard} must occur once; update {__file__}")
            text = text.replace(code, switched(guard, code))
    with open(target, "w") as file:
        file.write(PROLOGUE + text)


def simulate(program, first, seeds, without=""):
    return subprocess.run([program, "--first", str(first), "--seeds", str(seeds)], capture_output=True, text=True,
                          env=dict(os.environ, COVEY_SIM_WITHOUT=without))


def check(sim, planted):
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    for guard, _, _, first in GUARDS:
        failure = re.search(r"^seed (\d+) fails: .*", simulate(planted, first, SEEDS_MAX, guard).stdout, re.MULTILINE)
        if failure is None:
            sys.exit(f"{guard}: {SEEDS_MAX} seeds pass without this guard")
        print(f"without {guard}, {failure[0]}", flush=True)
        guarded = simulate(sim, failure[1], 1)
        if guarded.returncode != 0:
            sys.exit(f"{guard}: that seed also fails with the guard:\n{guarded.stdout}{guarded.stderr}")


if __name__ == "__main__":
    {"copy": copy, "check": check}[sys.argv[1]](*sys.argv[2:])
