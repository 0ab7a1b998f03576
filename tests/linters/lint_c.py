"""Runs the compiler-based linters on the C files named on standard input: `lint_c.py tidy|errors BUILD_DIRECTORY`.

A file that passed is not checked again until it, a header that it includes, its compiler options or the linter
changes. The record of passed files is in $COVEY_CACHE_DIR/lint (default /var/cache/covey/lint, or
~/.cache/covey/lint without root).
"""
import concurrent.futures
import functools
import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
DEFAULT_CACHE = "/var/cache/covey" if os.geteuid() == 0 else Path.home() / ".cache" / "covey"
CACHE = Path(os.environ.get("COVEY_CACHE_DIR", DEFAULT_CACHE)) / "lint"
CACHE_DAYS = 30

# The rules of proto/core/error.h: a `struct error *` is never NULL, and only tests may compare an error's text.
ERROR_POINTER = 'pointsTo(qualType(unless(isConstQualified()), hasDeclaration(recordDecl(hasName("error")))))'
ERROR_TEXT = ('ignoringParenImpCasts(memberExpr(member(fieldDecl(hasName("text"), '
              'hasParent(recordDecl(hasName("error")))))))')
COMPARISONS = ('"strcmp", "strncmp", "strcasecmp", "strncasecmp", "strstr", "strcasestr", "strchr", "memcmp", '
               '"str_prefix", "str_eq"')
LINTERS = {
    "tidy": ["clang-tidy-22", "--quiet"],
    "errors": ["clang-query-22", "--extra-arg=-w", "-c", "set output diag",
               "-c", 'match implicitCastExpr(hasCastKind("CK_NullToPointer"), '
                     f"hasImplicitDestinationType({ERROR_POINTER}))",
               "-c", f"match callExpr(callee(functionDecl(hasAnyName({COMPARISONS}))), hasAnyArgument({ERROR_TEXT}), "
                     'unless(isExpansionInFileMatching("/tests/")))'],
}
# Starting clang-query costs as much as checking one file.
FILES_PER_PROCESS = {"tidy": 1, "errors": 16}
ONLY_FOR_GCC = re.compile(r" -include \S+/cmake_pch\.h| -fzero-init-padding-bits=\w+")
FINDING = re.compile(r"(error|note): |^Error", re.MULTILINE)


@functools.cache
def digest(path):
    return hashlib.sha256(Path(path).read_bytes()).hexdigest()


def dependencies(build):
    """Maps each object file that is up to date to the files from which it was compiled."""
    listing = subprocess.run(["ninja", "-C", build, "-t", "deps"], capture_output=True, text=True, check=True).stdout
    found = {}
    for block in listing.strip().split("\n\n"):
        head, *files = block.splitlines() or [""]
        if head.endswith("(VALID)"):
            found[head.partition(":")[0]] = [os.path.join(build, name.strip()) for name in files]
    return found


def cache_key(linter, commands, inputs):
    """None if the inputs are not known. The key does not depend on where the source tree is."""
    parts = [linter]
    for command in commands:
        files = inputs.get(re.search(r" -o (\S+)", command).group(1))
        if files is None or not all(map(os.path.exists, files)):
            return None
        parts += [command.replace(str(ROOT), ""), *map(digest, files)]
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


def main():
    command, build = LINTERS[sys.argv[1]], os.path.abspath(sys.argv[2])
    version = subprocess.run([command[0], "--version"], capture_output=True, text=True, check=True).stdout
    linter = version + digest(__file__) + digest(ROOT / ".clang-tidy") + sys.argv[1]
    commands = {}
    entries = json.loads(Path(build, "compile_commands.json").read_text())
    for entry in entries:
        entry["command"] = ONLY_FOR_GCC.sub("", entry["command"])
        commands.setdefault(entry["file"], []).append(entry["command"])
    database = tempfile.TemporaryDirectory()
    Path(database.name, "compile_commands.json").write_text(json.dumps(entries))
    inputs = dependencies(build)
    CACHE.mkdir(parents=True, exist_ok=True)
    for record in CACHE.iterdir():
        if record.stat().st_mtime < time.time() - CACHE_DAYS * 86400:
            record.unlink(missing_ok=True)

    # Files that this build does not compile, such as fuzz targets, have no command line.
    paths = [str(ROOT / name) for name in sys.stdin.read().splitlines() if str(ROOT / name) in commands]
    if not paths:
        sys.exit(f"lint: {build} compiles none of the files")
    keys = {path: cache_key(linter, commands[path], inputs) for path in paths}

    def record_pass(path):
        if keys[path] is not None:
            (CACHE / keys[path]).touch()

    def check(batch):
        result = subprocess.run([*command, "-p", database.name, *batch], stdout=subprocess.PIPE,
                                stderr=subprocess.STDOUT, text=True, check=False)
        if result.returncode or FINDING.search(result.stdout):
            print(result.stdout, flush=True)
            return False
        for path in batch:
            record_pass(path)
        return True

    unchecked = []
    for path, key in keys.items():
        if key is not None and (CACHE / key).exists():
            record_pass(path)
        else:
            unchecked.append(path)
    size = FILES_PER_PROCESS[sys.argv[1]]
    batches = [unchecked[start:start + size] for start in range(0, len(unchecked), size)]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        return 0 if all(list(pool.map(check, batches))) else 1


if __name__ == "__main__":
    sys.exit(main())
