"""Restoring backups in the browser; gateway/ui/test/recover.js has the steps."""
from browser import run_script
from crashes import allow_crashes
from harness import Cluster, main, test
from s3_server import S3Server


@test(300, cost="long")
def web_ui_recover():
    cluster = Cluster(0, formed=False)
    for _ in range(2):
        allow_crashes(cluster.add(start=False)).start()
    cluster.form(config=S3Server(f"{cluster.prefix}.50").config("off"))
    cluster.import_image()
    member = cluster[2]
    member.covey("storage", "volume", "create", "default", "data", "--target", member.name)
    member.covey("init", "busybox", "web", "--target", member.name, "-c", "backups.target=off",
                 "-c", "user.state=saved")
    member.covey("storage", "volume", "attach", "default", "data", "web", "/data")
    member.covey("backup", "create", "off", "web")
    member.covey("backup", "rehearse", "off", "web", "--command", "true")
    member.rest.post("/1.0/instances/web/backups", {"name": "monday"})
    member.covey("config", "set", "web", "user.state=changed")
    run_script(cluster, "recover.js")


main()
