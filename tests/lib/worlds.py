"""Runs an unchanged scenario under other conditions. COVEY_WORLD names the world, which rewrites what the harness sends
to covey. Worlds that only use another build need nothing here."""
import os
import re


class World:
    """The usual world, which changes nothing."""
    clustered = True
    wait_factor = 1

    def environment(self, variables):
        return variables

    def request(self, method, path, body):
        """Returns the method, the path and the body to send."""
        return method, path, body

    def command(self, words):
        return words

    def preseed(self, document):
        return document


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

    def command(self, words):
        return re.sub(rf"\0--target[\0=]{self.MEMBER}(?=\0|$)", "", "\0".join(map(str, words))).split("\0")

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

    def command(self, words):
        settings = (str(word).partition("=") for word in words)
        return [key + sign + self._value(key, value) for key, sign, value in settings]

    def preseed(self, document):
        if not document.get("config"):
            return document
        return document | {"config": {key: self._value(key, value) for key, value in document["config"].items()}}


CURRENT = {"single": SingleServer, "timers": DefaultTimers}.get(os.environ.get("COVEY_WORLD"), World)()
