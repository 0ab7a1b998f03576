"""The property of doctor_property.py, for the faults that need OVN."""
from background import speed_up
from faults import run_faults
from harness import main, needs_covey, test
from ovn_lab import OvnCluster


@test(900, cost="long", emulated=True)
def doctor_names_faults_of_ovn():
    """The lab "ovn": one chassis, and the instance `app` in an OVN network on a physical uplink."""
    def create():
        cluster = OvnCluster(1)
        cluster.create_uplink()
        cluster.import_image()
        cluster.create_network("net", {"ipv4.address": "10.50.0.1/24", "ipv4.nat": "true", "ipv6.address": "none"})
        cluster.launch("app", cluster[1], "net").reach(cluster.outside)
        return cluster
    needs_covey("LXD has no doctor")
    speed_up(10)  # A stalled OVN is otherwise reported only after a minute and a half.
    run_faults("ovn", create)


if __name__ == "__main__":
    main()
