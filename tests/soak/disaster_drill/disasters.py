"""What happens to the hosts, and the jobs that are running at that time."""
import contextlib
import pathlib

from forming import Command
from harness import program, wait_until
from published import plug
from random_session import SECONDS

EXTRA = "extra"  # the prefix of whatever a job creates


def begin_job(world, job, one, crash_file):
    other, target = world.another(world.plan.members, one.member), world.target.name
    # A complete copy would still be switched to a destination that has died, so the prediction would be outdated.
    before_switch = "move:begun" if other in world.plan.victims else "move:copied"
    line, point = {
        "move": (f"move {one.name} --stateless --target {other}", before_switch),
        "switched move": (f"move {one.name} --stateless --target {other}", "move:over"),
        "copy": (f"copy {one.name} {EXTRA}{one.name} --target {other} -c replica.members=0", "copy:released"),
        "replica update": (f"replica update {one.name} --read-all", "replica:fetched"),
        "backup": (f"backup create {target} {one.name}", "backup:stored"),
        "snapshot": (f"snapshot create {one.name}", "snapshot:made"),
        "restore": (f"backup restore {target} {one.name} {EXTRA}{one.name}", "recover:filled"),
    }[job]
    world.note(f"  covey {line}, until {point}")
    crash_file.write_text(f"wait {point}")
    client = Command(world.hosts.named(one.member), [program("covey"), *line.split(), "--project", one.project])
    wait_until(lambda: not crash_file.exists() or client.process.poll() is not None, SECONDS, point)
    assert not crash_file.exists(), f"covey {line} has ended before {point}: {client.text}"
    client.kill()
    world.taken.append("job")


@contextlib.contextmanager
def running_jobs(world):
    """The leader holds each job at a crash point, so that none ends between the prediction and the disaster."""
    crash_file = pathlib.Path(f"{world.hosts.leader().dir}.crash")
    for job, one in world.plan.jobs:
        begin_job(world, job, one, crash_file)
    records = world.records()
    for one in world.plan.instances:
        for disk in one.disks:
            disk.member = records[one.name]["location"]
    yield
    pathlib.Path(f"{crash_file}.reached").unlink(missing_ok=True)


def cut_power(world, names):
    world.note(f"{names} lose power")
    world.failed_hosts |= set(names)
    hosts = [world.hosts.named(name) for name in names]
    for host in hosts:  # at one instant, so that none reacts to the loss of another
        host.pause()
    for host in hosts:
        plug(world.hosts, host, False)
    for host in hosts:
        world.hosts.power_off(host)
    world.away |= set(names)


def boot(world, names):
    for name in world.dice.sample(names, len(names)):
        world.note(f"{name} boots")
        world.hosts.boot(world.hosts.named(name))
        world.away.discard(name)


def destroy_disk(world, name, pool):
    """While the host is off."""
    world.note(f"{name} loses the disk of {pool}")
    world.hosts.named(name).disks[pool].unlink()
    world.ledger.unplugged.add((name, pool))
    world.ledger.destroy(name, [pool])


def strike(world):
    plan = world.plan
    world.taken.append(plan.disaster)
    world.ledger.check()
    cut_power(world, plan.members if plan.disaster == "power" else plan.victims)
    if plan.disaster == "power":
        boot(world, [name for name in plan.members if name not in plan.victims])
    if plan.disaster == "disk":
        destroy_disk(world, plan.victims[0], plan.lost_pools[0])
        boot(world, plan.victims)
