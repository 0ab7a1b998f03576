"""The guide's pages that need packages, systemd or a Debian image, on three Debian hosts. See guide_blocks.py."""
import concurrent.futures
import os
import pathlib
import re
import shlex
import subprocess
import time

import harness
from apt_repository import Repository
from forming import Command
from guide_blocks import TOKEN, follows_guide, take
from harness import ROOT, main, needs_covey, program, test, wait_until
from hosts import NETWORK, SOURCES, Hosts, make_packages
from image_server import ImageServer
from namespaces import inside

COUNT = 3
AT_THE_END = "at the end, "
# Prints the processes, mounts, interfaces, firewall tables, units and files of covey. The watchdog exits later.
TRACES = r"""ps -eo args | grep -E 'covey|lxc|dnsmasq' | grep -vE 'grep|covey-watchdog'
grep /var/lib/covey /proc/self/mountinfo
ls /sys/class/net | grep -vxE 'lo|eth0'
nft list tables
systemctl list-unit-files --no-legend 'covey*'
find /etc /usr /var/lib -xdev -name '*covey*'"""


class Reader:
    """Runs the blocks of the guide."""

    def __init__(self, hosts):
        self.hosts, self.token, self.failed, self.first_host = hosts, "", [], None
        self.postponed, self.output = [], ""

    def start(self, number, script):
        return Command(self.hosts.outer, [program("covey"), "exec", f"host{number}", "--", "bash", "-ec", script])

    def join_hosts(self, script):
        words = self.first_host.passphrase()
        others = [self.start(number, script).type(words) for number in range(2, COUNT + 1)]
        self.first_host.expect(" is ready", len(others)).type("").expect("Continue?").type("yes")
        for command in (self.first_host, *others):
            command.ends(0)

    def wait_for_status(self, text):
        """The status does not wait for a slow member, and exits with 2 if a new host has an incident."""
        def is_complete():
            result = self.hosts.run(1, text, check=False)
            print(result.stdout, flush=True)
            return (result.returncode in (0, 2) and result.stdout.count(" ONLINE ") == COUNT
                    and f"{NETWORK}.40" in result.stdout)
        wait_until(is_complete, 300, "the status with all members and the exposed address", every=2)

    def follow(self, page, until=None):
        for block in take(page, until=until):
            self.block(block.place, block.mark, block.commands)

    def block(self, place, mark, text):
        if mark.startswith(AT_THE_END):
            self.postponed.append((place, mark.removeprefix(AT_THE_END), text))
            return
        if mark == "first host":
            self.first_host = self.start(1, text)
            return
        if mark == "joining hosts":
            self.join_hosts(text)
            return
        if text == "covey status\n":
            self.wait_for_status(text)
            return
        if mark.startswith("file"):
            self.hosts.run(1, f"cat >{mark[5:]} <<'END-OF-FILE'\n{text}END-OF-FILE")
            return
        numbers = range(1, COUNT + 1) if mark == "on all" else [int(mark[-1]) if mark else 1]
        typed = re.sub(r"\bTOKEN\b", lambda _: self.token, text)

        def type_on(number):
            started = time.monotonic()
            result = self.hosts.run(number, typed, check=False)
            print(f"{place} node{number} {time.monotonic() - started:.1f}", flush=True)
            return result
        with concurrent.futures.ThreadPoolExecutor(COUNT) as pool:
            results = list(pool.map(type_on, numbers))
        for result in results:
            self.output += result.stdout
            if result.returncode:
                self.failed.append(place)
                print(f"{text}\n→ exit {result.returncode}\n{result.stdout}", flush=True)
            self.token = ([self.token] + TOKEN.findall(result.stdout))[-1]


def serve_public_images(hosts):
    """Starts a mock of the server `images:` on the hosts' network."""
    name = "images.linuxcontainers.org"
    folder = pathlib.Path(harness.CURRENT.dir, "public")
    folder.mkdir()
    files = [folder / "meta.tar.xz", folder / "rootfs.squashfs"]
    subprocess.run([os.path.join(ROOT, "deploy", "make-debian-image"), "--split", *files], check=True, timeout=300)
    with inside(hosts.outer):
        server = ImageServer(f"{NETWORK}.1", str(folder), name, 443)
    server.offer("debian/12/cloud", "20260101", *(path.read_bytes() for path in files), kind="squashfs")
    for number in range(1, COUNT + 1):
        hosts.run(number, f"echo {NETWORK}.1 {name} >>/etc/hosts")
        trust = "cat >/usr/local/share/ca-certificates/images.crt; update-ca-certificates"
        hosts.send(number, server.certificate, trust)


def check_first_page(reader):
    """Three members, a container with an address, its page, and a link to the web UI."""
    hosts = reader.hosts
    assert "Hello from covey\n" in reader.output and "/ui/" in reader.output, reader.output
    members = hosts.run(3, "covey cluster list --format csv").stdout.splitlines()
    assert len(members) == COUNT and all("ONLINE" in line for line in members), members
    address = hosts.run(2, "covey list hello --format csv --columns 4").stdout
    assert re.match(r"\d+\.\d+\.\d+\.\d+ \(eth0\)", address.strip('"')), address
    hosts.run(1, "covey restart hello")
    assert "Hello from covey\n" in hosts.run(2, f"curl -s --retry 8 --retry-all-errors http://{NETWORK}.40").stdout


def follow_guest_login(reader):
    """The guest installs its SSH server from the hosts' mirror. node2 is the reader's computer."""
    hosts = reader.hosts
    key = hosts.run(2, """apt-get install --no-install-recommends openssh-client >/dev/null
ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
echo 'StrictHostKeyChecking accept-new' >~/.ssh/config
cat ~/.ssh/id_ed25519.pub""").stdout.splitlines()[-1]
    hosts.run(1, f"mkdir -p ~/.ssh; echo {shlex.quote(key)} >~/.ssh/id_ed25519.pub")
    reader.follow("guest-login.md", until="2. Install an SSH server")
    hosts.send(1, f"{hosts.folder}/mirror.tar", f"covey exec web -- bash -c {shlex.quote(SOURCES)}")
    reader.follow("guest-login.md")
    assert hosts.run(2, f"ssh root@{NETWORK}.41 hostname").stdout == "web\n"
    assert hosts.run(1, "covey exec web -- passwd --status root").stdout.startswith("root P ")


def check_uninstalling(reader):
    """By now the hosts are a cluster with running containers."""
    def traces(number):
        return reader.hosts.run(number, f"set +e\n{TRACES}", check=False).stdout

    assert "[lxc monitor]" in traces(1) + traces(2) + traces(3)
    for block in reader.postponed:
        reader.block(*block)
    for number in range(1, COUNT + 1):
        assert not traces(number), f"node{number} still has:\n{traces(number)}"


@test(2400, real_network=True, cost="long", every_ci_run=True)
@follows_guide
def guide():
    needs_covey("covey's own guide")
    hosts = Hosts(COUNT)
    serve_public_images(hosts)
    hosts.mirror(make_packages(), ["curl", "openssh-server"], only_dependencies=True)
    repository = Repository()
    repository.serve(hosts)
    repository.publish(*make_packages())
    for number in range(1, COUNT + 1):
        hosts.run(number, f"hostname node{number}; apt-get install --no-install-recommends curl")
    reader = Reader(hosts)
    reader.follow("first-cluster.md")
    check_first_page(reader)
    follow_guest_login(reader)
    for page in "images.md", "profiles.md", "installing.md":
        reader.follow(page)
    assert not reader.failed, f"these blocks failed: {reader.failed}"
    check_uninstalling(reader)
    assert not reader.failed, f"uninstalling failed: {reader.failed}"


main()
