"""A disk device never attaches the empty directory of a mount that its host has not made."""
import pathlib

from harness import main, needs_covey, test
from hidden_files import hidden, in_mounts_of
from host_cluster import HostCluster
from replicated import fails, shell


@test(120)
def disk_waits_for_the_mount_of_its_source():
    needs_covey("LXD attaches the empty directory")
    cluster = HostCluster(1)
    cluster.import_image()
    (member,) = cluster
    top = pathlib.Path(member.test.dir, "mnt")
    for name in "my nas/films", "unit", "old/data", "later", "units", "real/pool":
        (top / name).mkdir(parents=True)
    (top / "link").symlink_to("my nas/films")
    (top / "srv").symlink_to("var")
    (top / "var").symlink_to(f"{top}/real/")
    (top / "fstab").write_text(f"# shares\nnas:/media\t{top}/my\\040nas/  nfs nofail 0 0\n/swap none swap sw\n"
                               f"/dev/sdx {top}/srv ext4 nofail\n"
                               f"/dev/sdz {top}/old ext4 noauto\n/dev/sdy {top}/later ext4 noauto")
    (top / "units/any.mount").write_text(f"[Mount]\r\nWhat=nas:/other\r\nWhere = {top}/unit\r\n")
    member.covey("init", "busybox", "web")
    add = ("config", "device", "add", "web")

    with hidden(member, "/etc/fstab", source=top / "fstab"), \
            hidden(member, "/etc/systemd/system", source=top / "units"):
        member.covey(*add, "films", "disk", f"source={top}/link", "path=/films")
        fails(member, f'"{top}/my nas" is a mount point in /etc/fstab, but is not mounted', "start", "web")
        in_mounts_of(member, "sh", "-c", f"mount -t tmpfs none '{top}/my nas' && mkdir -p '{top}/my nas/films/one'")
        member.covey("start", "web")
        assert shell(member, "web", "ls /films") == "one"

        fails(member, "any.mount, but is not mounted", *add, "unit", "disk", f"source={top}/unit", "path=/unit")
        fails(member, "is not mounted", *add, "later", "disk", f"source={top}/later", "path=/later")
        for source in "srv", "real":
            fails(member, f'"{top}/real" is a mount point', *add, "linked", "disk", f"source={top}/{source}", "path=/l")
        fails(member, "is not mounted", "storage", "create", "early", "dir", f"source={top}/srv/pool")
        member.covey(*add, "optional", "disk", f"source={top}/later", "path=/optional", "required=false")
        member.covey(*add, "follows", "disk", f"source={top}/later", "path=/follows", "propagation=rslave")
        in_mounts_of(member, "umount", "--lazy", f"{top}/my nas")  # the attached disk is no obstacle to other changes
        member.covey(*add, "old", "disk", f"source={top}/old", "path=/old")
        shown = shell(member, "web", "echo $(ls /old /films | grep -v :; grep -c /optional /proc/mounts)")
        assert shown == "one data 0"


main()
