"""Virtual machines for scenarios: the small image of deploy/make-vm-image, and guests that boot under KVM or
emulation.

Under emulation, a boot costs about 6 s of CPU time with BIOS, 9 s with UEFI and 15 s with Secure Boot, so `launch` uses
BIOS unless the scenario asks for other firmware. In the guest, these files change what the next boot does: /etc/no-
agent, /etc/no-dhcp and an executable /etc/rc.local. /etc/ignore-power-button applies at once.
"""
import contextlib
import functools
import os
import pathlib
import shutil
import subprocess
import tempfile

import harness
from harness import ROOT, Skip, needs_covey, wait_until

BOOT_SECONDS = 300  # from the start until the agent answers, on a busy host
BOOTED = "busybox has booted"  # on the serial console, which then has a root shell
SMALL = {"limits.memory": "256MiB"}
BIOS = {"security.csm": "true", "security.secureboot": "false"}
UEFI = {"security.csm": "false", "security.secureboot": "false"}
SECURE_BOOT = {"security.csm": "false", "security.secureboot": "true", "limits.memory": "384MiB"}


def need_machines():
    needs_covey("LXD cannot emulate a machine")
    if os.uname().machine != "x86_64" or not shutil.which("qemu-system-x86_64"):
        raise Skip("virtual machines need x86-64 and QEMU")


@functools.cache
def _directory(kernel):
    # This only reads the cache, because a test's network has no way out. tests/run fills it.
    command = [os.path.join(ROOT, "deploy", "make-vm-image"), "--kernel", kernel, "--directory"]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def image_file(name, kernel="cloud"):
    """The path of a shared file that must not be changed: unified.tar.gz, metadata.tar.gz, disk.qcow2, disk.raw,
    vmlinuz or initrd. `kernel` is "cloud", or "generic" for 9p, USB and graphics."""
    need_machines()
    return os.path.join(_directory(kernel), name)


@functools.cache
def _kvm_works():
    """/dev/kvm can exist on a host where guests hang. The probe takes long there, so a success or a failure is kept
    until the host reboots."""
    if not os.access("/dev/kvm", os.R_OK | os.W_OK):
        return False
    boot = pathlib.Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    record = pathlib.Path(_directory("cloud"), f"accelerator-{boot}")
    if not record.exists():
        command = [os.path.join(ROOT, "tests", "vm", "accelerator"), image_file("vmlinuz")]
        new = record.with_suffix(f".{os.getpid()}")
        new.write_bytes(subprocess.check_output(command))
        new.rename(record)
    return "-accel kvm" in record.read_text(encoding="ascii")


def uses_kvm():
    """CI emulates, so that its result does not depend on the machine that it is given."""
    scenario = harness.TESTS.get(harness.CURRENT.name) if harness.CURRENT else None
    if scenario and scenario.emulated:
        return False
    assert not (scenario and scenario.traits.cost == "quick"), \
        "a quick scenario needs emulated=True, because plain tests/run does not build the kernel that probes KVM"
    return not (os.environ.get("CI") or os.environ.get("COVEY_TEST_EMULATE")) and _kvm_works()


def allow_emulation(*members):
    """Lets the members run machines: under KVM if that works on this host, and otherwise under emulation."""
    need_machines()
    if uses_kvm():
        return
    for member in members:
        member.rest.patch("/1.0", {"config": {"vm.emulation": "true"}})


@contextlib.contextmanager
def without_spice():
    """Hides QEMU's modules for SPICE, which Debian 13 has in a separate package, from the test host."""
    modules = "/usr/lib/x86_64-linux-gnu/qemu"
    with tempfile.TemporaryDirectory() as others:
        shutil.copytree(modules, others, ignore=shutil.ignore_patterns("*spice*", "*qxl*"), dirs_exist_ok=True)
        subprocess.run(["mount", "--bind", others, modules], check=True)
        try:
            yield
        finally:
            subprocess.run(["umount", "--lazy", modules], check=True)


def import_image(member, alias="machine", kernel="cloud"):
    """Imports the split image, and returns its fingerprint."""
    files = [image_file(name, kernel) for name in ("metadata.tar.gz", "disk.qcow2")]
    member.lxc("image", "import", *files, "--alias", alias)
    return member.rest.get(f"/1.0/images/aliases/{alias}")["target"]


def prepare(cluster, kernel="cloud"):
    """Lets all members run machines, and imports the image as "machine"."""
    allow_emulation(*cluster)
    return import_image(cluster[1], kernel=kernel)


def init(member, name, *arguments, config=None, image="machine"):
    """Creates a small machine that boots with BIOS. `config` overrides that; `arguments` go to `covey init`."""
    settings = [word for key, value in (SMALL | BIOS | (config or {})).items() for word in ("-c", f"{key}={value}")]
    member.covey("init", image, name, "--vm", *settings, *arguments, stdin="")


def launch(member, name, *arguments, config=None, image="machine", wait=True):
    """Creates a machine like `init` and starts it. With `wait`, returns when its agent answers."""
    init(member, name, *arguments, config=config, image=image)
    member.covey("start", name)
    if wait:
        wait_for_agent(member, name)


def wait_for_agent(member, name, seconds=BOOT_SECONDS):
    """A machine without an agent reports -1 processes."""
    def answers():
        return member.rest.get(f"/1.0/instances/{name}/state")["processes"] > 0
    try:
        wait_until(answers, seconds, f"the agent of {name}", every=0.3)
    except AssertionError as error:
        raise AssertionError(f"{error}\n{console_log(member, name, check=False)[-2000:]}") from None


def console_log(member, name, check=True):
    return member.covey("console", name, "--show-log", check=check).stdout


def wait_for_console(member, name, text=BOOTED, count=1, seconds=BOOT_SECONDS):
    """Waits until the serial console has shown `text` so many times. This needs no agent."""
    wait_until(lambda: console_log(member, name).count(text) >= count, seconds, f"{text!r} on the console of {name}",
               every=0.3)


def shell(member, name, script, **options):
    """Runs a script in the guest and returns its output without the final newline. `options` go to Member.run."""
    return member.covey("exec", name, "--", "sh", "-c", script, **({"stdin": ""} | options)).stdout.rstrip("\n")


def boot_id(member, name):
    return shell(member, name, "cat /proc/sys/kernel/random/boot_id")


def address(member, name, interface="eth0", family="inet", seconds=60):
    """Waits until the guest has a global address on the interface, and returns it."""
    def find():
        addresses = (member.rest.get(f"/1.0/instances/{name}/state")["network"] or {})[interface]["addresses"]
        return next((one["address"] for one in addresses if one["family"] == family and one["scope"] == "global"), None)
    return wait_until(find, seconds, f"an address on {interface} of {name}", every=0.3)
