"""A virtual machine whose agent cannot set up or freeze the guest, or whose pool is full."""
import os
import pathlib

import machines
from faults import Finding, fault, run_fix
from harness import wait_until
from hidden_files import in_mounts_of


@fault("guest", "crash-consistent")
def share_cannot_be_mounted(cluster):
    member = cluster[2]
    source = f"{member.dir}.guest-share"
    os.mkdir(source)
    machines.allow_emulation(member)
    image = machines.import_image(member, alias="guest-fault")
    machines.init(member, "v1", "--target", member.name, image=image)
    member.covey("config", "device", "add", "v1", "data", "disk", f"source={source}", "path=/etc/inittab/data")
    member.covey("start", "v1")
    machines.wait_for_agent(member, "v1")
    yield Finding("guest", "v1", "device data", "/etc/inittab", member=member, url="/1.0/instances/v1")
    member.covey("config", "device", "set", "v1", "data", "path=/data")
    yield
    hook = "/etc/covey/freeze-hook.d/fails"
    machines.shell(member, "v1", f"mkdir -p $(dirname {hook}); ln -s /bin/busybox {hook}")
    member.covey("snapshot", "v1")
    problem = yield Finding("crash-consistent", "v1", hook, member=member, url="/1.0/instances/v1")
    run_fix(member, problem, ends="crash-consistent")
    yield
    member.covey("delete", "v1", "--force")
    member.covey("image", "delete", image)
    member.covey("config", "unset", "vm.emulation", "--target", member.name)


def launch_in_tight_pool(cluster):
    """Returns the member, the directory of its pool, and the image."""
    member = cluster[2]
    source = pathlib.Path(f"{member.dir}.tight")
    source.mkdir(exist_ok=True)
    in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=1G", "none", source)
    for one in cluster:
        one.covey("storage", "create", "tight", "dir", "--target", one.name, *[f"source={source}"] * (one is member))
    member.covey("storage", "create", "tight", "dir")
    machines.allow_emulation(member)
    image = machines.import_image(member, alias="guest-fault")
    machines.launch(member, "v1", "--target", member.name, "--storage", "tight", image=image)
    return member, source, image


def check_nvme_drive(member, source):
    """QEMU would pass the failed writes to the guest, so the machine pauses before the pool is full."""
    member.covey("storage", "volume", "create", "tight", "fast", "--type=block", "size=64MiB", "--target", member.name)
    member.covey("config", "device", "add", "v1", "fast", "disk", "pool=tight", "source=fast", "io.bus=nvme")
    wait_until(lambda: machines.shell(member, "v1", "ls /dev/nvme0n1; true"), 60, "the drive")
    space = os.statvfs(f"/proc/{member.process.pid}/root{source}")
    # The command must have started before the pause, because a paused machine refuses it.
    write = "sleep 2; dd if=/run/data of=/dev/nvme0n1 bs=1M conv=fsync && touch /run/written"
    machines.shell(member, "v1", f"({write}) </dev/null >/dev/null 2>&1 &")
    in_mounts_of(member, "mount", "-o", f"remount,nr_blocks={space.f_blocks - space.f_bfree + 64}", source)
    yield Finding("machine-paused", "v1", "almost full", member=member, url="/1.0/instances/v1")
    in_mounts_of(member, "mount", "-o", "remount,size=1G", source)
    yield
    wait_until(lambda: machines.shell(member, "v1", "ls /run/written; true"), 60, "the end of the write")
    machines.shell(member, "v1", "echo 3 >/proc/sys/vm/drop_caches; head -c 6291456 /dev/nvme0n1 | cmp /run/data")


@fault("machine-paused")
def pool_of_a_machine_is_full(cluster):
    member, source, image = launch_in_tight_pool(cluster)
    machines.shell(member, "v1", "dd if=/dev/urandom of=/run/data bs=1M count=6; sync")
    space = os.statvfs(f"/proc/{member.process.pid}/root{source}")
    in_mounts_of(member, "mount", "-o", f"remount,nr_blocks={space.f_blocks - space.f_bfree + 256}", source)
    member.rest.post("/1.0/instances/v1/exec", {"command": ["sh", "-c", "cp /run/data /root; sync"]}, wait=False)
    paused = Finding("machine-paused", "v1", "No space left", member=member, url="/1.0/instances/v1")
    yield paused
    member.covey("pause", "v1")
    assert "is frozen" in member.covey("exec", "v1", "true", stdin="", check=False).stderr
    member.covey("start", "v1")
    yield paused
    in_mounts_of(member, "mount", "-o", "remount,size=1G", source)
    yield
    wait_until(lambda: not machines.shell(member, "v1", "pidof cp sync; true"), 60, "the end of the copy")
    machines.shell(member, "v1", "sync; echo 3 >/proc/sys/vm/drop_caches; cmp /run/data /root/data")
    yield from check_nvme_drive(member, source)
    member.covey("delete", "v1", "--force")
    member.covey("storage", "volume", "delete", "tight", "fast", "--target", member.name)
    member.covey("image", "delete", image)
    member.covey("storage", "delete", "tight")
    in_mounts_of(member, "umount", "--lazy", source)
    member.covey("config", "unset", "vm.emulation", "--target", member.name)
