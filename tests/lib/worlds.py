"""Runs an unchanged scenario under other conditions. COVEY_WORLD names the world, which rewrites what the harness sends
to covey, or changes the hosts. Worlds that only use another build need nothing here.

A larger world NAME is the object WORLD of the module world_NAME. The harness imports that module, which therefore
imports the harness only inside its functions."""
import contextlib
import importlib
import importlib.util
import json
import os
import re

import awkward_names


class World:
    """The usual world, which changes nothing."""
    clustered = True
    hidden_member = None  # the name of a member that the world has added, which Member.members() leaves out
    wait_factor = 1

    def entered(self):
        """Called on the test host, before the scenario begins."""

    def finished(self):
        """Called when the scenario has passed, while its members still run. Raises to fail it."""

    def host_address(self, address):
        """The IP address that stands for this IPv4 address of a member's host."""
        return address

    def host_created(self, cluster, index, namespace):
        """Called when a NetworkCluster has given a host its network namespace, with eth0 and its addresses."""

    def starting(self, member):
        """Called before each start of a member's daemon."""

    def formed(self, cluster):
        """Called when the members of a new cluster have joined and have their roles."""

    def environment(self, variables):
        return variables

    def request(self, method, path, body):
        """Returns the method, the path and the body to send."""
        return method, path, body

    def headers(self, path, headers):
        return headers

    def command(self, words, stdin):
        """Returns the command to run and its input."""
        return words, stdin

    def preseed(self, document):
        return document

    def name(self, kind, name):
        """The name by which the daemons know an object, such as a "member" or an "instance"."""
        return name

    def path(self, path):
        return path

    def host_command(self, words):
        """Returns the command to run on a member's host, for programs other than covey's clients."""
        return words

    def host_text(self, text):
        """Returns a log, or the output of such a command, as the scenario expects it."""
        return text

    def bootstrapped(self, client):
        """Called when a server has been initialized."""

    def output(self, text):
        """Returns a command's output or a JSON response as the scenario expects it."""
        return text


class SingleServer(World):
    """All members of a scenario's cluster are one server, on which clustering is not enabled."""
    clustered = False
    NAME = "none"  # the location that such a server reports
    MEMBER = rf"(?:{NAME}|node\d)"

    def __init__(self):
        self.pending = {}  # the member's keys of pools and networks that a cluster would create in two phases

    def request(self, method, path, body):
        path, targeted = re.subn(rf"(?<=[?&])target={self.MEMBER}&|[?&]target={self.MEMBER}$", "", path)
        if method == "POST" and path in ("/1.0/networks", "/1.0/storage-pools") and isinstance(body, dict):
            key = path, str(body.get("name"))
            if targeted:
                self.pending[key] = body.get("config") or {}
                return "GET", "/1.0", None
            if key in self.pending:
                body = body | {"config": self.pending.pop(key) | (body.get("config") or {})}
        return method, path, body

    def command(self, words, stdin):
        target = rf"\0--(destination-)?target[\0=]{self.MEMBER}(?=\0|$)"
        line, targeted = re.subn(target, "", "\0".join(map(str, words)))
        stays = targeted and re.search(r"(covey|lxc)\0move\0[^\0]+(\0--stateless)?$", line)
        return ["true"] if stays else line.split("\0"), stdin

    def preseed(self, document):
        return {key: value for key, value in document.items() if key != "cluster"}


class DefaultTimers(World):
    """Periodic jobs run at their real intervals, and shortened thresholds become those of the manual."""
    wait_factor = 6
    THRESHOLDS = {"cluster.offline_threshold": 20, "cluster.healing_threshold": 60}

    def _value(self, key, value):
        shortened = key in self.THRESHOLDS and str(value).isdigit() and 0 < int(value) < self.THRESHOLDS[key]
        return str(self.THRESHOLDS[key]) if shortened else value

    def environment(self, variables):
        return {key: value for key, value in variables.items() if key != "COVEY_TEST_SPEEDUP"}

    def request(self, method, path, body):
        return method, path, self.preseed(body) if path == "/1.0" and isinstance(body, dict) else body

    def command(self, words, stdin):
        settings = (str(word).partition("=") for word in words)
        return [key + sign + self._value(key, value) for key, sign, value in settings], stdin

    def preseed(self, document):
        if not document.get("config"):
            return document
        return document | {"config": {key: self._value(key, value) for key, value in document["config"].items()}}


class AwkwardNames(World):
    """Objects have the longest and strangest names that their types accept. A project with such a name stands in for
    the default project, whose images, profiles and networks it shares."""

    def __init__(self):
        self.names = awkward_names.Names()

    def request(self, method, path, body):
        path, kind = self.names.path(path)
        return method, path, self.names.document(body, kind) if isinstance(body, dict) else body

    def headers(self, path, headers):
        kinds = {"name": self.names.path(path)[1], "pool": "pool"}
        return {key: self.names.name(kinds[key[6:].lower()], value).encode()
                if re.fullmatch("(?i)X-LXD-(name|pool)", key) else value for key, value in headers.items()}

    def command(self, words, stdin):
        words = [str(word) for word in words]
        start = next((index + 1 for index, word in enumerate(words)
                      if os.path.basename(word) in ("covey", "lxc", "incus")), None)
        if start is None:
            return words, stdin
        if "--destination-target" in words:  # lxc 5.0 does not escape the volume's name in this request.
            words[start - 1] = os.path.join(os.environ["COVEY_PREFIX"], "bin", "covey")
        arguments, kind = self.names.command(words[start:])
        if stdin and {"edit", "create", "init", "launch"} & set(arguments) and not {"admin", "--"} & set(arguments):
            import yaml
            with contextlib.suppress(yaml.YAMLError):  # Scenarios also send broken documents.
                if isinstance(document := yaml.safe_load(stdin), dict):
                    stdin = json.dumps(self.names.document(document, kind), default=lambda time: time.isoformat())
        return words[:start] + arguments, stdin

    def preseed(self, document):
        kinds = {"storage_pools": "pool", "networks": "network", "profiles": "profile", "projects": "project"}
        return {key: [self.names.document(item, kinds[key]) for item in value] if key in kinds
                else self.names.document(value) for key, value in document.items()}

    def name(self, kind, name):
        return self.names.name(kind, name)

    def path(self, path):
        if os.path.lexists(path):
            return path
        parent, name = self.path(os.path.dirname(path)), os.path.basename(path)
        entries = os.listdir(parent) if os.path.isdir(parent) else []
        short = {self.names.from_host(entry): entry for entry in entries}
        return os.path.join(parent, short.get(name) or short.get(f"default_{name}") or name)

    def host_command(self, words):
        return [self.names.for_host(str(word)) for word in words]

    def host_text(self, text):
        return self.names.from_host(text).replace(" default_", " ")

    def bootstrapped(self, client):
        if os.environ.get("COVEY_DEFAULT_PROJECT"):
            return
        project = self.names.lengthen("project", "default")
        shared = dict.fromkeys(("features.images", "features.profiles", "features.networks"), "false")
        client.post("/1.0/projects", {"name": project, "config": shared})
        self.names.default_project = project

    def output(self, text):
        if text.startswith(("{", "[")) and awkward_names.START in text:
            with contextlib.suppress(ValueError):
                self.names.check_urls(json.loads(text))
        else:
            text = awkward_names.QUOTED_CELL.sub(r"\1", text)
        return awkward_names.restore(text)


WORLDS = {"single": SingleServer, "timers": DefaultTimers, "names": AwkwardNames}


def find_world(name):
    if name and importlib.util.find_spec(f"world_{name}"):
        return importlib.import_module(f"world_{name}").WORLD
    return WORLDS.get(name, World)()


CURRENT = find_world(os.environ.get("COVEY_WORLD"))
