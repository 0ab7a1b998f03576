"""Builds the client packages, and installs them with their examples outside the checkout. Needs the real network."""
import base64
import json
import os
import pathlib
import re
import shutil
import subprocess

import harness
from harness import ROOT, needs_covey

GO_OFFLINE = {"GOPROXY": "off", "GO111MODULE": "on"}
DEBIAN_GO = pathlib.Path("/usr/share/gocode/src")
GRPC_NEEDS = ["golang.org/x/net", "golang.org/x/sys", "golang.org/x/text"]
MISTYPED = """import { connect, createClient, Instances } from "covey";
// @ts-expect-error
await createClient(Instances, await connect()).launchInstance({ name: 1 });
"""


def run(*command, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


def token_naming_only(member, name, *restrictions):
    """A trust token names all members, and the leader first. With this one, a client must learn the others."""
    token = member.covey("config", "trust", "add", "--name", name, "--quiet", *restrictions).stdout.split()[-1]
    fields = json.loads(base64.b64decode(token)) | {"addresses": [member.core_address]}
    return base64.b64encode(json.dumps(fields).encode()).decode()


def install_python(package, directory, examples):
    run("/usr/bin/python3", "-m", "venv", "--system-site-packages", directory / "venv")
    run(directory / "venv/bin/pip", "install", "--no-index", package)
    return [directory / "venv/bin/python", shutil.copy(examples / "launch.py", directory)]


def install_go(package, directory, examples):
    """Debian's sources stand in for the modules that the package requires, so that no module proxy is needed."""
    run("tar", "-xf", package, cwd=directory)
    required = re.findall(r"^\t(\S+) (v\S+)$", (directory / "covey-go/go.mod").read_text(), re.MULTILINE)
    lines = ["module launch", "go 1.19", "require covey v0.0.0", "replace covey => ./covey-go"]
    for module, version in required + [(module, "v0.0.0") for module in GRPC_NEEDS]:
        copy = shutil.copytree(DEBIAN_GO / module, directory / "modules" / module)
        (copy / "go.mod").write_text(f"module {module}\ngo 1.19\n")
        lines += [f"require {module} {version}", f"replace {module} => {copy}"]
    (directory / "go.mod").write_text("\n".join(lines) + "\n")
    shutil.copy(examples / "go/launch.go", directory)
    # With -trimpath, later tests find these libraries in Go's cache.
    run("go", "build", "-trimpath", "-p=2", cwd=directory, env=os.environ | GO_OFFLINE)
    return [directory / "launch"]


def build_go(source):
    """After install(): builds another program with the Go module, and returns its path."""
    directory = pathlib.Path(harness.CURRENT.dir, "go", source.stem)
    directory.mkdir()
    shutil.copy(source, directory)
    run("go", "build", "-trimpath", "-p=2", cwd=directory, env=os.environ | GO_OFFLINE)
    return directory / source.stem


def build_c(source):
    """Builds a program with the installed libcovey, and returns its path."""
    library = next(pathlib.Path(harness.program("covey")).parents[1].rglob("libcovey.so")).parent
    environment = os.environ | {"PKG_CONFIG_PATH": f"{library}/pkgconfig"}
    flags = run("pkg-config", "--cflags", "--libs", "covey", env=environment)
    built = pathlib.Path(harness.CURRENT.dir, f"{source.stem}-c")
    run("cc", "-Wall", "-Werror", source, "-o", built, f"-Wl,-rpath,{library}", *flags.split())
    return built


def install_node(package, directory, examples):
    (directory / "package.json").write_text("{}")
    run("npm", "install", "--prefer-offline", "--no-audit", "--no-fund", package, cwd=directory)
    return ["node", shutil.copy(examples / "node/launch.mjs", directory)]


def check_node_types():
    """The package's types accept the example, and refuse a wrong field."""
    directory = pathlib.Path(harness.CURRENT.dir, "node")
    run("npm", "install", "--prefer-offline", "--no-audit", "--no-fund", "typescript@7.1.2", "@types/node@26",
        cwd=directory)
    (directory / "mistyped.mts").write_text(MISTYPED)
    run("node_modules/.bin/tsc", "--noEmit", "--strict", "--checkJs", "--module", "nodenext", "--target", "esnext",
        "--types", "node", "launch.mjs", "mistyped.mts", cwd=directory)


def install(packages_of=ROOT, examples_of=ROOT, into=""):
    """Returns the command of each language's example. The first two arguments are source trees."""
    needs_covey("covey's own packages")
    root = pathlib.Path(harness.CURRENT.dir, into)
    run(f"{packages_of}/deploy/package-clients", root / "packages", env=os.environ | {"COVEY_SKIP_DEPS": "1"})
    commands = {}
    for language, pattern, installer in (("python", "covey-*.whl", install_python),
                                         ("go", "covey-go-*.tar.gz", install_go),
                                         ("node", "covey-node-*.tgz", install_node)):
        package, = (root / "packages").glob(pattern)
        (root / language).mkdir()
        commands[language] = installer(package, root / language, pathlib.Path(examples_of, "client", "examples"))
    return commands
