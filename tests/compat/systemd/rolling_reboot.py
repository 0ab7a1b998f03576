"""`reboot` on one systemd host after another, with cluster.shutdown_action=evacuate."""
import concurrent.futures

import harness
from harness import main, needs_covey, test, wait_until
from hosts import GROUPS, NETWORK, Hosts, make_packages

SECONDS = 180
FIRST = f"""config: {{core.https_address: "{NETWORK}.11:8443", cluster.shutdown_action: evacuate}}
storage_pools: [{{name: local, driver: dir}}]
profiles: [{{name: default, devices: {{root: {{type: disk, path: /, pool: local}}}}}}]
cluster: {{server_name: host1, enabled: true}}"""
JOINING = """cluster: {{enabled: true, server_address: "{address}:8443", cluster_token: "{token}"}}"""
# The restore starts instances before Hosts.prepare() could run.
INSTALL = f"""cat >/groups <<'END'
{GROUPS}
END
mkdir /etc/systemd/system/covey.service.d
printf '[Service]\\nExecStartPre=/bin/sh /groups\\n' >/etc/systemd/system/covey.service.d/groups.conf
apt-get install --no-install-recommends covey covey-client"""
BOOT = "ps -o lstart= -p 1"


def form_cluster(hosts):
    hosts.mirror(make_packages())
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda number: hosts.run(number, INSTALL), (1, 2, 3)))
    hosts.run(1, f"covey admin init --preseed <<'END'\n{FIRST}\nEND")
    for number in (2, 3):
        token = hosts.run(1, f"covey cluster add host{number} --quiet").stdout.split()[-1]
        preseed = JOINING.format(address=f"{NETWORK}.{10 + number}", token=token)
        hosts.run(number, f"covey admin init --preseed <<'END'\n{preseed}\nEND")
    hosts.send(1, harness.busybox_image(), "cat >bb.tar.gz; covey image import bb.tar.gz --alias bb")


@test(1200, real_network=True, cost="long", needs="packages")
def rolling_reboot():
    needs_covey("covey's own units")
    hosts = Hosts(3)
    form_cluster(hosts)
    hosts.run(1, "covey launch bb web --target host1; covey launch bb fixed --target host2 -c cluster.evacuate=stop;"
                 "covey exec web -- sh -c 'echo here >/kept'; covey cluster wait")
    listing = "covey list --format csv --columns nsL"
    home = hosts.run(1, listing).stdout
    assert home == "fixed,RUNNING,host2\nweb,RUNNING,host1\n", home
    for number, asked in ((1, 2), (2, 3)):
        booted = hosts.run(number, BOOT).stdout
        with concurrent.futures.ThreadPoolExecutor() as pool:
            waiting = pool.submit(hosts.run, asked, f"covey cluster wait --after-reboot host{number} -t {SECONDS}"
                                  " >waiting", seconds=2 * SECONDS)
            wait_until(lambda: "not begun" in hosts.run(asked, "cat waiting", check=False).stdout, SECONDS, "the wait")
            hosts.run(number, "reboot", check=False)
            waiting.result()
        assert hosts.run(number, BOOT).stdout != booted, "the wait has ended before the reboot"
        assert hosts.run(asked, listing).stdout == home
        assert "EVACUATED" not in hosts.run(asked, "covey cluster list").stdout
        assert "at its shutdown" not in hosts.run(asked, "covey warning list").stdout
        journal = hosts.run(number, "journalctl -u covey --no-pager").stdout
        assert "this member is evacuated" in journal and "shutdown.restore" in journal, journal
    assert "restor" in hosts.run(1, "covey query /1.0/instances/web/placement").stdout, "it has not been away"
    assert hosts.run(1, "covey exec web -- cat /kept").stdout == "here\n"


main()
