"""The forms that hand a project to a colleague; gateway/ui/test/projects.js fills them in."""
from browser import Host, run_script
from harness import main, test
from namespaces import NETWORK
from overlay_cluster import OUTSIDE, OverlayCluster


class LanHost(Host):
    def addresses(self):
        """A free one, and one that is in use."""
        return [f"{NETWORK}.200", OUTSIDE]


@test(600, cost="costly")
def web_ui_projects():
    cluster = OverlayCluster(1)
    cluster.create_overlay()
    # Chromium aborts its requests whenever an address of its host changes, so it gets a host without a daemon.
    desktop = cluster.add(start=False)
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    run_script(cluster, "projects.js", desktop.inside, LanHost(cluster))


main()
