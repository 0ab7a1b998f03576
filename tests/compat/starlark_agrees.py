"""Generated Starlark programs print the same, and fail with the same text, as with the Go implementation."""
import os
import random
import re
import subprocess

import harness
from harness import main, needs_covey, program, test

PROGRAMS = 100
STATEMENTS = 12
DEPTH = 3
SEED = 20261223
PEER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "bench", "starlark", "peer.go")
PLACE = re.compile(r"^\S+?:\d+:\d+: ")


class Generator:
    """Expressions of a wanted type; what the README of the library names as a deviation is left out."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.names = {kind: [] for kind in ("int", "float", "str", "list", "dict", "bool")}

    def pick(self, *choices):
        return self.random.choice(choices)

    def integer(self):
        number = self.pick(self.random.randint(-9, 9), self.random.randint(-1000, 1000), self.random.getrandbits(70))
        return f"({number})" if number < 0 else str(number)

    def text(self):
        letters = "".join(self.random.choice("abcXYZ 019_-%{}") for _ in range(self.random.randint(0, 8)))
        return repr(letters.replace("%", "p").replace("{", "(").replace("}", ")"))

    def make(self, kind, depth=DEPTH):
        known = self.names[kind]
        if known and self.random.random() < 0.3:
            return self.random.choice(known)
        if depth == 0:
            return {"int": self.integer, "str": self.text, "float": lambda: f"{self.random.uniform(-1e6, 1e6):.4f}",
                    "bool": lambda: self.pick("True", "False"), "list": lambda: "[]", "dict": lambda: "{}"}[kind]()
        return getattr(self, f"a_{kind}")(lambda other: self.make(other, depth - 1))

    def any(self, one):
        return one(self.pick("int", "str", "list", "dict", "bool", "float"))

    def a_int(self, one):
        sign = self.pick("+", "-", "*", "//", "%", "&", "|", "^")
        return self.pick(
            self.integer(), f"({one('int')} {sign} {one('int')})",
            f"({one('int')} {self.pick('<<', '>>')} {self.pick(0, 3, 65)})",
            f"len({one(self.pick('str', 'list', 'dict'))})", f"(-{one('int')})", f"(~{one('int')})",
            f"{one('str')}.{self.pick('find', 'count', 'rfind')}({one('str')})", f"int({one('bool')})",
            f"({one('int')} if {one('bool')} else {one('int')})",
            f"{self.pick('min', 'max')}({one('int')}, {one('int')})",
            f"[{one('int')}, {one('int')}][{self.pick(0, 1, -1, 2)}]", f"int(str({one('int')}))")

    def a_float(self, one):
        return self.pick(f"({one('float')} {self.pick('+', '-', '*', '/')} {one('float')})",
                         f"float({one('int')} % 1000003)",
                         f"({one('int')} / {self.pick(3, 7, 0.5, 1024)})", f"(-{one('float')})")

    def a_str(self, one):
        method = self.pick("upper", "lower", "title", "capitalize", "strip", "lstrip", "rstrip")
        cut = ":".join(str(self.pick("", -2, 0, 1, 5)) for _ in range(2))
        return self.pick(
            self.text(), f"({one('str')} + {one('str')})", f"({one('str')} * {self.pick(0, 2, 3)})",
            f"str({self.any(one)})",
            f"repr({self.any(one)})", f"{one('str')}.{method}()", f"{one('str')}[{cut}]", f"type({self.any(one)})",
            f"({self.pick(repr('%s|%r'), repr('<%s> %s'))} % ({self.any(one)}, {self.any(one)}))",
            f"('%d %x' % ({one('int')}, {one('int')}))", f"{one('str')}.replace({one('str')}, {one('str')})",
            f"{one('str')}.join([{one('str')}, {one('str')}])", f"'{{}} {{}}'.format({self.any(one)}, {self.any(one)})")

    def a_list(self, one):
        span = f"range({self.pick(0, 1, 4)}, {self.pick(3, 7, -2)}, {self.pick(1, 2, -1)})"
        return self.pick(
            f"[{self.any(one)}, {self.any(one)}]", f"({one('list')} + {one('list')})",
            f"[x * {one('int')} for x in {span}]",
            f"[x for x in {span} if x % 2 == {self.pick(0, 1)}]", f"sorted([{one('int')}, {one('int')}, {one('int')}])",
            f"list(reversed({one('list')}))", f"{one('str')}.split({self.pick(repr('a'), repr(' '), '')})",
            f"list(enumerate({one('list')}))", f"list(zip({one('list')}, {span}))", f"{one('dict')}.keys()",
            f"{one('dict')}.items()", f"{one('list')}[{self.pick(0, 1, -1)}:]")

    def a_dict(self, one):
        return self.pick(f"{{{one('int')}: {self.any(one)}, {one('str')}: {self.any(one)}}}",
                         f"dict(a={self.any(one)}, b={self.any(one)})")

    def a_bool(self, one):
        kind = self.pick("int", "str", "bool", "float")
        return self.pick(f"({one(kind)} {self.pick('<', '>', '==', '!=', '<=')} {one(kind)})", f"(not {self.any(one)})",
                         f"({one('str')} in {one('str')})", f"({self.any(one)} in {one('list')})",
                         f"bool({self.any(one)})",
                         f"({one('bool')} {self.pick('and', 'or')} {one('bool')})",
                         f"{one('str')}.startswith({one('str')})", f"any({one('list')})")

    def program(self):
        lines = []
        for number in range(STATEMENTS):
            kind = self.pick("int", "float", "str", "list", "dict", "bool")
            lines += [f"v{number} = {self.make(kind)}", f"print(v{number})"]
            self.names[kind].append(f"v{number}")
        return "\n".join(lines) + "\n"


def outcome(interpreter, path):
    result = subprocess.run([interpreter, path], capture_output=True, text=True, timeout=30, check=False)
    last = result.stderr.strip().split("\n")[-1]
    return result.returncode, result.stdout, PLACE.sub("", last)


@test(150, cost="long")
def starlark_agrees():
    needs_covey("it is covey's interpreter")
    folder = harness.CURRENT.dir
    peer = os.path.join(folder, "peer")
    environment = dict(os.environ, GO111MODULE="off", GOPATH="/usr/share/gocode", GOCACHE=os.path.join(folder, "cache"))
    subprocess.run(["go", "build", "-o", peer, PEER], check=True, env=environment)
    path = os.path.join(folder, "generated.star")
    failed = 0
    for number in range(PROGRAMS):
        text = Generator(SEED + number).program()
        with open(path, "w", encoding="ascii") as file:
            file.write(text)
        ours, peers = outcome(program("covey-scriptlet"), path), outcome(peer, path)
        assert ours == peers, f"program {SEED + number}\n{text}\ncovey: {ours}\nGo: {peers}"
        failed += ours[0] != 0
    assert PROGRAMS // 20 < failed < PROGRAMS - PROGRAMS // 20, f"{failed} programs end with an error"


if __name__ == "__main__":
    main()
