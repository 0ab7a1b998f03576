"""The types of actions in server/model/actions.c, and the command that an action's fields describe."""
import collections
import pathlib
import re
import shlex

from harness import ROOT

ActionType = collections.namedtuple("ActionType", "usage effect")
ROWS = re.findall(r'\[ACTION_(\w+)\] =\s*\{"(.+?)",\s*"(.*?)",\s*(\w+)\}',
                  pathlib.Path(ROOT, "server/model/actions.c").read_text(encoding="utf-8"))
COMMANDS = {name: command for name, command, _, _ in ROWS}
TYPES = {command: ActionType(usage, effect) for _, command, usage, effect in ROWS}
FIELD = re.compile(r"([{\[])(/?)(\w+)(?::\w+)?[}\]]")
PLACEHOLDER = re.compile(r"\b[A-Z]{3,}\b")


def words_of_fields(action):
    """The words of the command that the fields decide, without those that the reader must choose."""
    usage = TYPES[action["command"]].usage
    volume = f"{action['pool']}/{action['volume']}" if "volume" in action else None
    fields = action | {"object": volume or action.get("instance")}
    words = action["command"].split()
    for word in usage.replace("{flags}", "").split():
        if all(fields.get(name) for bracket, _, name in FIELD.findall(word) if bracket == "{"):
            words.append(FIELD.sub(lambda field: field[2] + fields[field[3]] if fields.get(field[3]) else "", word))
    if action.get("project", "default") != "default":
        words += ["--project", action["project"]]
    if "member" in action and "member" not in usage:
        words += ["--target", action["member"]]
    words += [f"{key}={value}" for key, value in action.get("config", {}).items() if value]
    for flag in action.get("flags", ()):
        words += f"--{flag}".split("=", 1)
    return list(filter(None, words))


def arguments(action):
    """The arguments of `covey`. Fails unless the fields alone are enough to perform the action."""
    words, typed = shlex.split(action["command_line"])[1:], collections.Counter(words_of_fields(action))
    chosen = collections.Counter(words) - typed
    assert not typed - collections.Counter(words), action
    assert all(word == "--target" or PLACEHOLDER.search(word) for word in chosen), action
    return words
