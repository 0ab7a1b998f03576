"""A Linux guest without virtio drivers stands in for Windows. It has no agent, and reports on its serial console."""
import datetime
import hashlib
import os
import pathlib
import re
import subprocess
import time

import boot_media
import harness
import machines
from harness import Cluster, main, test, wait_until
from live_moves import SECONDS

HOST_ADDRESS, GUEST_ADDRESS = "10.77.0.1", "10.77.0.2"
ROOT_OFFSET = (boot_media.BOOT_START + boot_media.BOOT_SIZE) << 20
# Each round writes to the SATA disk, and reads it and both CDs without the guest's cache.
CHECKER = f"""#!/bin/sh
modprobe -a sr_mod xhci-pci usb-storage e1000e
ip address add {GUEST_ADDRESS}/24 dev eth0; ip link set eth0 up
echo "clock $(cat /sys/class/rtc/rtc0/since_epoch) tpm $(ls /sys/class/tpm) virtio $(grep -c virtio /proc/modules)."
sum() {{ dd if=$1 bs=64k iflag=direct 2>/dev/null | md5sum | cut -c1-8; }}
(until [ -b /dev/sr1 ]; do sleep 1; done
 for round in $(seq 100000); do
   echo "$round $RANDOM" | dd of=/root/data bs=64k conv=sync,fsync 2>/dev/null
   [ "$(sum /root/data)" = "$(md5sum </root/data | cut -c1-8)" ] && disk=good || disk=bad
   echo "round $round: $disk $(sum /dev/sr0) $(sum /dev/sr1) $(dmesg | grep -ci 'i/o error')."
   usleep 200000
 done) >/dev/ttyS0 2>&1 &
"""
PREPARE = """set -e
debugfs -R "rdump /lib/modules ." "$ROOT"
mkdir tree && cd tree && busybox cpio -i <"$INITRD"
rm lib/modules/*/virtio*
cp ../modules/*/libata.ko ../modules/*/*ahci.ko lib/modules/*/
{ grep -v virtio lib/modules/order; printf '%s.ko\\n' libata libahci ahci; } >../order
mv ../order lib/modules/order
find . | busybox cpio -o -H newc >../initrd
cd .. && mcopy -o -i "$DISK@@1M" initrd ::
{ ls modules/*/virtio* | sed 's|^|rm /lib/|'
  printf '%s\\n' 'write checker /etc/rc.local' 'write checker /etc/no-agent' 'write checker /etc/no-dhcp'
} | debugfs -w "$ROOT"
"""


def write_system(disk):
    work = pathlib.Path(harness.CURRENT.dir, "guest")
    work.mkdir()
    (work / "checker").write_text(CHECKER, encoding="ascii")
    (work / "checker").chmod(0o755)
    subprocess.run(["dd", f"if={machines.image_file('disk.raw', 'generic')}", f"of={disk}", "bs=1M",
                    "conv=notrunc,sparse", "status=none"], check=True)
    variables = {"DISK": disk, "ROOT": f"{disk}?offset={ROOT_OFFSET}",
                 "INITRD": machines.image_file("initrd", "generic")}
    subprocess.run(["sh", "-c", PREPARE], cwd=work, env=os.environ | variables, check=True, stdout=subprocess.DEVNULL)


def rounds(member):
    return re.findall(r"round (\d+): (.*)\.", machines.console_log(member, "win"))


def expect_progress(member, result, after):
    """Returns the number of the last round. A guest that had rebooted would count from 1 again."""
    def later():
        found = rounds(member)
        return found if found and int(found[-1][0]) > after + 2 else None
    found = wait_until(later, machines.BOOT_SECONDS, "further rounds of the guest", every=0.3)
    numbers = [int(number) for number, _ in found]
    assert numbers == sorted(numbers) and (after == 0 or numbers[0] > 1 or len(numbers) > after), numbers
    assert {text for _, text in found} == {result}, found
    wait_until(lambda: subprocess.run(["busybox", "ping", "-c1", "-W1", GUEST_ADDRESS], capture_output=True,
                                      check=False).returncode == 0, SECONDS, "an answer through the e1000e card")
    return numbers[-1]


def check_first_line(member, started):
    """The hardware clock has the time of the host's zone, which is not UTC."""
    clock = int(re.search(r"clock (\d+) tpm tpm0 virtio 0\.", machines.console_log(member, "win"))[1])
    zone = subprocess.check_output(["date", "+%z"], text=True).strip()  # this process began in another zone
    offset = datetime.datetime.strptime(zone, "%z").utcoffset().total_seconds()
    assert abs(offset) >= 3600 and -5 < clock - offset - started < time.time() - started + 5, (clock, offset, started)


@test(900, cost="long", needs="live-move")
def machine_without_virtio_moves_live():
    cluster = Cluster(2)
    one, two, add = cluster[1], cluster[2], ("config", "device", "add", "win")
    machines.allow_emulation(*cluster)
    subprocess.run(["ip", "-batch", "-"], check=True, text=True,
                   input=f"link add wire up type bridge\naddress add {HOST_ADDRESS}/24 dev wire\n")
    one.covey("init", "win", "--empty", "--vm", "--target", one.name, "-c", "image.os=Windows",
              "-c", "limits.memory=384MiB", "-d", "root,io.bus=sata", "-d", "root,size=128MiB", stdin="")
    write_system(f"{one.dir}/storage-pools/default/containers/win/rootfs/root.img")
    cds = [boot_media.data_cd({"readme": bus}) for bus in ("sata", "usb")]
    one.covey(*add, "drivers", "disk", f"source={cds[0]}", "io.bus=sata")
    one.covey(*add, "installer", "disk", f"source={cds[1]}")
    one.covey(*add, "eth0", "nic", "nictype=bridged", "parent=wire", "model=e1000e")
    sums = [hashlib.md5(pathlib.Path(cd).read_bytes()).hexdigest()[:8] for cd in cds]
    result, started = f"good {sums[0]} {sums[1]} 0", int(time.time())
    one.covey("start", "win")
    last = expect_progress(one, result, 0)
    check_first_line(one, started)
    for target in (two, one):
        one.covey("move", "win", "--target", target.name, seconds=SECONDS)
        last = expect_progress(target, result, last)
    one.covey("stop", "win", "--stateful", seconds=SECONDS)
    one.covey("start", "win", seconds=SECONDS)
    expect_progress(one, result, last)
    assert machines.console_log(one, "win").count(machines.BOOTED) <= 1
    one.covey("delete", "win", "--force")


main()
