"""A leader that returns after more than five minutes. The scenario waits that long, but needs almost no CPU time."""
import time

from harness import main, needs_covey, test, wait_until
from host_cluster import HostCluster
from slow_guests import SECONDS, launch, make_share, state

OUTAGE_SECONDS = 400


@test(900, cost="long")
def autostart_after_long_outage():
    """A member that boots long before the leader still starts its instances."""
    needs_covey("LXD does not start without a leader")
    cluster = HostCluster(2)
    cluster.import_image()
    leader, host = cluster[1], cluster[2]
    launch(host, "c", make_share(host), {"boot.host_shutdown_action": "force-stop"})
    host.expected_down = True
    host.admin("shutdown")
    host.stop()
    leader.stop()
    host.start(wait=False)
    time.sleep(OUTAGE_SECONDS)
    leader.start()
    wait_until(lambda: state(leader, "c")["status"] == "Running", SECONDS, "the automatic start")


main()
