"""The web UI offers the remedies of refusals; gateway/ui/test/refusals.js has the steps."""
from browser import run_script
from harness import Cluster, main, test


@test(300, cost="long")
def web_ui_refusals():
    cluster = Cluster(2)
    cluster.import_image()
    for line in ("launch busybox web -c limits.memory=2GiB --target node1", "snapshot web monday",
                 "config set web limits.memory=1GiB", "project set default limits.memory=1GiB"):
        cluster[1].covey(*line.split(), stdin="")
    run_script(cluster, "refusals.js")


main()
