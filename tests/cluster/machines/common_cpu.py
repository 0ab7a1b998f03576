"""The CPUs of virtual machines: the model that the members agree on, and pinning."""
import os
import pathlib

import boot_media
import machines
from harness import Cluster, Skip, main, test, wait_until
from live_moves import SECONDS, qemu_pid

GROUP_KEYS = "instances.vm.cpu.x86_64"


def boot(member):
    """Returns the CPU of a new boot, and what `covey info` says about it."""
    member.covey("stop", "v1", "--force", check=False)
    member.covey("start", "v1")
    cpu = set(member.rest.get("/1.0/instances/v1")["config"]["volatile.vm.cpu"].split(","))
    return cpu, "".join(line for line in member.covey("info", "v1").stdout.splitlines() if line.startswith("CPU model"))


def has_avx2(member):
    cpu, report = boot(member)
    assert ("avx2" in cpu) == (report == ""), report
    return "avx2" in cpu


def check_members(one, small):
    small.rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "avx2,phys-bits=38"}})
    wait_until(lambda: "avx2" not in boot(one)[0], SECONDS, "the small member's report")
    cpu, report = boot(one)
    assert "phys-bits=38" in cpu and report.endswith(f"member {small.name}, which lacks avx2, 40 address bits"), report

    one.covey("cluster", "set", small.name, "scheduler.instance=manual")
    assert has_avx2(one)
    one.covey("cluster", "set", one.name, "scheduler.instance=manual")
    assert not has_avx2(one)
    for member in (one, small):
        one.covey("cluster", "unset", member.name, "scheduler.instance")

    one.covey("cluster", "group", "create", "large")
    one.covey("cluster", "group", "add", one.name, "large")
    one.covey("config", "set", "v1", "volatile.cluster.group=large")
    assert has_avx2(one)
    one.covey("config", "unset", "v1", "volatile.cluster.group")
    assert not has_avx2(one)

    small.rest.patch("/1.0", {"config": {"vm.emulation": "false"}})
    wait_until(lambda: "avx2" in boot(one)[0], SECONDS, "a boot that ignores the member without machines")


def check_baseline(one):
    def configure(baseline, flags):
        one.covey("cluster", "group", "set", "default", f"{GROUP_KEYS}.baseline={baseline}",
                  f"{GROUP_KEYS}.flags={flags}")

    configure("Nehalem", "aes,-sse4_2")
    cpu, report = boot(one)
    assert {"lm", "popcnt", "aes"} <= cpu and not {"avx2", "sse4.2"} & cpu, cpu
    assert report.endswith("cluster group default"), report
    configure("kvm64", "auto")
    assert has_avx2(one)
    configure("Nonesuch", "aes")
    one.covey("stop", "v1", "--force")
    result = one.covey("start", "v1", check=False)
    assert result.returncode == 1 and 'no CPU model "Nonesuch"' in result.stderr, result


@test(600, cost="long", needs="machine", emulated=True)
def machine_cpu_follows_possible_hosts():
    cluster = Cluster(2)
    machines.allow_emulation(*cluster)
    boot_media.init_empty(cluster[1], "v1", "--target", cluster[1].name)
    check_members(cluster[1], cluster[2])
    check_baseline(cluster[1])


@test(180, cost="long", needs="machine")
def machine_is_pinned_to_an_isolated_cpu():
    """With isolcpus, the daemon starts without that CPU in its affinity."""
    cpus = sorted(os.sched_getaffinity(0))
    if len(cpus) < 2:
        raise Skip("it needs two CPUs")
    os.sched_setaffinity(0, cpus[:-1])
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    boot_media.init_empty(member, "v1", "-c", f"limits.cpu={cpus[-1]}-{cpus[-1]}")
    member.covey("start", "v1")
    threads = pathlib.Path(f"/proc/{qemu_pid(member, 'v1')}/task")
    assert {cpus[-1]} in [affinity(int(thread.name)) for thread in threads.iterdir()]


def affinity(thread):
    try:
        return os.sched_getaffinity(thread)
    except ProcessLookupError:  # QEMU's workers come and go
        return None


main()
