"""Backup targets and restic backups in the browser; gateway/ui/test/backups.js has the steps."""
import pathlib

import disks
import guest_disks
import harness
import machines
from browser import Host, run_script
from harness import Cluster, main, test
from restic_program import use_restic
from restic_targets import back_up, directory_config


class BackupHost(Host):
    def damage(self):
        pack = max(pathlib.Path(self.directory()).glob("restic/**/data/*/*"), key=lambda path: path.stat().st_size)
        with pack.open("r+b") as file:
            file.seek(pack.stat().st_size // 2)
            file.write(b"damage")


@test(600, cost="long")
def web_ui_backups():
    use_restic()
    cluster = Cluster(1)
    host = BackupHost(cluster)
    cluster.import_image()
    cluster[1].covey("init", "busybox", "web")
    cluster[1].covey("file", "push", "-", "web/root/a & b.txt", stdin="keep this")
    run_script(cluster, "backups.js", host=host)


@test(1800, cost="long", real_network=True)
def web_ui_files_of_a_disk():
    """The network is for the download of a kernel."""
    use_restic()
    with guest_disks.libguestfs():
        cluster = Cluster(1, config=directory_config())
        member, tree = cluster[1], pathlib.Path(harness.CURRENT.dir, "tree")
        machines.allow_emulation(member)
        (tree / "reports").mkdir(parents=True)
        (tree / "reports" / "a & b.txt").write_text("keep this", encoding="utf-8")
        member.covey("storage", "volume", "create", "default", "data", "--type=block", "size=8MiB")
        guest_disks.place(guest_disks.ext4(tree, 8), disks.volume_disk(member, "data"), 0)
        back_up(member, "/1.0/storage-pools/default/volumes/custom/data")
        run_script(cluster, "backup_disks.js")


main()
