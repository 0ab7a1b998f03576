"""An operator who knows no commands but those that covey prints, and those of manual.py."""
import json
import re
import shlex
import time

from faults import is_about_the_test_host

# The operator adds these to a command whose refusal names them.
CONSENTS = ("--host-is-off", "--accept-loss", "--keep-volumes")
READS = {"what-if", "list", "show", "info", "status", "doctor", "pull", "console", "--dry-run"}
SETTING = r'first set (\S+) on instance "([^"]+)" in project "([^"]+)"'  # advice that names no command
REFUSALS_MAX = 4  # a remedy that is refused in turn is followed to this depth
REPEAT_SECONDS = 8


def commands_in(text):
    """The arguments of the quoted commands that change something, and have no placeholder such as NAME."""
    text = re.sub(SETTING, r'"covey config set \2 \1 --project \3"', " ".join(text.split()))
    quoted = re.findall(r'"covey ([^"]+)"', text)
    found = [shlex.split(line) for line in dict.fromkeys(quoted) if not re.search(r"\b[A-Z]{3,}\b", line)]
    return [words for words in found if "--acknowledge" in words or not READS & set(words)]


def begins(words, *prefixes):
    return " ".join(words).startswith(prefixes)


class Operator:
    def __init__(self, world):
        self.world = world
        self.refusals = {}  # the last one of each command
        self.printed = []  # the commands in the output of those that have succeeded
        self.accepted = set()

    def accept_present_problems(self):
        """Such as a cluster of two without a reserve. They need not end, and their advice is not followed."""
        self.accepted = {(one["check"], one["entity_url"]) for one in self.world.problems()}
        self.world.note(f"problems before the disaster: {self.accepted}")

    def is_new(self, problem):
        return not is_about_the_test_host(problem) and (problem["check"], problem["entity_url"]) not in self.accepted

    def incidents(self):
        result = self.world.hosts.named(self.world.members[0]).covey("doctor", "--format", "json", check=False)
        if not result.stdout:
            raise OSError(f"covey doctor: {result.stderr}")
        report = json.loads(result.stdout)
        return report["incidents"] + report["planned"]

    def new_incidents(self):
        return [one for one in self.incidents() if not one.get("closed") and any(map(self.is_new, one["problems"]))]

    def advice(self, incidents):
        """The commands in the doctor's order. For "Do likewise", the doctor refers to the fixes of the warnings."""
        texts = []
        for incident in incidents:
            texts += [one["text"] for one in incident["failed"]]
            for step in incident["steps"]:
                texts.append(step["text"])
                if step["text"].startswith("Do likewise"):
                    texts += [one["fix"] for one in incident["problems"] if one["check"] == step["check"]]
        return commands_in(" ".join(texts))

    def run(self, words, depth=0, member=None, stdin="yes\n"):
        """Runs a command, and after a refusal whatever that advises. Returns whether the command has succeeded."""
        line = " ".join(words)
        result = self.world.attempt("", *words, stdin=stdin, member=member)
        if said := (result.stdout + result.stderr * (not result.returncode)).strip():
            self.world.note("    " + said.replace("\n", "\n    "))
        if not result.returncode:
            self.refusals.pop(line, None)
            self.printed += commands_in(said)
            self.check_writes(words)
            return True
        self.refusals[line] = result.stderr.strip()
        if depth == REFUSALS_MAX:
            return False
        for remedy in [one for one in commands_in(result.stderr) if one != words]:
            if self.run(remedy, depth + 1):
                return set(words) <= set(remedy) or self.run(words, depth + 1, member, stdin)
        flags = [flag for flag in CONSENTS if flag in result.stderr and flag not in words]
        return bool(flags) and self.run(words + flags[:1], depth + 1, member, stdin)

    def check_writes(self, words):
        """Only a deletion may lose any. The commands of `admin` run without a quorum."""
        if begins(words, "delete", "storage volume delete"):
            for word in words:
                self.world.ledger.give_up(word)
        if not begins(words, "admin"):
            self.world.ledger.check()

    def insist(self, words):
        """Repeats a command until it succeeds, because covey's own work may keep an instance busy."""
        self.world.eventually("dead end", lambda: not self.run(words) and self.refusals)

    def pursue(self, goal, missing, commands):
        """Runs commands(), one at a time, until missing() returns nothing. Fails if that is a dead end."""
        tried = {}
        self.refusals.clear()
        self.world.note(f"goal: {goal}")

        def advance():
            began = time.monotonic()
            while left := missing():
                due = [words for words in commands() if tried.get(tuple(words), 0) < began - REPEAT_SECONDS]
                if not due:
                    return f"{left}; refused: {self.refusals}"
                self.run(due[0])
                tried[tuple(due[0])] = time.monotonic()
            return None
        self.world.eventually(f"dead end on the way to {goal}", advance)
