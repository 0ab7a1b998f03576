"""Checks that the table of docs/design/warnings.md has every warning and note in the sources, and no others.

Run it in the root of a tree. With --list, it prints each place and its key instead, and with --prune, it deletes the
rows that have no warning.
"""
import pathlib
import re
import sys

PAGE = pathlib.Path("docs/design/warnings.md")
TREES = "client", "gateway", "proto", "server"
KEY_LENGTH = 72
REASON_WORDS_MIN = 4

# Functions and macros that take the text of a warning or a note, and the paths in which the name means that.
EMITTERS = {
    "rpc_warn|op_warn|warning_texts_add": "",
    "foreign_notes_add|foreign_note__add|proxmox_guest__note|proxmox_guest__warn|warn_first": "",
    "catalog_note|recovery__note|add_note": "",
    "WARN|add_gap": "server/ha/protection/",
    "warn|warn_of_stopped|warn_of_names": ("client/cli/commands/cluster/", "server/ha/recovery/"),
    "item_note|item_remark|form_firewall_warn": "client/",
}
# Statements that fill the warnings or notes of a response without those functions.
STORES = re.compile(r"""\bADD_TEXT\([^,;]+,\s*(?:warnings|notes)\s*,
                      | \bsentences_add\([^,;]*notes\s*,
                      | \b(?:warnings|notes)\[[^;=]+\]\s*=(?!=)
                      | ->(?:warning|note)\s*=(?!=)
                      | \bop_set_metadata\([^,;]+,\s*"(?:warning|note)s?"\s*,
                      | \bjson_array_append_new\(json_object_get\(\w+,\s*"(?:warnings|notes)"\)\s*,""", re.X)
# Whatever prints it, a text that has this label is a warning or a note.
LABEL = re.compile(r"(?:^|\\n)\s*(?:%s)?(?:warning|note|caution):(?:\s|$)|^(?:Warning|Note)$", re.I)
MENTION = re.compile(r"(?<!log_)warn|note|caution|add_gap|item_remark", re.I)  # saves time
EXEMPT = (
    # These only transport the texts.
    "proto/rpc/response_warnings.c", "server/core/operations/warn.c", "client/lib/warnings.c",
    # In these, a warning is a stored condition or a disk's health, and belongs to no request.
    "server/ha/alerts/", "server/ha/incidents/", "server/agent/disks/smart.c", "client/cli/commands/noun.c",
    "client/cli/commands/warning.c", "client/cli/core/complete.c")

STRING = r'"(?:[^"\\\n]|\\.)*"'
TOKEN = re.compile(rf"{STRING}|'(?:[^'\\\n]|\\.)+'|/\*.*?\*/|//[^\n]*", re.S)
LITERAL = re.compile(rf"(?:\b[A-Z][A-Z0-9_]+\s+)?{STRING}(?:[\s\\]*(?:{STRING}|[A-Z][A-Z0-9_]+\b))*")
CONVERSION = re.compile(r"%[-+ #0-9.*]*(?:ll|l|z)?[a-z]")
DEFINITION = re.compile(r"^(?:#define |[A-Za-z_][^=;(\n]*?\b)(\w+)\(", re.M)


def blank(source, strings):
    """Replaces comments and character constants, and optionally strings, with spaces. All positions stay."""
    def replace(token):
        return token[0] if token[0][0] == '"' and not strings else re.sub(r"[^\n]", " ", token[0])
    return TOKEN.sub(replace, source)


def text_of(literal):
    """Joins adjacent strings. An ellipsis stands for each conversion and each macro."""
    parts = re.findall(rf"{STRING}|\w+", literal)
    return CONVERSION.sub("…", "".join(part[1:-1] if part[0] == '"' else "…" for part in parts).replace("%%", "\0"))


def texts_in(source):
    return [text_of(literal) for literal in LITERAL.findall(source)]


def has_words(text, count=2):
    return len(re.findall("[A-Za-z]{2,}", text)) >= count


def sentences_assigned(arguments, before):
    """The sentences that the function has put into the local variables among the arguments."""
    variables = "|".join(re.findall(r"(?<![\w.>%])([a-z_]+)\s*(?:[,}]|$)", arguments)) or "(?!)"
    values = re.findall(rf"(?<![\w.>])(?:{variables})\s*=(?!=)((?:{STRING}|[^;\"])*);", before)
    return [text for value in values for text in texts_in(value)[:1] if has_words(text, 4) and "SELECT " not in text]


def key_of(text, path, function):
    """The beginning of the text. A place that only passes on other texts is known by its function."""
    text = text.replace("\\n", " ").replace('\\"', '"').replace("\0", "%")
    text = " ".join(re.sub("…+", "…", re.sub("[`|]", "'", text)).split())
    if not has_words(text):
        return f"{path.name}: {function}()" if function else path.name
    return text if len(text) <= KEY_LENGTH else text[:KEY_LENGTH + 1].rpartition(" ")[0]


def end_of_call(code, start):
    """The end of the call or statement in which `start` lies."""
    depth = 0
    for mark in re.finditer(r"[();]", code[start:]):
        depth += {"(": 1, ")": -1, ";": 0}[mark[0]]
        if depth < 0 or mark[0] == ";":
            return start + mark.start()
    return len(code)


def in_body(code, position):
    """Whether this is a call, and not a declaration, which begins in the first column."""
    return code[code.rfind("\n", 0, position) + 1].isspace()


def places(path):
    """Yields the line and the key of each warning in the file."""
    raw = path.read_text(encoding="utf-8")
    if str(path).startswith(EXEMPT) or not MENTION.search(raw):
        return
    source, code = blank(raw, strings=False), blank(raw, strings=True)
    names = "|".join(names for names, paths in EMITTERS.items() if str(path).startswith(paths))

    def place(position, text):
        function = ["", *DEFINITION.findall(code, 0, position)][-1]
        if not re.fullmatch(names, function):  # The callers of an emitter have the rows.
            yield raw.count("\n", 0, position) + 1, key_of(text, path, function)

    calls = [found for found in re.finditer(rf"\b(?:{names})\(", code) if in_body(code, found.start())]
    for found in *calls, *STORES.finditer(source):
        arguments = source[found.end():end_of_call(code, found.end())]
        text = next((text for text in texts_in(arguments) if " " in text or "…" in text), "")
        before = source[max(source.rfind("\n{\n", 0, found.start()), 0):found.start()]
        for one in ([] if has_words(text) else sentences_assigned(arguments, before)) or [text]:
            yield from place(found.start(), one)
    for found in LITERAL.finditer(source) if re.search(r'(warning|note|caution)[:"]', source, re.I) else ():
        text = text_of(found[0])
        label = LABEL.search(text.replace("…", "%s"))
        if label and (label[0].strip().endswith(":") or text.istitle()):
            yield from place(found.start(), text.partition(":")[2] if ":" in label[0] else "")


def sources():
    """Maps each key to its places."""
    found = {}
    for tree in TREES:
        for path in sorted(pathlib.Path(tree).rglob("*")):
            if path.suffix in (".c", ".h", ".inc") and "node_modules" not in path.parts:
                for line, key in sorted(places(path)):
                    found.setdefault(key, []).append(f"{path}:{line}")
    return found


def row_of(line):
    """The key and the reason, or None for a line that is no row."""
    found = re.fullmatch(r"\|[^|]*\| `(.*)` \|(.*)\|", line)
    return found and (found[1], found[2].strip())


def problems(found, lines):
    listed = set()
    for number, line in enumerate(lines, 1):
        if not (row := row_of(line)):
            continue
        key, reason = row
        if key not in found:
            yield f"{PAGE}:{number}: no source has `{key}`; delete the row, or run {sys.argv[0]} --prune"
        elif key in listed:
            yield f"{PAGE}:{number}: `{key}` has a second row"
        elif len(reason.split()) < REASON_WORDS_MIN:
            yield f"{PAGE}:{number}: `{key}` lacks the reason why its result is right"
        listed.add(key)
    for key in [key for key in found if key not in listed]:
        yield (f"{found[key][0]}: this warning is not in {PAGE}. Make the result right, or refuse. If the result is "
               f"right, add:\n| AREA | `{key}` | REASON |")


def main():
    found = sources()
    if sys.argv[1:] == ["--list"]:
        print("\n".join(f"{place}\t{key}" for key, all_places in found.items() for place in all_places))
        return None
    lines = PAGE.read_text(encoding="utf-8").splitlines()
    if sys.argv[1:] == ["--prune"]:
        lines = [line for line in lines if not row_of(line) or row_of(line)[0] in found]
        PAGE.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return "\n".join(problems(found, lines)) or None


if __name__ == "__main__":
    sys.exit(main())
