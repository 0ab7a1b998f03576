"""The cluster of the guide's tutorial in network namespaces, and a reader who types the guide's blocks on its hosts."""
import concurrent.futures
import os
import pathlib
import re

import guide_blocks
import harness
from forming import Form, assert_formed, write_preseed
from harness import program
from host_cluster import HostCluster
from overlay_cluster import Place

NETWORK = "192.0.2"
ROUTER = f"{NETWORK}.1"
SECONDS = 300
SYSTEMCTL = re.compile(r"^systemctl (stop|start) covey\n", re.MULTILINE)
# The hosts share the packages of the test's host, so an installation only checks that those exist.
PRELUDE = 'apt() { [ "$1" = install ] && dpkg --status "${@:2}" >/dev/null; }\n'


class GuideHosts(HostCluster):
    """Standalone servers at 192.0.2.11 and up. `outside` is another host on their link."""

    def __init__(self, count):
        super().__init__(count, formed=False)
        self.outside = Place(self.switch, ROUTER)
        self.outside.run("ip", "addr", "add", f"{ROUTER}/24", "dev", "bridge0")

    def member(self, index, host, core_host):
        return super().member(index, f"{NETWORK}.{10 + index}", core_host)


def form_cluster(members):
    preseed = write_preseed(members, storage={"driver": "btrfs"})
    for command in [Form(member, "--preseed", preseed) for member in members]:
        command.ends(0)
    assert_formed(members, "btrfs")


class Reader:
    """`words` maps texts of the examples, such as a server's name, to what stands for them here. BusyBox stands
    in for the tutorial's image `debian`."""

    def __init__(self, count=3, formed=True, image=True):
        self.hosts = GuideHosts(count)
        self.first, self.token = self.hosts[1], ""
        self.home = pathlib.Path(harness.CURRENT.dir, "home")
        for name in "srv", "backups":
            (self.home / name).mkdir(parents=True)
        self.prefix = pathlib.Path(program("covey")).parents[1]
        self.words = {"/usr/share/": f"{self.prefix}/share/", "/srv/": f"{self.home}/srv/",
                      "/mnt/backups": f"{self.home}/backups"}
        if formed:
            form_cluster(self.hosts.members)
        if formed and image:
            self.covey("image", "import", harness.busybox_image(), "--alias", "debian")

    def covey(self, *arguments, stdin=""):
        return self.first.covey(*arguments, stdin=stdin).stdout

    def instance(self, name):
        return self.first.rest.get(f"/1.0/instances/{name}")

    def answer(self, command, text="yes"):
        """Gives every use of the command this line as its input."""
        self.words[command] = f"<<<'{text}' {command}"

    def follow(self, page, heading=None, until=None):
        """Executes the blocks that guide_blocks.take() selects, and returns their output."""
        return "".join(self.execute(block) for block in guide_blocks.take(page, heading, until))

    def execute(self, block):
        if block.file:
            (self.home / block.file).write_text(block.text)
            return ""
        script = block.commands
        for written, here in self.words.items():
            script = script.replace(written, here)
        script = re.sub(r"\bTOKEN\b", lambda _: self.token, script)
        members = {"": [self.first], "on all": self.hosts.members}.get(block.mark) or [self.hosts[int(block.mark[-1])]]
        output = ""
        # The parts alternate between commands and actions of systemctl, which the harness stands in for.
        for number, part in enumerate(SYSTEMCTL.split(script)):
            if number % 2:
                self.control_daemons(members, part)
            elif part:
                with concurrent.futures.ThreadPoolExecutor(len(members)) as pool:
                    output += "".join(pool.map(self.shell, members, [part] * len(members)))
        print(f"{block.place}\n{output}", flush=True)
        self.token = ([self.token] + guide_blocks.TOKEN.findall(output))[-1]
        return output

    @staticmethod
    def control_daemons(members, action):
        for member in members:
            member.stop() if action == "stop" else member.start(wait=False)
        for member in members if action == "start" else ():
            member.wait_ready()

    def shell(self, member, script):
        environment = {"PATH": f"{self.prefix}/bin:{os.environ['PATH']}", "no_proxy": "*",
                       "COVEY_CONF": f"{self.home}/{member.name}.conf"}
        typed = f"exec 2>&1; cd {self.home}; {PRELUDE}{script.replace('/var/lib/covey', member.dir)}"
        result = member.run(["bash", "-ec", typed], stdin="", env=environment, seconds=SECONDS, check=False)
        assert result.returncode == 0, f"exit {result.returncode} on {member.name}:\n{script}\n{result.stdout}"
        return result.stdout
