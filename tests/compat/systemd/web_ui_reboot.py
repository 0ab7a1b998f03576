"""The web UI reboots nested hosts, among them the one that serves its page; gateway/ui/test/reboot.js has the steps."""
import re

from browser import Host, run_script
from harness import main, test
from site_hosts import Site

LIST = "covey list --format csv --columns nsL"


class SiteHost(Host):
    def __init__(self, site: Site):
        super().__init__(site.cluster)
        self.site = site

    def link(self) -> str:
        return re.findall(r"https:\S+", self.site.run(1, "covey ui").stdout)[0]

    def boots(self) -> list[int]:
        return self.site.boots()


@test(1800, real_network=True, cost="long", needs="packages")
def web_ui_reboot() -> None:
    site = Site(3)
    site.run(1, "covey launch bb web --target host1; covey launch bb fixed --target host2 -c cluster.evacuate=stop")
    site.run(2, "mkdir -p /lib/modules/99.1.0-2-amd64; touch /boot/vmlinuz-99.1.0-2-amd64")
    home = site.run(1, LIST).stdout
    run_script(site.cluster, "reboot.js", site.outer.inside, SiteHost(site))
    assert site.boots() == [2, 3, 2] and site.run(1, LIST).stdout == home
    assert "EVACUATED" not in site.run(1, "covey cluster list").stdout


main()
