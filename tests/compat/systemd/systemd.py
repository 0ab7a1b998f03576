"""Installs the Debian packages on a systemd host that has the first release from `cmake --install`.

The packages take over its state and its running container. A killed gateway restarts, socket activation starts the
daemon, and removal keeps the state."""
import fcntl
import os
import subprocess

import harness
import prepare
from harness import ROOT, Skip, main, needs_covey, test, wait_until
from hosts import Hosts, make_packages

FIRST = "7ddd2b485cdaabbf4f30b6961527c9158c4287bb"
CACHE = os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey")
ASK = """import socket
s = socket.socket(socket.AF_UNIX)
s.settimeout(30)
s.connect("/var/lib/covey/unix.socket")
s.sendall(b"GET /1.0 HTTP/1.1\\r\\nHost: x\\r\\nConnection: close\\r\\n\\r\\n")
print(s.makefile("rb").readline().decode())"""

# That release does not detect the ID range of a host that is itself a container.
INSTALL = """tar -x --keep-directory-symlink -C /
bash deps run
apt-get install libraft0
echo root:1000000:65536 | tee -a /etc/subuid >>/etc/subgid
systemd-sysusers
systemctl daemon-reload
systemctl enable --now covey
covey admin waitready
covey admin init --auto
covey profile create kept"""

# The packages that `deploy/deps run` installs, and a library that later versions link statically.
NEEDED = '''eval "$(sed -n "/^run_.*=(/,/)/p" "$0")"; echo "${run_packages[@]}" libraft0'''

# The process that runs c1, and its start time.
MONITOR = r"ps -eo pid,lstart,args | grep '\[lxc monitor\].* c1$'"


def first_version():
    """Returns a tarball of the files that the first release installs."""
    kept = f"{CACHE}/covey-{FIRST[:7]}.tar"
    os.makedirs(CACHE, exist_ok=True)
    with open(kept + ".lock", "w", encoding="utf-8") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.exists(kept):
            try:
                prepare.find_commit(FIRST)
            except LookupError as reason:
                raise Skip(f"this checkout lacks the history with the first version: {reason}") from None
            tree = os.path.join(harness.CURRENT.dir, "first")
            prepare.step("build_commit", FIRST, tree, "-DCMAKE_BUILD_TYPE=None", "-DCMAKE_C_FLAGS=-O0")  # for speed
            subprocess.run(["tar", "-C", tree, "--owner=0", "--group=0", "-cf", kept + ".new", "."], check=True)
            os.rename(kept + ".new", kept)
    return kept


def check_upgrade(host, answers):
    """A container keeps running during the installation, and the packaged daemon manages it afterwards."""
    host("covey image import /root/bb.tar.gz --alias bb; covey launch bb c1; covey exec c1 -- sh -c 'echo here >/kept'")
    monitor = host(MONITOR).stdout
    host("apt-get install covey covey-client covey-compat")
    wait_until(answers, 30, "REST of the package")
    assert host("covey list --format csv --columns ns").stdout == "c1,RUNNING\n"
    assert host(MONITOR).stdout == monitor, "the container did not go on"
    assert host("covey exec c1 -- cat /kept").stdout == "here\n"
    assert "kept" in host("lxc profile list --format csv").stdout, "the state was not taken over"
    assert host("readlink /var/lib/lxd").stdout == "covey\n"
    daemon = host("systemctl show -P MainPID covey").stdout
    host("apt-get install --reinstall covey")
    wait_until(answers, 30, "REST of the next package")
    assert host("systemctl show -P MainPID covey").stdout != daemon, "the former daemon runs on"
    assert host(MONITOR).stdout == monitor, "the container did not go on"
    host("covey restart c1 --force; covey exec c1 -- cat /kept")


def check_units(host, answers):
    for _ in range(8):  # more often than systemd's usual limit of five starts in ten seconds
        host("systemctl kill -s KILL covey-gateway")
        wait_until(answers, 60, "the next gateway")
    assert host("systemctl is-enabled covey covey-gateway covey-shutdown").stdout.split() == ["enabled"] * 3
    assert "remote-fs.target" in host("systemctl show -P After covey").stdout.split()  # disks may be on NFS or iSCSI
    host("systemctl stop covey")
    assert not answers()
    host("systemctl start covey.socket covey-gateway.socket")
    assert answers(), "the socket did not wake the gateway and the daemon"
    host("systemctl stop covey.socket covey-gateway.socket covey covey-gateway; systemctl start covey")
    host("systemctl is-active covey-shutdown")  # otherwise nothing stops the containers at host shutdown


@test(900, real_network=True, cost="long", needs="packages")
def systemd():
    needs_covey("covey's own units")
    installed = first_version()
    hosts = Hosts(1)

    def host(script, **options):
        return hosts.run(1, script, **options)

    def answers():
        return "200 OK" in host(f"python3 -c '{ASK}'", check=False).stdout

    deps = os.path.join(ROOT, "deploy", "deps")
    hosts.mirror(make_packages(), subprocess.run(["bash", "-c", NEEDED, deps], capture_output=True, text=True,
                                                 check=True).stdout.split())
    hosts.send(1, deps, "cat >deps")
    hosts.send(1, harness.busybox_image(), "cat >bb.tar.gz")
    hosts.send(1, installed, INSTALL)
    check_upgrade(host, answers)
    check_units(host, answers)
    hosts.outer.covey("restart", "host1", seconds=90)
    wait_until(lambda: host("true", check=False).returncode == 0 and answers(), 90, "REST after a boot")
    hosts.prepare(1)
    host("apt-get remove covey covey-compat")
    assert not answers()
    assert "instances=stop" in host("journalctl -u covey --no-pager").stdout, "containers are not stopped"
    assert host("test -e /var/lib/lxd", check=False).returncode != 0
    host("test -d /var/lib/covey/database")


main()
