"""`cluster shutdown` and `cluster reboot` on nested hosts with systemd."""
import json
import re
import shlex
import time

import guide_blocks
from ceph_hosts import ARGUMENTS, NO_MODULES, Disk
from faults import advised_commands
from harness import main, test, wait_until
from site_hosts import APT_INSTALL, SECONDS, Site

HEALING_S = 20
CONFIG = {"cluster.offline_threshold": "15", "cluster.healing_threshold": str(HEALING_S),
          "cluster.shutdown_action": "evacuate"}
LIST = "covey list --format csv --columns nsL"
SETTLE = f"covey cluster wait --timeout {SECONDS - 20}"
REPLICATED = "-c replica.members=2 -c 'replica.schedule=0 0 1 1 *'"
REFUSAL = "only as the main process of systemd's covey.service"
nested = test(1800, real_network=True, cost="long", needs="packages")


def launch(site, name, options="", stop="true"):
    """The guest runs `stop` at its shutdown, and writes the times before and after that to /stops."""
    site.run(1, f"""covey launch bb {name} {options}
covey exec {name} -- sh -c 'cat >>/etc/inittab; kill -HUP 1' <<'END'
::shutdown:/bin/sh -c "date +%s >>/stops; {stop}; date +%s >>/stops"
END""")


def stop_times(site, name, number=1):
    return [int(line) for line in site.run(number, f"covey exec {name} -- cat /stops").stdout.split()]


def outlast_failover(site, number, late):
    """A suspended failover causes no event to wait for."""
    site.await_output(number, "covey doctor --details", f"covey cluster resume-failover host{late}")
    due = time.monotonic() + 2 * HEALING_S + 10
    wait_until(lambda: time.monotonic() > due or "EVACUATED" in site.output(number, "covey cluster list"), SECONDS,
               "the time of a failover", every=5)
    assert "EVACUATED" not in site.run(number, "covey cluster list").stdout


@nested
def cluster_shutdown():
    site = Site(3, CONFIG)
    launch(site, "web", "--target host2 -c boot.stop.priority=10", stop="sleep 8")
    launch(site, "app", "--target host3 -c boot.autorestart=true", stop="sleep 4")
    launch(site, "db", f"--target host1 -c boot.stop.priority=-1 {REPLICATED}")
    site.run(1, f"covey init bb idle --target host2; covey replica update db; {SETTLE}")
    home = site.run(1, LIST).stdout
    assert site.run(2, "covey cluster shutdown --dry-run").stdout.count("would stop") == 3
    site.fails(2, "covey cluster shutdown", "nothing was changed")
    assert site.run(2, "covey cluster shutdown --yes").stdout.count("is shutting down") == 3
    site.await_off(1, 2, 3)

    site.power_on(3, 2)
    site.await_output(2, LIST, "web,RUNNING,host2")
    outlast_failover(site, 2, late=1)
    assert re.search("^db,.*,host1$", site.run(2, LIST).stdout, re.M)
    assert "resume-failover host1" in site.run(2, "covey query '/1.0/cluster/what-if?members=host1'").stdout
    print(site.output(2, "covey status"), site.output(2, "covey doctor"))
    site.power_on(1)
    site.run(2, SETTLE)
    assert site.run(2, LIST).stdout == home
    times = [moment for name in ("web", "app", "db") for moment in stop_times(site, name)]
    assert len(times) == 6 and times == sorted(times), times
    for journal in site.on_all(lambda number: site.output(number, "journalctl -u covey -o cat")):
        print(journal[journal.index("site.power"):journal.index("daemon.stopped")])
        assert "shutdown.evacuation" not in journal and "no longer waiting" not in journal

    site.cut_power(1)  # The suspension has ended with the member's return.
    site.await_output(2, f"{LIST} | grep -v host1", "db,RUNNING")


@nested
def cluster_shutdown_loses_a_host():
    """All hosts send the request at once. One never returns, and its replica has the guest's last write, although
    a guest on another host has outlasted the time limit."""
    site = Site(3, CONFIG)
    launch(site, "db", f"--target host3 {REPLICATED}", stop="sleep 3")
    site.run(1, f"covey replica update db; {SETTLE}")
    launch(site, "deaf", "--target host2 -c boot.stop.priority=1 -c boot.host_shutdown_timeout=95", stop="sleep 900")
    site.on_all(lambda number: site.run(number, "covey cluster shutdown --yes --timeout 90"))
    site.await_off(1, 2, 3)
    site.power_on(1, 2)
    outlast_failover(site, 1, late=3)
    site.run(1, "covey cluster resume-failover host3")
    report = site.output(1, "covey doctor")
    assert "Planned: host3" not in report and "Bring host3 back" in report, report
    site.await_output(1, f"{LIST} | grep -v host3", "db,RUNNING")
    assert len(stop_times(site, "db")) == 2
    site.run(1, "covey delete --force deaf")
    site.fails(1, "covey cluster shutdown --yes", "host3 is left out")
    site.await_off(1, 2)


@nested
def cluster_shutdown_with_failing_hosts():
    site = Site(3)
    launch(site, "stuck", "--target host1 -c boot.stop.priority=1 -c boot.host_shutdown_timeout=900", stop="sleep 900")
    launch(site, "db", "--target host2")

    def boot_all(clean_stops):
        site.power_on(1, 2, 3)
        site.await_output(2, LIST, "db,RUNNING,host2\nstuck,RUNNING")
        site.run(2, SETTLE)
        assert len(stop_times(site, "db")) == 2 * clean_stops

    # The host that has received the request loses power while the others wait for it.
    site.run(1, f"{SETTLE}; covey cluster shutdown --yes --timeout 1200")
    site.await_output(2, "journalctl -u covey", "waiting for that host")
    site.fails(2, "covey launch bb late --target host2", "The cluster is shutting down")
    site.run(2, "covey delete late")
    site.cut_power(1)
    site.await_off(2, 3)
    boot_all(1)

    site.run(1, "covey cluster shutdown --yes --timeout 5")
    site.await_off(2, 3)
    site.cut_power(1)
    boot_all(2)

    # Without a quorum: first on a host that has lost it, then on one that has booted alone.
    site.cut_power(1, 3)
    assert site.fails(2, "covey cluster shutdown --yes", "may stay on").count("is left out") == 2
    site.await_off(2)
    site.power_on(3)
    site.await_output(3, "covey cluster shutdown --dry-run", "host3 would stop")
    site.fails(3, "covey cluster shutdown --yes", "host3 is shutting down")
    site.await_off(3)
    boot_all(3)


@nested
def cluster_shutdown_of_a_host_that_boots_alone():
    """covey.service is still starting then, so covey-shutdown.service is not active."""
    site = Site(2)
    launch(site, "router", "--target host2 -c boot.without_quorum=true", stop="sleep 3")
    site.run(1, f"{SETTLE}; covey cluster shutdown --yes")
    site.await_off(1, 2)
    shorten_wait = "sed -Ei 's/(waitready --timeout) [0-9]+/\\1 5/' /usr/lib/systemd/system/covey.service"
    for state, command in (("activating", "covey cluster shutdown --yes"), ("activating", f"{shorten_wait}; poweroff"),
                           ("active", "poweroff")):
        site.power_on(2)
        site.await_output(2, "pgrep -a -P $(pgrep -f '[l]xc monitor.* router')", "init")
        site.await_output(2, "systemctl show -p ActiveState covey", f"={state}\n")
        assert site.output(2, "systemctl show -P NRestarts covey") == "0\n"
        site.run(2, command, check=False)
        site.await_off(2)
    site.power_on(1, 2)
    site.await_output(1, LIST, "router,RUNNING")
    assert len(stop_times(site, "router")) == 2 * 4, stop_times(site, "router")
    # BusyBox also shuts down at systemd's last signal to all processes, which other guests ignore.
    stops = site.output(2, "journalctl -u covey -o cat | grep daemon.stopping")
    assert stops.count("instances=stop") == 4, stops


@nested
def cluster_shutdown_with_ceph():
    """Nested hosts cannot map volumes, so an object that is written during the shutdown stands in for a disk."""
    packages = ["ceph-common", "ceph-mon", "ceph-mgr", "ceph-osd"]
    site = Site(3, packages=packages)
    for number in site.numbers:
        site.outer.covey("config", "device", "add", f"host{number}", "osd", "unix-block", "path=/dev/sdb",
                         f"source={Disk(f'osd{number}').loop}")
    site.on_all(lambda number: site.run(number, f"""{APT_INSTALL} {" ".join(packages)}
echo 'CEPH_ARGS="{ARGUMENTS} {NO_MODULES}"' >/etc/default/ceph
ln -s /bin/true /usr/local/sbin/modprobe""", seconds=3 * SECONDS))
    site.run(1, "covey ceph add host1=/dev/sdb host2=/dev/sdb host3=/dev/sdb --yes", seconds=3 * SECONDS)
    launch(site, "slow", "--target host2 -c boot.host_shutdown_timeout=900", stop="until [ -e /go ]; do sleep 1; done")
    pool = site.run(1, "ceph osd pool ls").stdout.split()[-1]
    site.run(1, "covey cluster shutdown --yes")
    for number in (1, 3):
        site.await_output(number, "journalctl -u covey", 'member=host2 text="waiting for that host"')
    assert site.run(2, "ceph osd dump -f json-pretty").stdout.count('"noout"') == 2
    site.run(2, f"echo last | rados -p {pool} put probe -; touch /proc/$(pgrep -of 'until .* /g[o] ')/root/go")
    site.await_off(1, 2, 3)
    site.power_on(3, 2, 1)
    site.await_output(1, LIST, "slow,RUNNING")
    site.run(1, SETTLE)
    assert site.run(1, f"rados -p {pool} get probe -").stdout == "last\n"
    site.await_output(1, "ceph osd dump -f json", '"crush_node_flags":{}')
    for journal in site.on_all(lambda number: site.output(number, "journalctl -o cat")):
        print(*re.findall(r".*(?:ceph.shutdown|Stopped ceph|daemon.stop).*", journal), sep="\n")
        assert "Stopped ceph-osd@" in journal[journal.index("daemon.stopped"):] and "WARN ceph.shutdown" not in journal


NUT = """apt-get install --no-install-recommends nut-server nut-client
cd /etc/nut
echo MODE=standalone >nut.conf
printf 'ups.status: OL\\nbattery.runtime: 3000\\n' >ups.seq
printf '[ups]\\ndriver = dummy-ups\\nport = ups.seq\\nignorelb\\noverride.battery.runtime.low = 600\\n' >ups.conf
echo 'LISTEN 127.0.0.1' >upsd.conf
printf '[monitor]\\npassword = test\\nupsmon primary\\n' >upsd.users
cat >upsmon.conf <<'END'
MONITOR ups@127.0.0.1 1 monitor test primary
{line}
END
systemctl restart nut-driver-enumerator nut-server nut-monitor"""


@nested
def cluster_shutdown_by_nut():
    """Only host1 watches the UPS, so only covey can power host2 off."""
    site = Site(2, packages=["nut-server", "nut-client"])
    launch(site, "db", "--target host2")
    line, = (block.text for block in guide_blocks.blocks("site.md") if block.text.startswith("SHUTDOWNCMD"))
    site.run(1, NUT.format(line=line))
    site.await_output(1, "upsc ups@127.0.0.1", "ups.status: OL")
    site.run(1, "echo MODE=none >/etc/nut/nut.conf; systemctl mask nut-monitor --no-reload\n"  # for the next boot
                "printf 'ups.status: OB LB\\nbattery.runtime: 500\\n' >/etc/nut/ups.seq")
    site.await_off(1, 2)
    site.power_on(2, 1)
    site.await_output(1, LIST, "db,RUNNING,host2")
    assert len(stop_times(site, "db")) == 2


@nested
def site_guard():
    """Daemons that come ever closer to being the main process of covey.service, and at last one that is."""
    site = Site(2)
    daemon = "/usr/bin/coveyd --dir /var/lib/covey --no-gateway"
    wrapper = "/etc/systemd/system/covey.service.d/wrapper.conf"
    site.run(2, "systemctl stop covey")
    for start in (f"setsid -f {daemon} >log 2>&1",
                  f"systemd-run --unit other {daemon}",
                  f"""printf '[Service]\\nExecStart=\\nExecStart=/bin/sh -c "setsid -f {daemon}; exec sleep 1d"\\n' \\
                  >{wrapper}; systemctl daemon-reload; systemctl start covey"""):
        site.run(2, f"covey admin shutdown || true\n{start}\ncovey admin waitready --timeout {SECONDS}; {SETTLE}")
        site.fails(2, "covey cluster shutdown --yes", REFUSAL)
        for number in (1, 2):
            site.fails(number, """covey rpc Site/RebootCluster '{"confirm": "reboot-hosts"}'""", REFUSAL)
    site.fails(1, "covey cluster shutdown --yes",
               f"host2 is left out: The daemon may reboot or power off its host {REFUSAL}")
    site.await_off(1)
    assert site.output(2, "systemctl is-system-running").strip() in ("running", "degraded")


@nested
def cluster_shutdown_of_a_single_server():
    site = Site(1)
    launch(site, "db")
    site.fails(1, "covey cluster reboot --yes", "at least two members")
    assert "host1 is shutting down" in site.run(1, "echo yes | covey cluster shutdown").stdout
    site.await_off(1)
    site.power_on(1)
    site.await_output(1, LIST, "db,RUNNING")
    assert len(stop_times(site, "db")) == 2


def request_reboot(site, *members):
    request = json.dumps({"confirm": "reboot-hosts", "members": members})
    return json.loads(site.run(1, f"covey query -X POST /1.0/cluster/reboot -d '{request}'").stdout)["id"]


@nested
def cluster_reboot():
    site = Site(3, CONFIG)
    launch(site, "web", "--target host1")
    launch(site, "fixed", "--target host2 -c cluster.evacuate=stop")
    launch(site, "db", f"--target host3 {REPLICATED}")
    site.run(2, "mkdir -p /lib/modules/99.1.0-2-amd64; touch /boot/vmlinuz-99.1.0-2-amd64")
    site.run(1, f"covey replica update db; {SETTLE}")
    home = site.run(1, LIST).stdout
    site.await_output(1, "covey status", "A newer kernel waits for a reboot on host2 (99.1.0-2-amd64)")
    assert "99.1.0" not in site.output(1, "covey doctor || true; covey warning list")
    plan = site.fails(2, "covey cluster reboot", "nothing was changed")
    assert "3. host2" in plan and "newer kernel 99.1.0-2-amd64" in plan and "host2 reboots: fixed" in plan, plan

    followed = site.run(2, "covey cluster reboot --yes", check=False, seconds=3 * SECONDS).stdout
    print(followed)
    assert "(2 of 3): Rebooting" in followed  # The command ends with the third host.
    operation = re.search(r"operation delete ([\w-]+)", followed)[1]
    site.await_output(1, f"covey operation show {operation}", "status: Success")
    assert site.boots() == [2, 2, 2] and site.run(1, LIST).stdout == home
    assert "EVACUATED" not in site.run(1, "covey cluster list").stdout
    assert len(stop_times(site, "web")) == 4 and len(stop_times(site, "fixed")) == 2
    events = sorted((float(line.split()[0]), number) for number in site.numbers for line in site.output(
        number, "journalctl -u covey -o short-unix | grep -E 'site.power|daemon.ready' | tail -n 2").splitlines())
    assert [number for _, number in events[::2]] == [number for _, number in events[1::2]], "reboots have overlapped"


@nested
def cluster_reboot_brings_a_missing_module():
    """As after a kernel upgrade, host2 cannot load a module until its next boot, which empties /run."""
    site = Site(3)
    site.run(2, """cat >/usr/local/sbin/ip <<END
#!/bin/sh
[ -e /run/old-kernel ] && [ "\\$*" = "link add probe0 type bridge" ] && exit 2
exec $(command -v ip) "\\$@"
END
chmod +x /usr/local/sbin/ip; touch /run/old-kernel; systemctl restart covey""")

    def listed():
        problems = json.loads(site.run(1, "covey query /1.0/cluster/problems").stdout)
        return [one for one in problems if "lacks bridge" in one["description"]]
    problem, = wait_until(listed, SECONDS, "the missing module", every=2)
    command, = advised_commands(problem, ends="kernel", does="cluster reboot")
    site.run(1, f"covey {shlex.join(command)} --yes", seconds=3 * SECONDS)
    wait_until(lambda: not listed(), SECONDS, "the end of the problem", every=2)


@nested
def cluster_reboot_stops_at_a_problem():
    site = Site(3)
    launch(site, "web", "--target host2 -c cluster.evacuate=migrate")
    site.run(2, "mkdir /srv/here; covey config device add web here disk source=/srv/here path=/mnt")
    operation = request_reboot(site, "host2", "host3")
    site.await_output(1, f"covey query /1.0/operations/{operation}", "The evacuation of host2 has failed")
    assert site.boots() == [1, 1, 1]
    site.run(1, "covey delete --force web")

    launch(site, "slow", "--target host2 -c boot.host_shutdown_timeout=900", stop="until [ -e /go ]; do sleep 1; done")
    operation = request_reboot(site, "host2")
    site.await_output(1, f"covey operation show {operation}", "Evacuating")
    site.fails(3, "covey cluster reboot --yes", "already being rebooted")
    site.await_output(2, "pgrep -fa 'until .* /g[o]'", "/stops")
    site.run(2, f"covey operation delete {operation}; touch /proc/$(pgrep -of 'until .* /g[o] ')/root/go")
    site.await_output(1, f"covey operation show {operation}", "status: Cancelled")
    assert site.boots() == [1, 1, 1] and site.run(1, LIST).stdout == "slow,RUNNING,host2\n"

    site.run(2, "systemctl disable covey")
    advice = site.fails(1, "covey cluster reboot host2 host3 --yes --timeout 30", "host2 is not back")
    assert '"covey cluster restore host2"' in advice and '"covey cluster reboot host3"' in advice, advice
    site.fails(1, "covey cluster reboot host3 --yes", "because of host2")
    assert site.boots() == [1, 1, 1]
    site.run(2, "systemctl enable --now covey; covey cluster restore host2 --force")
    site.run(1, "covey cluster evacuate host3 --force; covey cluster reboot host3 --yes")
    assert site.boots() == [1, 2, 2] and "Evacuated" in site.run(1, "covey cluster show host3").stdout


@nested
def cluster_reboot_of_two_hosts():
    """The only voter reboots too. A cancellation and a shutdown end further rounds, and strand no member."""
    site = Site(2)
    operation = request_reboot(site)
    site.await_output(2, f"covey operation show {operation}", "status: Success")
    assert site.boots() == [2, 2]
    site.run(2, "systemctl disable covey")
    operation = request_reboot(site, "host2")
    site.await_output(2, "systemctl is-active covey", "inactive")
    site.run(1, f"covey operation delete {operation}")
    site.await_output(1, f"covey operation show {operation}", "status: Cancelled")
    site.await_output(2, "systemctl enable --now covey && echo started", "started")
    site.await_output(1, "covey cluster show host2", "status: Online")

    launch(site, "slow", "--target host2 -c cluster.evacuate=stop", stop="sleep 20")
    operation = request_reboot(site)
    site.await_output(1, f"covey operation show {operation}", "Evacuating")
    site.run(1, "covey cluster shutdown --yes")
    site.await_output(1, "covey status", "The cluster is shutting down")
    assert "REBOOTING" not in site.output(1, "covey status")
    site.await_off(1, 2)
    site.power_on(1, 2)
    site.await_output(1, f"covey query /1.0/operations/{operation}", "A shutdown of the cluster has ended")
    site.await_output(1, LIST, "slow,RUNNING")
    site.run(1, SETTLE)
    assert not re.search("shutting down|EVACUATED", site.output(1, "covey status"))
    assert site.boots() == [3, 4] and site.run(1, LIST).stdout == "slow,RUNNING,host2\n"


main()
