#!/usr/bin/python3
"""Records what a release offered to programs: `tests/data/record_release.py COMMIT` writes release-COMMIT.

It reads the commit's sources and builds nothing. The record of the release before is deleted.
Run `tests/lint api` first, which installs buf.
"""
import argparse
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

DATA = pathlib.Path(__file__).resolve().parent
sys.path += [str(DATA.parent / "lib"), str(DATA.parent / "linters")]
sys.dont_write_bytecode = True
from api_facts import ROOT, definition_facts, extension_facts  # noqa: E402
from lint_api import DEFINITION, buf  # noqa: E402

TEXT = r'"([^"]*)",\s*'
FLAG_ROW = re.compile(rf"\{{{TEXT}{TEXT}(?:'(.)'|0),\s*(NULL|\")")
COMMAND_ROW = re.compile(rf"\{{{TEXT}{TEXT}{TEXT}(\d+),\s*(-?\d+),\s*{TEXT}")
ARGUMENTS_FOR_ANY = 9  # stands for "any number"


def read_sources(tree, pattern):
    return "\n".join(path.read_text(encoding="utf-8") for path in sorted(tree.glob(pattern)))


def read_table(tree, name, row):
    """Returns the rows of a table in client/cli, with macros expanded and adjacent strings joined."""
    source = re.sub(r'#include "[^"]*\.h"', "", read_sources(tree, "client/cli/table.c")
                    + read_sources(tree, "client/cli/flags.c"))
    text = subprocess.run(["cpp", "-P", f"-I{tree}"], input=source, stdout=subprocess.PIPE, text=True,
                          cwd=tree, check=True).stdout
    table = re.search(rf"{name}\[\] = \{{(.*?)^\}};", re.sub(r'(?<!\\)"\s+"', "", text), re.DOTALL | re.MULTILINE)[1]
    rows = row.findall(table)
    assert len(rows) == len(re.findall(r'^\s*\{"', table, re.MULTILINE)), f"some rows of {name} were not understood"
    return rows


def command_lines(tree):
    """Yields command lines in the format that tests/unit/client/released_test.c describes."""
    flags = {}
    for key, name, letter, value in read_table(tree, "flag_table", FLAG_ROW):
        spellings = [f"--{name}", f"-{letter}"] if letter else [f"--{name}"]
        flags[key] = " ".join(spelling if value == "NULL" else f"{spelling} VALUE" for spelling in spellings)

    def line(words, count, keys=""):
        return " ".join([words, *["ARG"] * count, *(flags[key] for key in keys.split(",") if key)])

    global_keys = re.search(r'(?i)global_flags[ =]+"(.*)"', read_sources(tree, "client/cli/**/command.[ch]"))[1]
    yield line("list", 0, global_keys)
    for path, aliases, _, fewest, most, keys in read_table(tree, "command_table", COMMAND_ROW):
        yield line(path, int(fewest), keys)
        if most != fewest:
            yield line(path, ARGUMENTS_FOR_ANY if most == "-1" else int(most))
        for alias in filter(None, aliases.split(",")):
            yield f"{line(' '.join([*path.split()[:-1], alias]), int(fewest))} # {path}"


def api_facts(tree):
    extensions = re.findall(r'^\s*"(\w+)",', read_sources(tree, "server/**/config/extensions.c"), re.MULTILINE)
    assert extensions, "no API extensions were found"
    return definition_facts(tree) + extension_facts(extensions)


def record_definition(tree, directory):
    if not buf("build", tree / "proto", "--path", tree / "proto/covey/v1", "--exclude-source-info",
               "--output", directory / DEFINITION):
        sys.exit("buf cannot build the API definition")


def record(commit):
    directory = DATA / f"release-{commit}"
    with tempfile.TemporaryDirectory() as name:
        archive = subprocess.run(["git", "-C", ROOT, "archive", commit], stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(["tar", "-xC", name], input=archive, check=True)
        files = {"api.txt": api_facts(pathlib.Path(name)), "cli.txt": list(command_lines(pathlib.Path(name)))}
        directory.mkdir(exist_ok=True)
        record_definition(pathlib.Path(name), directory)
    for name, lines in files.items():
        (directory / name).write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    for former in set(DATA.glob("release-*")) - {directory}:
        shutil.rmtree(former)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    record(parser.parse_args().commit)
