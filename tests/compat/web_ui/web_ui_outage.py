"""The web UI without a quorum: an open page, a reload after a boot, and a browser that has no login."""
import leftovers
import replicated
from browser import Host, run_script
from harness import main, test, wait_until


class OutageHost(Host):
    def boot_alone(self, name):
        member = self.members[name]
        leftovers.kill_host_processes(member)
        member.start(wait=False)
        wait_until(lambda: member.rest.get("/1.0/status"), replicated.SECONDS, "the status")


@test(500, cost="long")
def web_ui_outage():
    cluster = replicated.start_cluster({"cluster.healing_threshold": "30"})
    first = cluster[1]
    replicated.create(first, "shop", count=1)
    first.covey("start", "shop")
    first.covey("launch", "busybox", "plain", "--target", first.name)
    replicated.settle(first)
    run_script(cluster, "outage.js", host=OutageHost(cluster))


main()
