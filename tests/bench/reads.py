"""Compares the reads of two versions of covey in alternating slices, as writes.py does for writes."""
import functools

import loads
import writes

CLIENTS = [1, 8, 64]


def read(path, clients, them, seconds):
    return loads.load(them.cluster, them.client, seconds, clients, "GET", path, "")


def measure(kinds, seconds, beside):
    """Rows for each kind."""
    rows = {kind: {} for kind in kinds}
    with writes.running(kinds, beside, "reads") as contestants:
        for what, method, path, _ in loads.LOADS:
            for clients in CLIENTS if method == "GET" else []:
                name = f"{what} in turns, {clients} client{'s' if clients > 1 else ''}"
                found = writes.turns(contestants, functools.partial(read, path, clients), seconds, name)
                writes.beside_covey(name, found)
                for kind, measured in found.items():
                    rows[kind] |= writes.rows_of(name, measured)
    return rows
