"""The part `instances` of tests/bench/run: launches small containers, serially and concurrently, and lists many
instances that exist only as records.

CPU is the time that the server and its helpers use per instance, independent of other load."""
import os
import statistics
import threading
import time


LAUNCHES = 9
AT_ONCE = 50
RECORDS = 10_000
IN_PROJECT = 500
LISTS = 5

NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count}) INSERT INTO instances"
COVEY_ROWS = (
    f"{NUMBERS} (node_id, project_id, name, architecture, creation_date, storage_pool_id)"
    " SELECT 1, (SELECT id FROM projects WHERE name = '{project}'), 'r' || i, 2, 1, 1 FROM n"
)
LXD_ROWS = (
    f"{NUMBERS} (node_id, name, architecture, type, ephemeral, creation_date, stateful, last_use_date, description,"
    " project_id)"
    " SELECT 1, 'r' || i, 2, 0, 0, '2020-01-01 00:00:00+00:00', 0, '2020-01-01 00:00:00+00:00', '',"
    " (SELECT id FROM projects WHERE name = '{project}') FROM n"
)


def with_ids(folder):
    """Starts a command with the subordinate ID range that LXD needs, whatever this machine delegates to root."""
    path = os.path.join(folder, "subid")
    with open(path, "w", encoding="ascii") as file:
        file.write("root:1000000:1000000000\n")
    script = 'mount --bind "$0" /etc/subuid && mount --bind "$0" /etc/subgid && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, path]


def cpu_seconds(member):
    """CPU seconds of the server's processes and of the helpers that they have waited for."""
    ticks = 0
    for pid in [member.process.pid, *member.children("covey-gateway")]:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
            ticks += sum(map(int, file.read().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def launch(member, name):
    """Returns the time until the instance runs."""
    rest, started = member.rest, time.monotonic()
    rest.post("/1.0/instances", {"name": name, "source": {"type": "image", "alias": "busybox"}})
    rest.put(f"/1.0/instances/{name}/state", {"action": "start", "timeout": 30})
    return time.monotonic() - started


def remove(member, name):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": "stop", "timeout": 30, "force": True})
    member.rest.delete(f"/1.0/instances/{name}")


def launch_many(member):
    """Returns the time for all launches, none of which may fail."""
    failed = []

    def run(number):
        try:
            launch(member, f"m{number}")
        except Exception as error:  # pylint: disable=broad-except
            failed.append(str(error))

    threads = [threading.Thread(target=run, args=(number,)) for number in range(AT_ONCE)]
    started = time.monotonic()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    took = time.monotonic() - started
    if failed:
        print(f"  {len(failed)} of {AT_ONCE} launches failed: {failed[0]}")
    return took, len(failed)


def median_seconds(call):
    times = []
    for _ in range(LISTS):
        started = time.monotonic()
        call()
        times.append(time.monotonic() - started)
    return statistics.median(times)


def add_records(member, is_lxd, project, count):
    text = (LXD_ROWS if is_lxd else COVEY_ROWS).format(count=count, project=project)
    member.admin("sql", "global", text)


def measure(member, is_lxd):
    """Rows of the table; the member is a server on its own with the image `busybox`."""
    launch(member, "warm")
    spent = cpu_seconds(member)
    one = statistics.median(launch(member, f"c{number}") for number in range(LAUNCHES))
    spent = (cpu_seconds(member) - spent) / LAUNCHES
    for name in ["warm", *(f"c{number}" for number in range(LAUNCHES))]:
        remove(member, name)
    took, failed = launch_many(member)
    for number in range(AT_ONCE if not failed else 0):
        remove(member, f"m{number}")
    rows = {
        "launch of a small container, single member": (one, "s", False),
        "the same, CPU of the server": (1000 * spent, "ms", False),
        f"{AT_ONCE} launches at once": ((AT_ONCE - failed) / took, "/s", True),
    }
    member.rest.post("/1.0/projects", {"name": "page"})
    add_records(member, is_lxd, "page", IN_PROJECT)
    rows[f"GET {IN_PROJECT} instances of a project"] = (
        median_seconds(lambda: member.rest.get("/1.0/instances?recursion=1&project=page")), "s", False)
    add_records(member, is_lxd, "default", RECORDS)
    listed = median_seconds(lambda: member.lxc("list", "-f", "csv"))
    rows[f"lxc list, {RECORDS} records"] = (listed, "s", False)
    return rows
