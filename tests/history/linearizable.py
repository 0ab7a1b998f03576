"""Exact linearizability checks for one object. Each check returns a list of anomalies, which is empty for a valid one.

Every value is written only once, so a read names the write that it saw. For registers and sets this leaves one
candidate order, which is then compared with real time. Other objects need a search.
"""
import collections
import dataclasses

from record import OK, REFUSED, UNKNOWN, Anomaly

SEARCH_STATES_MAX = 1_000_000


def _against_time(groups):
    """The groups must take effect in the given order, and the members of a group in any order. Returns a pair that
    makes this impossible: the first belongs to an earlier group, but started after the second had ended."""
    latest = None
    for group in filter(None, groups):
        earliest = min(group, key=lambda one: one.deadline)
        if latest and earliest.deadline < latest.start:
            return latest, earliest
        latest = max([latest, *group] if latest else group, key=lambda one: one.start)
    return None


def _check_order(groups):
    pair = _against_time(groups)
    if not pair:
        return []
    if pair[0].action == "read":
        return [Anomaly("stale", "a read returned an older state than an operation that had already ended", pair)]
    return [Anomaly("reordered", "the effect of a write was seen before the write began", pair)]


def _check_origin(value, write, observer):
    if write is None:
        return [Anomaly("phantom", f"no client wrote {value!r}", [observer])]
    if write.outcome == REFUSED:
        return [Anomaly("refused", f"the write of {value!r} was refused, but took effect", [write, observer])]
    return []


# --- registers: read (result), write (argument), cas (argument: [expected, new]) --------------------------------------

def _written(operation):
    return operation.argument[1] if operation.action == "cas" else operation.argument


def _register_reads(operations):
    """A refused compare-and-set reports the current ETag. It counts as a read if another read returned that ETag."""
    reads = [one for one in operations if one.action == "read" and one.outcome == OK]
    values = {one.etag: one.result for one in reads if one.etag}
    return reads + [dataclasses.replace(one, action="read", argument=None, outcome=OK, result=values[one.etag])
                    for one in operations if one.outcome == REFUSED and one.etag in values]


class _Chain:
    """A plain write, the compare-and-sets that build on it, and the reads of their values. No other operation can take
    effect between them."""

    def __init__(self, write, reads, successors):
        self.groups = []
        while write:
            self.groups += [[write], reads.get(_written(write), [])]
            write = successors.get(_written(write))
        members = [one for group in self.groups for one in group]
        self.first_to_end = min(members, key=lambda one: one.deadline)
        self.last_to_start = max(members, key=lambda one: one.start)
        self.start, self.deadline = self.last_to_start.start, self.first_to_end.deadline


def _check_chains(chains):
    # A must precede B if A.deadline < B.start. Unless B must also precede A, it follows that A has the smaller sum.
    pair = _against_time([chain] for chain in sorted(chains, key=lambda chain: chain.start + chain.deadline))
    if not pair:
        return []
    witnesses = [one for chain in pair for one in (chain.first_to_end, chain.last_to_start)]
    if max(witnesses, key=lambda one: one.start).action == "read":
        return [Anomaly("stale", "a read returned a value that had been overwritten", witnesses)]
    return [Anomaly("lost", "a compare-and-set replaced a value that had been overwritten", witnesses)]


def check_register(operations):
    """The first write of the history creates the register."""
    writes = {_written(one): one for one in operations if one.action != "read"}
    reads = collections.defaultdict(list)
    for read in _register_reads(operations):
        reads[read.result].append(read)

    # A write with an unknown outcome counts only if its value was seen. Leaving out the others invalidates no order.
    needed = [(value, group[0]) for value, group in reads.items()]
    needed += [(value, write) for value, write in writes.items() if write.outcome == OK]
    effective, successors, anomalies = {}, {}, []
    while needed:
        value, observer = needed.pop()
        write = writes.get(value)
        problems = _check_origin(value, write, observer)
        anomalies += problems
        if problems or value in effective:
            continue
        effective[value] = write
        if write.action == "cas":
            needed.append((write.argument[0], write))
            rival = successors.setdefault(write.argument[0], write)
            if rival is not write:
                anomalies.append(Anomaly("lost", "two compare-and-sets replaced the same value", [rival, write]))
    if anomalies:
        return anomalies

    chains = [_Chain(write, reads, successors) for write in effective.values() if write.action == "write"]
    chained = {group[0] for chain in chains for group in chain.groups[::2]}
    if len(chained) < len(effective):
        cycle = [write for write in effective.values() if write not in chained]
        return [Anomaly("reordered", "compare-and-sets replaced each other's values", cycle)]
    return [anomaly for chain in chains for anomaly in _check_order(chain.groups)] + _check_chains(chains)


# --- sets that only grow: add (argument), read (result: all elements) -------------------------------------------------

def _check_elements(adds, reads):
    anomalies = [Anomaly("twice", "a read returned an element twice", [read])
                 for read in reads if len(set(read.result)) < len(read.result)]
    observers = {element: read for read in reads for element in read.result}
    for element, read in observers.items():
        anomalies += _check_origin(element, adds.get(element), read)
    return anomalies


def _check_kept(adds, reads):
    """The last read has every element that was acknowledged or seen before it."""
    if not reads:
        return []
    last = max(reads, key=lambda read: read.start)
    known = {element: read for read in reads if read.end < last.start for element in read.result}
    known |= {element: add for element, add in adds.items() if add.outcome == OK and add.end < last.start}
    return [Anomaly("lost", f"the last read lacks {element!r}", [known[element], last])
            for element in sorted(set(known) - set(last.result))]


def check_set(operations):
    adds = {one.argument: one for one in operations if one.action == "add"}
    reads = sorted((one for one in operations if one.action == "read" and one.outcome == OK),
                   key=lambda read: len(read.result))
    anomalies = _check_elements(adds, reads) + _check_kept(adds, reads)
    if anomalies:
        return anomalies
    groups, seen = [[]], set()
    for read in reads:
        if not seen.issubset(read.result):
            return [Anomaly("reordered", "each of two reads has an element that the other lacks",
                            [groups[-1][0], read])]
        if len(read.result) > len(seen):
            groups += [[adds[element] for element in read.result if element not in seen], []]
            seen = set(read.result)
        groups[-1].append(read)
    groups.append([add for element, add in adds.items() if add.outcome == OK and element not in seen])
    return _check_order(groups)


# --- any object with a short history ----------------------------------------------------------------------------------

def search(operations, initial, step):
    """Tries all orders that agree with real time. step(state, operation) returns the next state, or None if the
    operation is impossible. Returns None if an order exists, or else the latest operation that no order gets past."""
    operations = [one for one in operations if one.outcome != REFUSED]
    stack = [(frozenset(operations), initial)]
    visited = set(stack)
    stuck = None
    while stack:
        waiting, state = stack.pop()
        due = min(waiting, key=lambda one: one.deadline, default=None)
        if due is None or due.outcome == UNKNOWN:
            return None
        stuck = max(stuck or due, due, key=lambda one: one.end)
        # Operations with unknown outcomes are pushed first, so that they are tried last.
        for one in sorted((one for one in waiting if one.start <= due.end), key=lambda one: -one.deadline):
            after = step(state, one)
            if after is None or (one.outcome == UNKNOWN and after == state):
                continue
            node = (waiting - {one}, after)
            if node not in visited:
                visited.add(node)
                stack.append(node)
        assert len(visited) <= SEARCH_STATES_MAX, f"the search for {due.name} needs over {SEARCH_STATES_MAX} states"
    return stuck
