"""Backup targets and restic backups in the browser; gateway/ui/test/backups.js has the steps."""
import pathlib

from browser import Host, run_script
from harness import Cluster, main, test
from restic_program import use_restic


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


main()
