"""Protecting instances, and editors that keep work, in the browser; gateway/ui/test/protect.js has the steps."""
import pathlib

import harness
from background import speed_up
from browser import run_script
from harness import Cluster, main, test


@test(300, cost="long")
def web_ui_protect():
    speed_up()
    cluster = Cluster(3)
    cluster.import_image()
    member = cluster[1]
    directory = pathlib.Path(harness.CURRENT.dir, "backups")
    directory.mkdir()
    member.covey("backup", "target", "add", "offsite", str(directory))
    member.covey("launch", "busybox", "db", "--volume", "data:/data")
    member.covey("init", "--empty", "web")
    run_script(cluster, "protect.js")


main()
