"""Checks that suites/stored-names gives a reason for everything that could store the name of another object."""
import fnmatch
import pathlib
import re
import sqlite3
import sys

TESTS = pathlib.Path(__file__).parent.parent
LIST = "tests/suites/stored-names"
OBJECT = r"(network|uplink|pool|volume|project|member|group|profile|acl|zone|target|instance|image|parent)s?"
# The key ends with the type of an object, or its description begins with one.
NAMING_KEY = re.compile(rf"(^|[._])({OBJECT}|source)(\.\*)?$")
NAMING_TEXT = re.compile(rf"(?i)(name of the |comma-separated |managed |custom |storage |backup |cluster |dns |`)*"
                         rf"{OBJECT}( that| to| in| of| with| which|:|\.|,)")


def columns():
    """Yields TABLE.COLUMN for each column that is neither a number nor a foreign key."""
    database = sqlite3.connect(":memory:")
    for function in "protobuf_field", "protobuf_lookup":  # of storage/schema_functions.h; no row reaches them
        database.create_function(function, 3, lambda *_: None)
    for step in sorted((TESTS.parent / "storage/schema").glob("[0-9]*.sql")):
        database.executescript(step.read_text(encoding="utf-8"))
    for table, column in database.execute(
            "SELECT t.name, c.name FROM sqlite_schema AS t, pragma_table_info(t.name) AS c WHERE t.type = 'table'"
            " AND t.name NOT LIKE 'sqlite%' AND c.type NOT IN ('INTEGER', 'REAL')"
            " AND c.name NOT IN (SELECT \"from\" FROM pragma_foreign_key_list(t.name))").fetchall():
        yield f"{table}.{column}"
    database.close()


def keys():
    """Maps SECTION:KEY, for each key of the configuration reference, to whether it seems to name an object."""
    found, section = {}, ""
    for line in (TESTS.parent / "docs/guide/configuration.md").read_text(encoding="utf-8").splitlines():
        if line.startswith("#"):
            section = line.split()[-1].lower()
        elif (row := re.match(r"\| `([^`]+)` \| (\w+) \|.* \| (.*) \|$", line)) and "| never |" not in line:
            key, kind, text = row.groups()
            is_open = kind == "string" and not re.search(r"`(allow|auto|none)`", text.partition(". ")[0])
            found[f"{section}:{key}"] = bool((is_open or key.endswith("*")) and
                                             (NAMING_KEY.search(key) or NAMING_TEXT.match(text)))
    return found


def listed():
    """Maps each entry of the list to the path of its test, or to None."""
    entries, path = {}, None
    for line in (TESTS.parent / LIST).read_text(encoding="utf-8").splitlines():
        words = line.partition("#")[0].split()
        if line.startswith(" "):
            entries |= dict.fromkeys(words, path)
        elif words:
            path = words[1] if len(words) > 1 else None
    return entries


def problems():
    all_columns, all_keys, entries = list(columns()), keys(), listed()
    advice = f"could store the name of another object; store its ID instead, or give the reason in {LIST}"
    for column in all_columns:
        if not any(fnmatch.fnmatch(column, entry) for entry in entries):
            yield f"The column {column} {advice}"
    for key, names_object in all_keys.items():
        if names_object and key not in entries:
            yield f"The key {key} {advice}"
    for entry, path in entries.items():
        if entry not in all_keys and not fnmatch.filter(all_columns, entry):
            yield f"{LIST}: there is no {entry}"
        elif path and entry not in (TESTS / path).read_text(encoding="utf-8"):
            yield f"{LIST}: tests/{path} does not test {entry}"


if __name__ == "__main__":
    sys.exit("\n".join(problems()) or None)
