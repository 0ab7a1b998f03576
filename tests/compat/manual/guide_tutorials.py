"""Both tutorials in sequence on one cluster, with Debian's image, and without the optional removal of `hello`.

compat/guide covers the packages and the image server. cluster/service_stays_available counts the failed requests of a
smaller shop."""
import re
import signal
import subprocess

from forming import Form, assert_formed
from guide_blocks import GUIDE, blocks, follows_guide, take
from guide_reader import NETWORK, SECONDS, Reader
from harness import ROOT, main, test, wait_until
from host_power import cut_power, reset_network

FIRST, SECOND = "first-cluster.md", "service.md"
HELLO = "Hello from covey\n"


class Tutorials(Reader):
    def __init__(self):
        super().__init__(formed=False)
        self.left = [block for page in (FIRST, SECOND) for block in blocks(page) if block.has_commands or block.file]
        take(SECOND)
        del self.words["/srv/"]  # these pages use it only in guests

    def next_blocks(self, heading):
        found = [block for block in self.left if block.heading == heading]
        assert found and found == self.left[:len(found)], f"{heading} is not the next step, but {self.left[:1]}"
        del self.left[:len(found)]
        return found

    def step(self, heading):
        return "".join(self.execute(block) for block in self.next_blocks(heading))

    def fetch(self, url):
        return self.hosts.outside.run("sh", "-c", f"curl --noproxy '*' -sm20 {url} || true")

    def order(self, item):
        """Returns the order's number."""
        def number():
            return re.fullmatch(r"web[12] has taken order (\d+)\n", self.fetch(f"{NETWORK}.50/{item}"))
        return int(wait_until(number, SECONDS, f"the order of {item}", 1).group(1))

    def wait_for_hello(self):
        wait_until(lambda: self.fetch(f"{NETWORK}.40") == HELLO, SECONDS, "the first tutorial's page", 1)

    def ask_another(self, member):
        self.first = next(one for one in self.hosts.running() if one is not member)

    def boot(self, member):
        reset_network(self.hosts, member)
        member.start()
        self.first.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)


def form(members, commands):
    """On a terminal, with the default answers."""
    creating, joining = (text.split()[3:] for text in commands)
    first = Form(members[0], *creating, terminal=True)
    others = [Form(member, *joining).type(first.passphrase()) for member in members[1:]]
    first.expect(" is ready", len(others)).type("")
    for question in "Fail over automatically?", "Evacuate hosts at shutdown?":
        first.expect(question).type("")
    first.expect("Continue?").type("yes")
    for command in first, *others:
        command.ends(0)
    assert_formed(members, "btrfs")
    members[0].covey("config", "set", "backups.compression_algorithm=none")  # saves minutes


def launch_hello(reader):
    """The image comes from a file instead of the image server."""
    image = reader.home / "debian.tar.gz"
    subprocess.run([f"{ROOT}/deploy/make-debian-image", image], check=True, timeout=900)
    reader.first.covey("image", "import", str(image), "--alias", "debian", seconds=SECONDS)
    block, = reader.next_blocks("3. Launch a container")
    reader.shell(reader.first, re.sub(r"(?m)^covey image .*\n", "", block.commands))
    assert HELLO in reader.step("4. Reach it from your LAN")
    reader.words["covey status"] = "covey status || [ $? = 2 ]"  # the test's host can have an incident of its own
    assert "Unprotected: hello" in reader.step("5. Look at the cluster")


def set_up_shop(reader):
    """Returns the key of the backups."""
    reader.step("Write the shop")
    reader.answer("covey protect")
    key = re.search(r"[0-9a-f]{64}", reader.step("Set up the service")).group()
    for name in "web1", "web2":
        wait_until(lambda name=name: reader.fetch(f"{NETWORK}.50/cake").startswith(name), SECONDS, name, 1)
    assert re.search(r"web[12] has taken order \d+\n", reader.step("Place an order"))
    return key


def reboot_hosts(reader):
    """Every instance moves away and back, and `covey cluster wait` needs all of their ports to answer."""
    for member in reader.hosts:
        before = reader.order("milk")
        reader.ask_another(member)
        member.stop(signal.SIGPWR, SECONDS)
        cut_power(reader.hosts, member)
        reader.wait_for_hello()
        reader.boot(member)
        assert reader.order("milk") > before
        reader.wait_for_hello()


def lose_host(reader):
    lost = next(one for one in reader.hosts if one.name == reader.instance("db")["location"])
    reader.ask_another(lost)
    before = reader.order("bread")
    reader.step("Lose a host")
    cut_power(reader.hosts, lost)
    assert reader.order("butter") > before
    reader.covey("config", "set", "cluster.healing_restore_delay=1")
    reader.boot(lost)
    reader.wait_for_hello()
    reader.step("Clean up after the host has returned")
    assert reader.covey("list", "--format", "csv", "--columns", "ns").split() == [
        f"{name},RUNNING" for name in ("db", "hello", "web1", "web2")]


def lose_cluster(reader, forming, key):
    before = reader.order("jam")
    reader.step("Back up now")
    reader.shell(reader.first, re.search(r"kept `hello`, also run `(.*?)`", (GUIDE / SECOND).read_text("utf-8"))[1])
    for member in reader.hosts:
        cut_power(reader.hosts, member)
    new = [reader.hosts.add(start=False).start() for _ in range(3)]
    form(new, forming)
    reader.first = new[0]
    reader.answer("covey backup target add", key)
    reader.answer("covey backup restore-cluster")
    reader.answer("covey backup confirm")
    reader.step("Restore into a new cluster")
    reader.wait_for_hello()
    assert reader.order("honey") > before
    status = reader.first.covey("status", check=False).stdout
    assert "4 of 4 running" in status and "Unprotected: hello (" in status, status
    assert set(reader.covey("file", "pull", "db/data/orders", "-").split()) >= {"tea", "bread", "jam", "honey"}


@test(3000, real_network=True, cost="long", needs="packages")
@follows_guide
def guide_tutorials():
    reader = Tutorials()
    reader.next_blocks("1. Install the packages")
    forming = [block.commands for block in reader.next_blocks("2. Form the cluster")]
    form(reader.hosts.members, forming)
    launch_hello(reader)
    key = set_up_shop(reader)
    reboot_hosts(reader)
    lose_host(reader)
    lose_cluster(reader, forming, key)
    assert not reader.left, f"the scenario has not executed {[block.place for block in reader.left]}"
    reader.covey("stop", "--all", "--force")


main()
