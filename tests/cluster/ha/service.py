"""The web shop of docs/guide/service.md, built with that page's commands, under constant requests from another host:
through a reboot of every host, the loss of one, and the loss of the whole cluster."""
import concurrent.futures
import contextlib
import dataclasses
import functools
import itertools
import os
import pathlib
import re
import signal
import socket
import threading
import time

import harness
from forming import Command, Form, assert_formed, write_preseed
from guide_blocks import follows_guide, take
from harness import main, program, test, wait_until
from host_cluster import run_inside
from host_power import cut_power, reset_network
from namespaces import NETWORK
from overlay_cluster import OverlayCluster, Place
from published import LINK, answering

SECONDS = 180
REQUEST_SECONDS = 20
LONG_REBOOT_SECONDS = 24  # more than the healing threshold
# What `cluster form` offers at a terminal, with a shorter threshold.
OFFERED = {"cluster.shutdown_action": "evacuate", "cluster.healing_threshold": "20",
           "cluster.healing_restore_delay": "300"}
SUBNET = "192.0.2"
ADDRESS, OUTSIDE = f"{SUBNET}.50", f"{SUBNET}.200"
BACKENDS = {"web1", "web2"}
UNAVAILABLE = "no database"

# BusyBox's own init does not get to a request to halt while it keeps inheriting the processes of CGI scripts.
# IPv6 is off, because a guest needs seconds to configure it, and wget does not fall back to IPv4.
INIT = """#!/bin/sh
trap exit PWR
echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6
/etc/rc
(until ip route | grep -q default; do sleep 0.1; done; {}) &
while :; do sleep 1000 & wait $!; done
"""
# A web server names itself, and passes orders on. The database stores them, and answers with the number of its starts.
# If it stops after the header of that answer, wget succeeds without output.
SERVE = "case $(hostname) in db*) echo >>/data/starts; exec httpd -f -h /db;; *) exec httpd -f -p 8080 -h /web;; esac"
SCRIPTS = {
    "web/cgi-bin/page": "hostname",
    "web/cgi-bin/order": f'timeout 8 wget -qO- "http://db/cgi-bin/order?$QUERY_STRING" | grep . || echo {UNAVAILABLE}',
    "db/cgi-bin/order": 'echo "$QUERY_STRING" >>/data/orders && wc -l </data/starts'}


def create_image(member):
    """Stands in for Debian with the page's program, which compat/guide_tutorials runs."""
    member.covey("image", "import", harness.busybox_image(), "--alias", "busybox")
    member.covey("init", "busybox", "model")
    member.covey("file", "delete", "model/sbin/init")
    files = {"sbin/init": INIT.format(SERVE)}
    files |= {path: f"#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\n{text}\n"
              for path, text in SCRIPTS.items()}
    for path, text in files.items():
        member.covey("file", "push", "-p", "--mode", "0755", "-", f"model/{path}", stdin=text)
    member.covey("publish", "model", "--alias", "debian", "--compression", "none")
    member.covey("delete", "model")


@functools.cache
def commands_of(heading):
    """Also saves the section's files."""
    *files, block = take("service.md", heading)
    for one in files:
        pathlib.Path(harness.CURRENT.dir, one.file).write_text(one.text)
    return block.text.splitlines()


def follow_guide(member, heading, key=""):
    """Runs the commands of a section, answers their questions, and returns their output."""
    path = f"{os.path.dirname(program('covey'))}:{os.environ['PATH']}"
    said = ""
    for line in commands_of(heading):
        typed = line.replace("/mnt/backups", f"{harness.CURRENT.dir}/backups")
        answer = key if "target add" in line else "" if line.startswith("covey profile") else "yes\n"
        said += member.run(["bash", "-ec", f"cd {harness.CURRENT.dir}; {typed}"],
                           stdin=answer, env={"PATH": path}, seconds=2 * SECONDS).stdout
    note(f"{heading}\n{said}")
    return said


def note(text):
    """The daemons' logs use UTC too."""
    print(time.strftime("%T", time.gmtime()), text, flush=True)


# ---- hosts ----

def add_link_address(member):
    member.shell("ip", "addr", "add", f"{SUBNET}.{10 + member.index}/24", "dev", "eth0")


def form(members):
    preseed = write_preseed([{"name": one.name, "address": one.host, "storage_config": {"size": "1GiB"}}
                             for one in members], storage={"driver": "btrfs"}, config=OFFERED)
    for member in members:
        add_link_address(member)
    for command in [Form(member, "--preseed", preseed) for member in members]:
        command.ends(0)
    assert_formed(members, "btrfs")


def boot(cluster, member):
    reset_network(cluster, member)
    add_link_address(member)
    member.start()


def where(member):
    return {one["name"]: (one["location"], one["status"]) for one in member.rest.get("/1.0/instances?recursion=1")}


def another(cluster, member):
    return next(one for one in cluster.running() if one is not member)


def find_holder(cluster):
    holder, = wait_until(lambda: answering(cluster, ADDRESS), SECONDS, "the holder of the address")
    return holder


# ---- clients ----

@dataclasses.dataclass
class Reply:
    number: int
    text: str  # or the error
    began: float
    ended: float

    def __repr__(self):
        return f"#{self.number} at {time.strftime('%T', time.gmtime(self.began))}: {self.text}"


class Client:
    """Requests one path again and again, each time on a new connection, and never repeats a request."""
    numbers = itertools.count()

    def __init__(self, place, path):
        self.place, self.path, self.replies, self.ended = place, path, [], threading.Event()

    def request(self):
        number, began = next(self.numbers), time.time()
        try:
            with self.place.socket(socket.SOCK_STREAM, ADDRESS, REQUEST_SECONDS) as connection:
                connection.connect((ADDRESS, 80))
                connection.sendall(f"GET /cgi-bin/{self.path}?{number} HTTP/1.0\r\n\r\n".encode())
                with connection.makefile("rb") as reply:
                    text = reply.read().decode().partition("\r\n\r\n")[2].strip()
        except OSError as error:
            text = repr(error)
        return Reply(number, text, began, time.time())

    def run(self):
        while not self.ended.wait(0.05):
            self.replies.append(self.request())

    def wait_for(self, check, what):
        """Waits until the texts of the replies to new requests pass the check."""
        first = len(self.replies) + 1
        wait_until(lambda: check([one.text for one in self.replies[first:]]), SECONDS, what)


class Customers:
    """One client reads a page, which needs no database. The other one places orders."""

    def __init__(self, place):
        self.pages, self.orders = Client(place, "page"), Client(place, "order")

    @contextlib.contextmanager
    def active(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            runs = [pool.submit(client.run) for client in (self.pages, self.orders)]
            try:
                yield self
            finally:
                self.pages.ended.set()
                self.orders.ended.set()
        for run in runs:
            run.result()

    def wait_for_service(self):
        self.pages.wait_for(lambda texts: set(texts[-6:]) == BACKENDS, "pages from both web servers")
        self.orders.wait_for(lambda texts: len(texts) >= 4 and all(map(str.isdigit, texts[-4:])), "accepted orders")

    def accepted(self):
        return {one.number for one in self.orders.replies if one.text.isdigit()}


def stored(member, name="db"):
    return set(map(int, run_inside(member, name, "cat /data/orders").split()))


def check_failures(customers, moves):
    """Only orders have failed, and only between the last one before a restart of the database and the first after."""
    failed = [one for one in customers.pages.replies if one.text not in BACKENDS]
    assert not failed, f"{len(failed)} of {len(customers.pages.replies)} pages failed: {failed[:20]}"
    replies = customers.orders.replies
    failed = [one for one in replies if not one.text.isdigit() and one.text != UNAVAILABLE]
    assert not failed, f"orders without an answer from a web server: {failed[:20]}"
    accepted = [(index, one) for index, one in enumerate(replies) if one.text.isdigit()]
    assert accepted[0][0] == 0 and accepted[-1][0] == len(replies) - 1, (replies[0], replies[-1])
    for (first, before), (last, after) in itertools.pairwise(accepted):
        if before.text != after.text:
            note(f"a move: {last - first - 1} failed orders in {after.ended - before.ended:.1f} s")
        else:
            assert last == first + 1, f"orders failed while the database ran: {replies[first:last + 1]}"
    starts = [int(text) for text, _ in itertools.groupby(one.text for _, one in accepted)]
    assert starts == list(range(1, moves + 2)), starts
    note(f"{len(customers.pages.replies)} pages, {len(replies)} orders")


# ---- the steps ----

def reboot(cluster, member, customers):
    """The database's host stays off for longer than the healing threshold, as a real server does."""
    asked = another(cluster, member)
    home = where(asked)
    waiting = Command(asked, [program("covey"), "cluster", "wait", "--after-reboot", member.name])
    waiting.expect("has not begun")
    member.stop(signal.SIGPWR, SECONDS)
    cut_power(cluster, member)
    off = time.monotonic()
    note(f"{member.name} is off")
    customers.wait_for_service()
    if home["db"][0] == member.name:
        time.sleep(max(0, off + LONG_REBOOT_SECONDS - time.monotonic()))
    boot(cluster, member)
    waiting.ends(0, "The next host may shut down")
    assert where(asked) == home, (where(asked), home)
    note(f"{member.name} is back")


def reboot_all(cluster):
    """Returns the accepted orders."""
    with Customers(cluster.outside).active() as customers:
        customers.wait_for_service()
        for member in cluster:
            reboot(cluster, member, customers)
        customers.wait_for_service()
    check_failures(customers, moves=2)
    assert customers.accepted() <= stored(cluster[1]), customers.accepted() - stored(cluster[1])
    return customers.accepted()


def lose_host(cluster, earlier):
    """Returns all orders that must exist afterwards."""
    lost = find_holder(cluster)
    asked = another(cluster, lost)
    if where(asked)["db"][0] != lost.name:
        asked.covey("move", "db", "--target", lost.name, "--stateless")
    home = where(asked)
    with Customers(cluster.outside).active() as customers:
        customers.wait_for_service()
        replicated = earlier | customers.accepted()
        follow_guide(asked, "Lose a host")
        customers.wait_for_service()
        assert find_holder(cluster) is lost
        written = customers.accepted()
        cut_power(cluster, lost)
        note(f"{lost.name} has lost power, with {[name for name in home if home[name][0] == lost.name]}")
        failed_at = len(customers.orders.replies) + 1
        customers.wait_for_service()
        note("the service is back")
        assert replicated <= stored(asked), replicated - stored(asked)

        asked.covey("config", "set", "cluster.healing_restore_delay=1")
        boot(cluster, lost)
        asked.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
        assert where(asked).items() >= home.items(), (where(asked), home)
        customers.wait_for_service()
        note(f"{lost.name} is restored")
    kept = replicated | {one.number for one in customers.orders.replies[failed_at:] if one.text.isdigit()}
    assert kept <= stored(asked), kept - stored(asked)
    asked.covey("start", "db-lost")
    assert written <= stored(asked, "db-lost")
    asked.covey("stop", "--force", "db-lost")
    follow_guide(asked, "Clean up after the host has returned")
    return kept


def lose_cluster(cluster, orders, key):
    follow_guide(cluster[1], "Back up now")
    for member in cluster:
        cut_power(cluster, member)
    new = [cluster.add(start=False).start(wait=False) for _ in range(3)]
    for member in new:
        member.wait_ready()
    form(new)
    assert follow_guide(new[0], "Restore into a new cluster", key).count("It would fail over") == 3
    with Customers(cluster.outside).active() as customers:
        customers.wait_for_service()
    assert orders | customers.accepted() <= stored(new[0])
    now = where(new[0])
    assert set(now) == BACKENDS | {"db"} and now["web1"][0] != now["web2"][0], now
    note("the service runs in the new cluster")


@test(900, cost="long", every_ci_run=True)
@follows_guide
def service_stays_available():
    cluster = OverlayCluster(3, formed=False)
    cluster.outside.run("ip", "addr", "add", f"{OUTSIDE}/24", "dev", LINK)
    os.mkdir(f"{harness.CURRENT.dir}/backups")
    form(cluster.members)
    create_image(cluster[1])
    follow_guide(cluster[1], "Write the shop")
    note("formed")
    commands = commands_of("Set up the service")
    assert len(commands) <= 8 and not any("=" in line for line in commands), commands
    key = re.search(r"[0-9a-f]{64}", follow_guide(cluster[1], "Set up the service")).group()
    wait_until(lambda: Client(cluster.outside, "order").request().text.isdigit(), SECONDS, "the first order")
    lose_cluster(cluster, lose_host(cluster, reboot_all(cluster)), key)


@test(400, cost="costly")
def service_runs_in_a_second_project():
    """The copy has the same names on the same overlay, uses its own database, and cannot reach the original."""
    cluster = OverlayCluster(2)
    member = cluster[1]
    addresses = {"default": f"{NETWORK}.50", "staging": f"{NETWORK}.60"}
    cluster.create_overlay()
    member.covey("image", "delete", "busybox")
    create_image(member)
    member.covey("project", "setup", "staging", "--address", addresses["staging"])
    for project, address in addresses.items():
        for words in ("launch debian db --volume data:/data", "launch debian web1 --spread web",
                      "launch debian web2 --spread web", f"expose web1 web2 --address {address} --port 80:8080"):
            member.covey(*words.split(), "--project", project, stdin="")

    def order(project):
        return cluster.outside.run("sh", "-c", f"timeout {REQUEST_SECONDS} busybox wget -Y off -qO- "
                                   f"http://{addresses[project]}/cgi-bin/order?{project} || true").strip() == "1"

    def place(project, name):
        url = f"/1.0/instances/{name}?project={project}"
        location = next(one for one in cluster if one.name == member.rest.get(url)["location"])
        found = Place(f"../../proc/{location.rest.get(url.replace('?', '/state?'))['pid']}/ns/net", None)
        found.ipv4, = wait_until(found.addresses, SECONDS, f"the address of {name} in {project}")
        return found
    for project in addresses:
        wait_until(functools.partial(order, project), SECONDS, f"an order in {project}")
    for project in addresses:
        orders = member.covey("file", "pull", "db/data/orders", "-", "--project", project).stdout
        assert set(orders.split()) == {project}, orders
    original, copy = place("default", "db"), place("staging", "db")
    for name in sorted(BACKENDS):  # one on each member
        web = place("staging", name)
        assert web.resolve("db.lxd") == [copy.ipv4] and web.reach(copy) == web.ipv4
        assert place("default", name).reach(original) != "rejected"
        assert web.attempt(original) in (None, "rejected")


main()
