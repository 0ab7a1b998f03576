"""The runtime of virtual machines: power, the serial console, size, firmware, confinement and crashes."""
import glob
import os
import pathlib
import re
import signal
import subprocess

import machines
from crashes import allow_crashes, crash_during
from harness import Cluster, main, refused, test, wait_until
from machines import BOOT_SECONDS, boot_id, shell
from rest import Console

SECONDS = 120
MIB = 1 << 20


def state(member, name):
    return member.rest.get(f"/1.0/instances/{name}/state")


def wait_for_status(member, name, status):
    wait_until(lambda: state(member, name)["status"] == status, SECONDS, f"{name} to be {status}")


def configure(member, name, config):
    member.rest.patch(f"/1.0/instances/{name}", {"config": config}, timeout=SECONDS)


def start(member, name):
    member.rest.put(f"/1.0/instances/{name}/state", {"action": "start"}, timeout=SECONDS)


def process_status(pid):
    lines = pathlib.Path(f"/proc/{pid}/status").read_text(encoding="utf-8").splitlines()
    return {key: value.split() for key, _, value in (line.partition(":") for line in lines)}


def has_exited(pid):
    try:
        return process_status(pid)["State"][0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def processes(member, name):
    """The PIDs of QEMU and of its supervisor."""
    pid = state(member, name)["pid"]
    return pid, int(process_status(pid)["PPid"][0])


def supervisors(member):
    found = subprocess.run(["pgrep", "-f", f"covey-machine start {member.dir}/"], stdout=subprocess.PIPE, check=False)
    return [int(pid) for pid in found.stdout.split()]


def guest_memory(member, name):
    return int(shell(member, name, "grep MemTotal /proc/meminfo").split()[1]) * 1024


def wait_for_memory(member, name, size):
    """The guest's kernel takes a little of each module for itself."""
    wait_until(lambda: abs(guest_memory(member, name) - size) < 8 * MIB, SECONDS, f"{size // MIB} MiB", every=0.5)


def wait_for_cpus(member, name, count):
    wait_until(lambda: shell(member, name, "grep -c ^processor /proc/cpuinfo") == str(count), SECONDS, f"{count} CPUs")


def check_console(member):
    console = Console(member.rest, "v1")
    console.streams["0"].send(b"echo $((6 * 7))th\n")
    console.read_until(b"42th", SECONDS)
    second = member.covey("console", "v1", stdin="", check=False)
    assert second.returncode != 0 and "already connected" in second.stderr, second.stderr
    replacement = Console(member.rest, "v1", force=True)
    replacement.streams["0"].send(b"echo $((7 * 7))th\n")
    replacement.read_until(b"49th", SECONDS)
    replacement.close()
    console.close()
    assert "49th" in machines.console_log(member, "v1")
    member.rest.delete("/1.0/instances/v1/console")
    assert "49th" not in machines.console_log(member, "v1")


def leave_added_hardware_offline(member):
    """As in Debian, nothing but the agent then brings added CPUs and memory online, also after a reboot."""
    shell(member, "v1", """set -e; sed -i '/add cpu/d' /etc/hotplug
        echo offline >/sys/devices/system/memory/auto_online_blocks
        modprobe vfat; mkdir /run/boot; mount -t vfat /dev/sda1 /run/boot
        sed -i s/memhp_default_state=online// /run/boot/syslinux.cfg; umount /run/boot""")


def check_size(member):
    leave_added_hardware_offline(member)
    before = guest_memory(member, "v1")
    configure(member, "v1", {"limits.cpu": "2", "limits.memory": "448MiB"})
    wait_for_cpus(member, "v1", 2)
    wait_for_memory(member, "v1", before + 192 * MIB)
    configure(member, "v1", {"limits.memory": "224MiB"})
    assert abs(guest_memory(member, "v1") - before + 32 * MIB) < 8 * MIB

    refused(400, "CPUs cannot be removed", configure, member, "v1", {"limits.cpu": "1", "limits.memory": "256MiB"})
    refused(400, "at most", configure, member, "v1", {"limits.cpu": "200"})
    config = member.rest.get("/1.0/instances/v1")["config"]
    assert (config["limits.cpu"], config["limits.memory"]) == ("2", "224MiB")
    wait_for_memory(member, "v1", before - 32 * MIB)


def check_daemon_crash(member):
    """The machine keeps running or stays frozen, and what it prints meanwhile is logged."""
    pid, boot = state(member, "v1")["pid"], boot_id(member, "v1")
    member.covey("pause", "v1")
    member.kill()
    member.start()
    assert (state(member, "v1")["status"], state(member, "v1")["pid"]) == ("Frozen", pid)
    member.covey("start", "v1")
    shell(member, "v1", "while echo tick; do sleep 0.3; done >/dev/ttyS0 2>&1 </dev/null & echo $! >/run/t")
    member.kill()
    log = pathlib.Path(*glob.glob(f"{member.dir}/logs/*/console.log"))
    ticks = log.read_bytes().count(b"tick")
    wait_until(lambda: log.read_bytes().count(b"tick") > ticks, SECONDS, "output without a daemon")
    member.start()
    shell(member, "v1", "kill $(cat /run/t)")
    assert (state(member, "v1")["pid"], boot_id(member, "v1")) == (pid, boot)


@test(600)
def machine_life_cycle():
    cluster = Cluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    machines.launch(member, "v1")
    check_console(member)
    check_daemon_crash(member)
    check_size(member)

    shell(member, "v1", "touch /etc/ignore-power-button")
    stop = member.covey("stop", "v1", "--timeout", "1", check=False)
    assert "still running" in stop.stderr and state(member, "v1")["status"] == "Running", stop.stderr
    shell(member, "v1", "rm /etc/ignore-power-button")
    member.covey("stop", "v1", seconds=SECONDS)
    assert "Power down" in machines.console_log(member, "v1")
    assert not supervisors(member) and member.admin("doctor", check=False).stdout.count("v1") == 0


@test(1200, cost="long", needs="machine")
def machine_reboots():
    """A reboot from inside keeps the machine's size, and a stop works while the guest is still booting."""
    cluster = Cluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    machines.launch(member, "v1")
    leave_added_hardware_offline(member)
    memory = guest_memory(member, "v1") + 64 * MIB
    configure(member, "v1", {"limits.memory": "320MiB"})
    pid, boot = state(member, "v1")["pid"], boot_id(member, "v1")
    shell(member, "v1", "echo kept >/root/file; reboot", check=False)
    machines.wait_for_console(member, "v1", count=2)
    machines.wait_for_agent(member, "v1")
    assert boot_id(member, "v1") != boot and state(member, "v1")["pid"] == pid
    wait_for_memory(member, "v1", memory)

    member.covey("stop", "v1", seconds=BOOT_SECONDS)
    member.covey("start", "v1")
    member.covey("restart", "v1", seconds=BOOT_SECONDS)
    machines.wait_for_agent(member, "v1")
    assert shell(member, "v1", "cat /root/file") == "kept"
    shell(member, "v1", "poweroff", check=False)
    wait_for_status(member, "v1", "Stopped")
    assert "v1" not in member.admin("doctor", check=False).stdout


@test(1200, cost="long", needs="machine", emulated=True)
def machine_firmware():
    """Secure Boot is the default. The firmware's variables persist, also when security.secureboot changes."""
    cluster = Cluster(1)
    member = cluster[1]
    machines.prepare(cluster)
    member.covey("launch", "machine", "v1", "--vm", "-c", "limits.memory=384MiB", stdin="")
    machines.wait_for_agent(member, "v1")
    assert "Secure boot enabled" in shell(member, "v1", "dmesg")
    refused(400, "Secure Boot under emulation", configure, member, "v1", {"limits.cpu": "2"})

    mount = "modprobe efivarfs; mount -t efivarfs none /sys/firmware/efi/efivars"

    def restart(config):
        member.covey("stop", "v1", "--force")
        configure(member, "v1", config)
        start(member, "v1")
        machines.wait_for_agent(member, "v1")
        assert shell(member, "v1", f"{mount}; tail -c 4 {variable}") == "kept"

    variable = "/sys/firmware/efi/efivars/Test-12345678-1234-1234-1234-123456789abc"
    shell(member, "v1", rf"{mount}; printf '\7\0\0\0kept' >/run/value; cat /run/value >{variable}")
    restart({"security.secureboot": "false"})
    assert "Secure boot enabled" not in shell(member, "v1", "dmesg")
    configure(member, "v1", {"limits.cpu": "2"})
    wait_for_cpus(member, "v1", 2)
    restart({"security.secureboot": "true", "limits.cpu": "1"})
    assert "Secure boot enabled" in shell(member, "v1", "dmesg")


def check_confinement(member):
    pid, supervisor = processes(member, "v1")
    status = process_status(pid)
    assert int(status["Uid"][0]) >= 65534 and len(set(status["Uid"] + status["Gid"])) == 1 and not status["Groups"]
    assert int(status["CapPrm"][0], 16) == 0 and status["NoNewPrivs"] == ["1"] and status["Seccomp"] == ["2"]
    for namespace in ("mnt", "pid", "net", "ipc", "uts"):
        assert os.readlink(f"/proc/{pid}/ns/{namespace}") != os.readlink(f"/proc/{supervisor}/ns/{namespace}")
    root = f"/proc/{pid}/root"
    assert not {"tmp", "var", "run", "root", "home"} & set(os.listdir(root))
    assert set(os.listdir(f"{root}/dev")) == {"null", "zero", "urandom"}
    assert os.statvfs(f"{root}/usr").f_flag & os.ST_RDONLY and os.statvfs(f"{root}/share").f_flag & os.ST_RDONLY
    assert "/covey.machine.v1-" in pathlib.Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8")


def check_huge_pages(member):
    """The guest's memory gets transparent huge pages, although it is shared."""
    settings = [pathlib.Path("/sys/kernel/mm/transparent_hugepage", name) for name in ("enabled", "shmem_enabled")]
    if not all(path.exists() and off not in path.read_text() for path, off in zip(settings, ("[never]", "[deny]"))):
        return
    maps = pathlib.Path(f"/proc/{state(member, 'v1')['pid']}/smaps").read_text(encoding="utf-8")
    start_address, eligible = re.search(r"^(\w+)-[^\n]* /memory/.*?THPeligible: +(\d)", maps, re.M | re.S).groups()
    assert int(start_address, 16) % (2 * MIB) == 0 and eligible == "1"


def check_pinning(member):
    def affinities():
        threads = pathlib.Path(f"/proc/{state(member, 'v1')['pid']}/task").iterdir()
        return [os.sched_getaffinity(int(one.name)) for one in threads if (one / "comm").read_text().startswith("CPU ")]

    available = os.sched_getaffinity(0)
    configure(member, "v1", {"limits.cpu": f"{max(available)}-{max(available)}"})
    assert affinities() == [{max(available)}]
    configure(member, "v1", {"limits.cpu": "1"})
    assert affinities()[0] >= available
    refused(400, "no CPU 1000", configure, member, "v1", {"limits.cpu": "1000-1000"})


def check_killed_processes(member):
    """Each is reported as a crash, and leaves neither a process nor a cgroup."""
    for victim, number, report in ((0, signal.SIGKILL, "QEMU process was killed by SIGKILL"),
                                   (0, signal.SIGTERM, "QEMU process was killed by SIGTERM"),
                                   (1, signal.SIGKILL, "monitor process was killed")):
        pids = processes(member, "v1")
        cgroup = pathlib.Path(f"/proc/{pids[0]}/cgroup").read_text(encoding="utf-8").rpartition("/")[2].strip()
        os.kill(pids[victim], number)
        wait_until(lambda text=report: text in member.admin("doctor", check=False).stdout, SECONDS, report)
        assert state(member, "v1")["status"] == "Stopped" and all(has_exited(pid) for pid in pids)
        wait_until(lambda name=cgroup: not glob.glob(f"/sys/fs/cgroup/{name}") + glob.glob(f"/sys/fs/cgroup/*/{name}"),
                   SECONDS, "the removal of the cgroups")
        start(member, "v1")

    pid = state(member, "v1")["pid"]
    configure(member, "v1", {"boot.autorestart": "true"})
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: state(member, "v1")["pid"] not in (0, pid), SECONDS, "the automatic restart")
    configure(member, "v1", {"boot.autorestart": "false"})

    pids = processes(member, "v1")
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    member.covey("stop", "v1", "--force")
    assert all(has_exited(pid) for pid in pids)


def check_interrupted_start(member):
    """A machine that lacks some of its devices never runs: the resumed start replaces it."""
    crash_during(member, "start:machine-paused", start, member, "v1")
    [incomplete] = supervisors(member)
    member.start()
    wait_for_status(member, "v1", "Running")
    assert has_exited(incomplete) and len(supervisors(member)) == 1
    member.covey("stop", "v1", "--force")


def check_raw_keys(member):
    refused(400, "raw.qemu", configure, member, "v1", {"raw.qemu": "-name 'open"})
    refused(400, "Line 1", configure, member, "v1", {"raw.qemu.conf": "key = value"})
    for arguments, text in (("-device no-such-device", "no-such-device"), ("-no-such-option", "no-such-option"),
                            (f"-drive file={member.dir}/server.key,format=raw", "No such file")):
        configure(member, "v1", {"raw.qemu": arguments})
        refused(400, text, start, member, "v1")
        assert text in member.covey("info", "v1", "--show-log").stdout
        assert state(member, "v1")["status"] == "Stopped" and not supervisors(member)

    uuid = "11111111-2222-3333-4444-555555555555"
    configure(member, "v1", {"raw.qemu": f"-uuid '{uuid}'", "raw.qemu.conf": '[device "qemu_tablet"]'})
    start(member, "v1")
    machines.wait_for_console(member, "v1", f"Machine UUID {uuid}")
    written = member.rest.request("GET", "/1.0/instances/v1/logs/qemu.conf").body
    assert b"qemu_balloon" in written and b"qemu_tablet" not in written


@test(600, cost="costly")
def machine_supervision():
    """This needs no operating system, so the disk is empty."""
    cluster = Cluster(1)
    member = allow_crashes(cluster[1])
    member.restart()
    machines.allow_emulation(member)
    settings = [f"--config={key}={value}" for key, value in (machines.SMALL | machines.BIOS).items()]
    member.covey("init", "--empty", "--vm", "v1", *settings, stdin="")
    start(member, "v1")
    check_confinement(member)
    check_huge_pages(member)
    check_pinning(member)
    check_killed_processes(member)
    check_interrupted_start(member)
    check_raw_keys(member)
    member.covey("delete", "v1", "--force")
    assert not supervisors(member)


main()
