"""Programs of the three client packages that run one step for each line of their input."""
import os
import pathlib
import select
import shutil
import subprocess

import client_packages
import harness

PROGRAMS = pathlib.Path(harness.ROOT, "tests/compat/failover_programs")
SECONDS = 90


def install():
    """Returns the commands of the examples, and of the programs that run steps."""
    examples = client_packages.install()
    root = pathlib.Path(harness.CURRENT.dir)
    return examples, {"python": [examples["python"][0], PROGRAMS / "steps.py"],
                      "go": [client_packages.build_go(PROGRAMS / "steps.go")],
                      "node": ["node", shutil.copy(PROGRAMS / "steps.mjs", root / "node")]}


class Program:
    def __init__(self, name, command, token=""):
        self.name, self.config = name, pathlib.Path(harness.CURRENT.dir, f"{name}.conf")
        variables = {"COVEY_CONF": str(self.config), "COVEY_TEST_ID": harness.CURRENT.id, "COVEY_TOKEN": token,
                     "PYTHONUNBUFFERED": "1"}
        self.process = subprocess.Popen(command, env=os.environ | variables, bufsize=0, stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE)

    def send(self, line):
        self.process.stdin.write(f"{line}\n".encode())

    def read(self):
        assert select.select([self.process.stdout], [], [], SECONDS)[0], f"{self.name} is silent"
        line = self.process.stdout.readline().decode()
        assert line, f"{self.name} has ended"
        return line.strip()

    def succeeds(self, line):
        self.send(line)
        assert (answer := self.read()) == "OK", (self.name, line, answer)

    def read_until(self, text):
        while text not in self.read():
            pass

    def knows(self, member):
        return any(member.core_address in path.read_text().split() for path in self.config.glob("members/*"))

    def ends(self):
        self.process.stdin.close()
        assert self.process.wait(SECONDS) == 0, self.name
