"""A virtual machine whose agent cannot set up the guest, or whose pool is full."""
import os
import pathlib

import machines
from faults import Finding, fault
from harness import wait_until
from hidden_files import in_mounts_of


@fault("guest")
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
    member.covey("delete", "v1", "--force")
    member.covey("image", "delete", image)
    member.covey("config", "unset", "vm.emulation", "--target", member.name)


@fault("machine-paused")
def pool_of_a_machine_is_full(cluster):
    member = cluster[2]
    source = pathlib.Path(f"{member.dir}.tight")
    source.mkdir()
    in_mounts_of(member, "mount", "-t", "tmpfs", "-o", "size=1G", "none", source)
    for one in cluster:
        one.covey("storage", "create", "tight", "dir", "--target", one.name, *[f"source={source}"] * (one is member))
    member.covey("storage", "create", "tight", "dir")
    machines.allow_emulation(member)
    image = machines.import_image(member, alias="guest-fault")
    machines.launch(member, "v1", "--target", member.name, "--storage", "tight", image=image)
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
    member.covey("delete", "v1", "--force")
    member.covey("image", "delete", image)
    member.covey("storage", "delete", "tight")
    in_mounts_of(member, "umount", "--lazy", source)
    member.covey("config", "unset", "vm.emulation", "--target", member.name)
