"""Uses the archive $COVEY_ARCHIVE on a Debian 12 host that systemd has booted. tests/portability/archive runs this."""
import os

import harness
from harness import main, test, wait_until
from hosts import GROUPS, Hosts

UNITS = "covey covey-gateway covey-shutdown"
INSTALL = "covey-*/install"
FILES = "find /usr/local -type f,l ! -path /usr/local/man"  # that link is Debian's

# The host's cgroups must be repaired before the daemon starts containers at boot.
GROUPS_AT_BOOT = f"""cat >/root/groups <<'END'
{GROUPS}
END
cat >/etc/systemd/system/groups.service <<END
[Unit]
Before=covey.service
[Service]
Type=oneshot
ExecStart=/bin/bash /root/groups
[Install]
WantedBy=multi-user.target
END
systemctl enable groups"""


def check_installation(hosts, host):
    refusal = host(INSTALL, check=False)
    assert refusal.returncode == 1 and "these are missing: liblxc" in refusal.stdout, refusal.stdout
    assert host(FILES).stdout == "", "the refused installation left files"
    advice = refusal.stdout.splitlines()[-1]
    hosts.mirror([], advice.split()[2:])
    host(f"{advice} --no-install-recommends")
    assert host("ldconfig -p | grep -E 'lib(grpc|protobuf|raft)'", check=False).stdout == ""
    host(INSTALL)
    assert host(f"systemctl is-active {UNITS}").stdout.split() == ["active"] * 3


def check_upgrade(host):
    def processes():
        return host("systemctl show -P MainPID covey covey-gateway; covey list c1 --format csv --columns p"
                    ).stdout.split()

    daemon, gateway, init = processes()
    host(INSTALL)
    new_daemon, new_gateway, new_init = processes()
    assert new_daemon not in (daemon, "0") and new_gateway not in (gateway, "0"), "the old programs still run"
    assert new_init == init, "the container did not keep running"
    host("covey exec c1 -- true")


def check_removal(host):
    init = host("covey list c1 --format csv --columns p").stdout.strip()
    host(f"test -d /proc/{int(init)}; /usr/local/lib/covey/install --remove")
    wait_until(lambda: host(f"test -d /proc/{init}", check=False).returncode != 0, 60, "the container has stopped")
    assert host(f"systemctl is-active {UNITS}", check=False).stdout.split() == ["inactive"] * 3
    assert host(f"{FILES}; find /etc/systemd -name 'covey*'").stdout == ""


@test(900, real_network=True)
def archive_units():
    hosts = Hosts(1)

    def host(script, **options):
        return hosts.run(1, script, **options)

    def wait_for_container():
        try:
            wait_until(lambda: host("covey query /1.0; covey exec c1 -- test -e /kept", check=False).returncode == 0,
                       120, "REST answers and the container runs")
        except AssertionError:
            print(host("journalctl -u 'covey*' --no-pager --lines 20", check=False).stdout)
            raise

    hosts.send(1, os.environ["COVEY_ARCHIVE"], "tar -xz")
    hosts.send(1, harness.busybox_image(), "cat >bb.tar.gz")
    check_installation(hosts, host)
    host("covey admin init --auto; covey image import bb.tar.gz --alias bb")
    host("covey launch bb c1; covey exec c1 -- touch /kept")
    wait_for_container()
    check_upgrade(host)
    host(GROUPS_AT_BOOT)
    hosts.outer.covey("restart", "host1", seconds=180)
    hosts.prepare(1)
    wait_for_container()
    check_removal(host)
    host(INSTALL)  # continues with the state that the removal kept
    wait_for_container()
    print("ran containers under", host("systemctl --version").stdout.splitlines()[0])


main()
