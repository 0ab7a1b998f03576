"""Runs `covey cluster form` in the background on members that each have a network namespace."""
import itertools
import os
import re
import subprocess

import harness
from harness import program, to_yaml, wait_until

PASSPHRASE = "a passphrase for the tests"
SECONDS = 120
NUMBERS = itertools.count()


class Command:
    """A running command. Its standard input stays open for type(), and its standard error is part of `text`."""

    def __init__(self, member, command, env=None, terminal=False):
        self.member = member
        keyboard, stdin = os.openpty() if terminal else reversed(os.pipe())
        self.keyboard = os.fdopen(keyboard, "w")
        self.path = os.path.join(harness.CURRENT.dir, f"form-{next(NUMBERS)}-{member.name}.out")
        with open(self.path, "wb") as out:
            self.process = subprocess.Popen(command, env=member.environment() | (env or {}), stdin=stdin,
                                            stdout=out, stderr=out)
        os.close(stdin)

    @property
    def text(self):
        with open(self.path, encoding="utf-8") as file:
            return file.read()

    def type(self, line):
        print(line, file=self.keyboard, flush=True)
        return self

    def expect(self, text, count=1):
        """Waits until the command has printed `text` this many times."""
        wait_until(lambda: self.process.poll() is not None or self.text.count(text) >= count, SECONDS, repr(text), 0.02)
        assert self.text.count(text) >= count, f"{self.member.name} did not print {text!r}:\n{self.text}"
        return self

    def passphrase(self):
        self.expect("On each of the other hosts")
        return re.search(r"^Passphrase: (.*)$", self.text, re.MULTILINE).group(1)

    def ends(self, code, *texts):
        """Waits for the command to exit with this code, and checks that it printed every text."""
        try:
            self.process.wait(SECONDS)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"the command on {self.member.name} did not end:\n{self.text}") from None
        self.keyboard.close()
        assert self.process.returncode == code and all(text in self.text for text in texts), \
            f"{self.member.name}: expected exit {code} and {texts}, got {self.process.returncode}:\n{self.text}"
        return self

    def kill(self):
        self.process.kill()
        self.process.wait()


class Form(Command):
    """`covey cluster form` in the member's namespace. An empty `name` omits --name."""

    def __init__(self, member, *arguments, name=None, env=None, prefix=(), terminal=False):
        named = ["--name", name or member.name] if name != "" else []
        command = [*member.inside, *prefix, program("covey"), "cluster", "form", *named, *arguments]
        super().__init__(member, command, env, terminal)


def write_file(name, text):
    path = os.path.join(harness.CURRENT.dir, name)
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)
    return path


def write_preseed(hosts, **fields):
    """`hosts` has members or ready-made entries. The pool uses the dir driver unless `fields` says otherwise."""
    entries = [one if isinstance(one, dict) else {"name": one.name, "address": one.host} for one in hosts]
    document = {"passphrase": PASSPHRASE, "hosts": entries, "storage": {"driver": "dir"}} | fields
    return write_file(f"preseed-{next(NUMBERS)}.yaml", to_yaml(document))


def unattended(member, *arguments, **options):
    """The command with the tests' passphrase."""
    path = os.path.join(harness.CURRENT.dir, "passphrase")
    if not os.path.exists(path):
        write_file("passphrase", PASSPHRASE + "\n")
    return Form(member, "--passphrase-file", path, *arguments, **options)


def state(member):
    """Everything that forming a cluster changes on a host."""
    get = member.rest.get
    return {"cluster": get("/1.0/cluster")["enabled"], "config": get("/1.0")["config"],
            "pools": get("/1.0/storage-pools"), "profile": get("/1.0/profiles/default")["devices"],
            "networks": [one["name"] for one in get("/1.0/networks?recursion=1") if one["managed"]]}


def assert_formed(members, driver, pool="local", network="coveynet0"):
    """The members form one cluster with a pool, an overlay and a default profile, and no token is left."""
    first, names = members[0], sorted(member.name for member in members)
    wait_until(lambda: {name: one["status"] for name, one in first.members().items()} == dict.fromkeys(names, "Online"),
               60, f"{names} online")
    stored = first.rest.get(f"/1.0/storage-pools/{pool}")
    assert (stored["driver"], stored["status"], sorted(stored["locations"])) == (driver, "Created", names), stored
    stored = first.rest.get(f"/1.0/networks/{network}")
    assert (stored["status"], sorted(stored["locations"])) == ("Created", names), stored
    assert stored["config"]["bridge.mode"] == "overlay", stored
    devices = members[-1].rest.get("/1.0/profiles/default")["devices"]
    assert devices == {"root": {"type": "disk", "path": "/", "pool": pool},
                       "eth0": {"type": "nic", "name": "eth0", "network": network}}, devices
    assert first.covey("cluster", "list-tokens", "--format", "csv").stdout == ""
