"""Every command block of docs/guide, in the order of its pages, on three Debian hosts.

A block runs on node1, unless a comment before it says otherwise:
  <!-- on node2 -->             runs on that host; `on all` runs it on each
  <!-- at the end, on all -->   the same, but after all pages; this is for uninstalling
  <!-- file user-data.yaml -->  is the content of a file in the home directory of node1
  <!-- first host -->           `covey cluster form` on node1, which keeps running until the next block has ended
  <!-- joining hosts -->        runs on node2 and node3, with the passphrase as input; node1's plan is then accepted
  <!-- with OVN -->             is run by tests/cluster/network/ovn_guide.py instead
  <!-- not run: WHY -->         cannot run here
The word TOKEN is replaced with the last token that a block printed. If lines of a block begin with `$ `, only those are
commands."""
import concurrent.futures
import os
import pathlib
import re
import subprocess
import time

import harness
from forming import Command
from harness import ROOT, main, needs_covey, program, test
from hosts import NETWORK, Hosts, make_packages
from image_server import ImageServer
from namespaces import inside

GUIDE = os.path.join(ROOT, "docs", "guide")
COUNT = 3
BLOCK = re.compile(r"(?:^<!-- ([^\n]*) -->\n+)?^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
TOKEN = re.compile(r"^[A-Za-z0-9+/=]{60,}$", re.MULTILINE)
AT_THE_END = "at the end, "
KNOWN = re.compile(rf"({AT_THE_END})?on (node[123]|all)|first host|joining hosts|file [\w./-]+|with OVN|"
                   r"not run: .{5,}")
# Prints the processes, mounts, interfaces, firewall tables, units and files of covey. The watchdog exits later.
TRACES = r"""ps -eo args | grep -E 'covey|lxc|dnsmasq' | grep -vE 'grep|covey-watchdog'
grep /var/lib/covey /proc/self/mountinfo
ls /sys/class/net | grep -vxE 'lo|eth0'
nft list tables
systemctl list-unit-files --no-legend 'covey*'
find /etc /usr /var/lib -xdev -name '*covey*'"""


def pages():
    """The pages' file names, in the order of the table of contents."""
    with open(os.path.join(GUIDE, "README.md"), encoding="utf-8") as file:
        names = re.findall(r"\]\(([\w-]+\.md)\)", file.read())
    missing = {name for name in os.listdir(GUIDE) if name.endswith(".md")} - set(names) - {"README.md"}
    assert not missing, f"docs/guide/README.md does not name {missing}"
    return names


def blocks(name):
    """(line, mark, text) of each block of a page."""
    with open(os.path.join(GUIDE, name), encoding="utf-8") as file:
        text = file.read()
    for found in BLOCK.finditer(text):
        mark, language, block = found.groups("")
        if language == "mermaid":  # a diagram
            continue
        line = text.count("\n", 0, found.start(3)) + 1
        assert not mark or KNOWN.fullmatch(mark), f"{name}:{line}: what does <!-- {mark} --> mean?"
        assert mark or language in ("", "sh"), f"{name}:{line}: a block of {language} must be a file, or not run"
        yield line, mark, block
    bare = BLOCK.sub("", text)
    indented = re.search(r"\n\n {4}(?! *[-*\d])[^\n]+", bare)
    assert indented is None, f"{name}: put commands between lines of ``` instead of indenting them: {indented.group()}"


class Reader:
    """Runs the blocks of the guide."""

    def __init__(self, hosts):
        self.hosts, self.token, self.failed, self.first_host = hosts, "", [], None
        self.postponed = []

    def start(self, number, script):
        return Command(self.hosts.outer, [program("covey"), "exec", f"host{number}", "--", "bash", "-ec", script])

    def join_hosts(self, script):
        words = self.first_host.passphrase()
        others = [self.start(number, script).type(words) for number in range(2, COUNT + 1)]
        self.first_host.expect(" is ready", len(others)).type("").expect("Continue?").type("yes")
        for command in (self.first_host, *others):
            command.ends(0)

    def block(self, place, mark, text):
        if mark.startswith("not run") or mark == "with OVN":
            return
        if mark.startswith(AT_THE_END):
            self.postponed.append((place, mark.removeprefix(AT_THE_END), text))
            return
        if mark == "first host":
            self.first_host = self.start(1, text)
            return
        if mark == "joining hosts":
            self.join_hosts(text)
            return
        if mark.startswith("file"):
            self.hosts.run(1, f"cat >{mark[5:]} <<'END-OF-FILE'\n{text}END-OF-FILE")
            return
        shown = re.findall(r"^\$ (.*)$", text, re.MULTILINE)
        script = "\n".join(shown) if shown else text
        numbers = range(1, COUNT + 1) if mark == "on all" else [int(mark[-1]) if mark else 1]
        typed = re.sub(r"\bTOKEN\b", lambda _: self.token, script)

        def type_on(number):
            started = time.monotonic()
            result = self.hosts.run(number, typed, check=False)
            print(f"{place} node{number} {time.monotonic() - started:.1f}", flush=True)
            return result
        with concurrent.futures.ThreadPoolExecutor(COUNT) as pool:
            results = list(pool.map(type_on, numbers))
        for result in results:
            if result.returncode:
                self.failed.append(place)
                print(f"{script}\n→ exit {result.returncode}\n{result.stdout}", flush=True)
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


def check_first_page(hosts):
    """Three members, and a container with an address."""
    members = hosts.run(3, "covey cluster list --format csv").stdout.splitlines()
    assert len(members) == COUNT and all("ONLINE" in line for line in members), members
    address = hosts.run(2, "covey list web1 --format csv --columns 4").stdout
    assert re.match(r"\d+\.\d+\.\d+\.\d+ \(eth0\)", address.strip('"')), address


def check_uninstalling(reader):
    """By now node1 and node2 are a cluster with running containers, and node3 has left it."""
    def traces(number):
        return reader.hosts.run(number, f"set +e\n{TRACES}", check=False).stdout

    assert "[lxc monitor]" in traces(1) + traces(2)
    for block in reader.postponed:
        reader.block(*block)
    for number in range(1, COUNT + 1):
        assert not traces(number), f"node{number} still has:\n{traces(number)}"


@test(1200, real_network=True)
def guide():
    needs_covey("covey's own guide")
    chapters = [(name, list(blocks(name))) for name in pages()]
    hosts = Hosts(COUNT)
    serve_public_images(hosts)
    hosts.mirror(make_packages(), ["busybox-static", "curl"])
    for number in range(1, COUNT + 1):
        hosts.run(number, f"hostname node{number}; cp /srv/mirror/covey*.deb .")
    reader = Reader(hosts)
    for name, found in chapters:
        for line, mark, text in found:
            reader.block(f"{name}:{line}", mark, text)
        if name == "first-cluster.md":
            check_first_page(hosts)
    assert not reader.failed, f"these blocks failed: {reader.failed}"
    check_uninstalling(reader)
    assert not reader.failed, f"uninstalling failed: {reader.failed}"


main()
