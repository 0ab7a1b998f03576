"""Checks that the C files named on standard input return `err->code` only after a failure.

`err` may still hold an error that a caller has handled, so success must return STATUS_OK. In
`if (A || B) return err->code;` each alternative must therefore test a call that was given `err`, a variable that
holds the result of one, or a status. For the same reason, `err->code` is never tested for success. The check reads the
text, and does not follow the control flow.
"""
import re
import sys

from lint_names import COMMENT_OR_STRING

RETURN = re.compile(r"\s*\{?\s*return (?:\(int\))?err->code;")
FAILURE = re.compile(r"\berr\b|!= STATUS_OK|^status$")
TESTED = re.compile(r"(?<![\w>.])err->code == STATUS_OK|!err->code")
SUCCESS = re.compile(r"[^&]*== STATUS_OK")


def alternatives(code, start):
    """Splits the condition that begins at `start` at its outer `||`. Also returns where the condition ends."""
    found, depth = [], 0
    for token in re.compile(r"[()]|\|\|").finditer(code, start):
        depth += {"(": 1, ")": -1, "||": 0}[token.group()]
        if depth < 0 or (depth == 0 and token.group() == "||"):
            found.append(" ".join(code[start:token.start()].split()))
            start = token.end()
        if depth < 0:
            break
    return found, start


def holds_result(test, before):
    """Whether `test` examines a variable that was assigned the result of a call with `err`."""
    variable = re.fullmatch(r"!?([\w*.>\[\]-]+)(?: == NULL| < 0)?", test)
    name = re.escape(re.split(r"[*.>]", variable.group(1))[-1]) if variable else None
    return bool(name and re.search(rf"\b{name} =[^;]*\berr\b", before))


def is_failure(test, before):
    """`before` is the function's code up to the test."""
    if SUCCESS.fullmatch(test):
        return False
    return bool(FAILURE.search(test)) or any(holds_result(part, before) for part in test.strip("()").split(" && "))


def problems(path):
    with open(path, encoding="utf-8") as file:
        code = COMMENT_OR_STRING.sub(lambda found: "\n" * found.group().count("\n"), file.read())
    for test in TESTED.finditer(code):
        number = code.count("\n", 0, test.start()) + 1
        yield f"{path}:{number}: `{test.group()}` relies on a clean err; test a returned status"
    for statement in re.finditer(r"\bif \(", code):
        tests, end = alternatives(code, statement.end())
        if not RETURN.match(code, end) or tests[0].startswith("err->code !="):  # the latter examines a known error
            continue
        before = code[code.rfind("\n{\n", 0, end):statement.start()]
        for test in tests:
            if not is_failure(test, before):
                number = code.count("\n", 0, statement.start()) + 1
                yield f"{path}:{number}: `{test}` returns err->code without a failure; return STATUS_OK"


def main():
    found = [problem for path in sys.stdin.read().split() for problem in problems(path)]
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
