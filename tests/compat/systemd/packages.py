"""What deploy/package writes: hardened programs, the apt repository with its installer, and the client's archive."""
import json
import os
import pathlib
import re
import subprocess

import harness
import prepare
from apt_repository import KEY, URL, Repository
from harness import ROOT, main, needs_covey, test, wait_until
from hosts import NETWORK, Hosts, make_packages, run_package

SOURCE = "/etc/apt/sources.list.d/covey.sources"
EXPOSURE_MAX = 2.0  # of 10, in `systemd-analyze security`


def output(*command, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False, **options)
    assert result.returncode == 0, result
    return result.stdout


def scratch(name):
    path = pathlib.Path(harness.CURRENT.dir, name)
    path.mkdir(parents=True)
    return path


def one_host():
    hosts = Hosts(1)
    return hosts, lambda script, **options: hosts.run(1, script, seconds=900, **options)


def missing_hardening(program):
    text = output("readelf", "--wide", "--file-header", "--segments", "--dynamic", "--dyn-syms", program)
    marks = {"PIE": r"Type:\s+DYN", "RELRO": "GNU_RELRO", "immediate binding": "BIND_NOW",
             "no executable stack": r"GNU_STACK.* RW  "}
    if "NEEDED" in text:  # a static program has no symbols that would show these
        marks |= {"stack protector": "__stack_chk_fail", "_FORTIFY_SOURCE": r"__\w+_chk@"}
    return [name for name, pattern in marks.items() if not re.search(pattern, text)]


@test(900, cost="long", every_ci_run=True)
def package_hardening():
    """Every program and library is hardened, and no file contains the path of the checkout."""
    needs_covey("covey's own packages")
    root = scratch("root")
    for package in make_packages():
        output("dpkg-deb", "--extract", package, root)
    contents = {path: path.read_bytes() for path in root.rglob("*") if path.is_file() and not path.is_symlink()}
    missing = {path.name: missing_hardening(path) for path, data in contents.items() if data.startswith(b"\x7fELF")}
    assert {"coveyd", "covey", "covey-gateway", "covey-agent"} <= set(missing), missing
    assert not any(missing.values()), missing
    pattern = re.compile(rb"\0" + re.escape(os.fsencode(ROOT)) + rb"/|\0\.\./\.\./(server|proto)/")
    assert [path.name for path, data in contents.items() if pattern.search(data)] == []


@test(900, cost="long", every_ci_run=True)
def package_has_manual():
    """The packaged command finds the site and the Markdown, and the site has every page that the product links to."""
    needs_covey("covey's own packages")
    root = scratch("root")
    for package in make_packages():
        if os.path.basename(package).startswith(("covey_", "covey-client_")):
            output("dpkg-deb", "--extract", package, root)
    printed = output(root / "usr/bin/covey", "manual", env={"COVEY_DIR": root, "COVEY_CONF": root})
    assert printed.splitlines() == [f"On this host:  file://{root}/usr/share/covey/manual/guide/README.html",
                                    f"As Markdown:   {root}/usr/share/doc/covey/guide/README.md"], printed
    output(f"{ROOT}/docs/tools/check_links.py", "--site", root / "usr/share/covey/manual")


def empty_package(version, architecture, text="a package"):
    tree = scratch(f"{version}-{architecture}-{text}/DEBIAN").parent
    (tree / "DEBIAN/control").write_text(f"Package: covey\nVersion: {version}\nArchitecture: {architecture}\n"
                                         f"Maintainer: test <test@example.org>\nDescription: {text}\n")
    package = scratch(f"{tree.name}.out") / f"covey_{version}_{architecture}.deb"
    output("dpkg-deb", "--build", tree, package)
    return package


def versions_for(repository, suite, architecture):
    """The versions that an apt with a root directory of its own finds and has verified."""
    root = scratch(f"apt-{suite}-{architecture}")
    for directory in "etc/apt", "var/lib/apt/lists", "var/cache/apt":
        (root / directory).mkdir(parents=True)
    (root / "etc/apt/sources.list").write_text(
        f"deb [signed-by={repository.directory}/covey.asc] file:{repository.directory} {suite} main\n")
    (root / "config").write_text(f'Dir "{root}"; Dir::State::status "/dev/null"; APT::Sandbox::User "root";\n'
                                 f'APT::Architecture "{architecture}"; APT::Architectures {{ "{architecture}"; }};\n')
    environment = os.environ | {"APT_CONFIG": str(root / "config")}
    output("apt-get", "update", "--error-on=any", env=environment)
    return re.findall(r"covey \| +(\S+) \|", output("apt-cache", "madison", "covey", env=environment))


@test(120)
def repository_keeps_versions():
    """Each release and architecture has its own versions, and a new key signs all of them."""
    needs_covey("covey's own repository")
    repository = Repository()
    repository.publish(empty_package("1", "amd64"), COVEY_SUITE="bookworm")
    second = empty_package("2", "amd64")
    repository.publish(second, empty_package("3", "arm64"), COVEY_SUITE="bookworm")
    repository.publish(second, COVEY_SUITE="bookworm")
    repository.publish(empty_package("4", "amd64"), COVEY_SUITE="trixie")
    repository.create_key("successor")
    repository.publish(key="successor")
    assert "successor" in repository.gpg("--show-keys", repository.directory / "covey.asc")
    assert versions_for(repository, "bookworm", "amd64") == ["2", "1"]
    assert versions_for(repository, "bookworm", "arm64") == ["3"]
    assert versions_for(repository, "trixie", "amd64") == ["4"]
    repository.gpg("--verify", repository.directory / "SHA256SUMS.asc", repository.directory / "SHA256SUMS")
    checked = output("sha256sum", "--check", "SHA256SUMS", cwd=repository.directory)
    assert checked.count(".deb: OK") == 4 and "install: OK" in checked, checked


@test(120)
def repository_refuses_bad_input():
    needs_covey("covey's own repository")
    repository = Repository()
    assert "has no packages" in repository.publish(check=False).stderr and not repository.directory.exists()
    repository.publish(empty_package("1", "amd64"))
    repository.create_key("certifying", usage="cert")
    new = empty_package("2", "amd64")
    broken = new.with_name("covey_3_amd64.deb")
    broken.write_text("text")

    def contents():
        return {path: path.is_file() and path.read_bytes() for path in repository.directory.rglob("*")}
    before = contents()
    cases = [("names 0", [], {"key": "absent"}), ("names 2", [], {"key": "c"}),
             ("cannot sign", [], {"key": "certifying"}), ("COVEY_SUITE", [], {"COVEY_SUITE": "../up"}),
             ("other contents", [empty_package("1", "amd64", "changed")], {}), ("not a Debian package", [broken], {}),
             ("must be a package", [new.with_name("absent.deb")], {})]
    cases += [("the URL must", [], {"url": url}) for url in ("", "host/path", f"{URL}/a b", f"{URL}/$PWD", "http://")]
    for message, files, options in cases:
        result = repository.publish(new, *files, check=False, **options)
        assert result.returncode == 1 and message in result.stderr, (message, result)
        assert contents() == before, message
    for arguments in ["--key", KEY], ["--url", URL], ["--client", "--key", KEY, "--url", URL], ["--key"], ["a", "b"]:
        assert run_package(*arguments).returncode == 2, arguments


# Stands in for gpg's dialog, which can ask only if gpg names a terminal.
PINENTRY = """#!/bin/sh
echo OK
while read -r line; do
  case $line in
    "OPTION ttyname=/dev/pts/"*) terminal=yes ;;
    GETPIN) [ -z "$terminal" ] || echo "D secret" ;;
  esac
  echo OK
done
"""


@test(120)
def repository_asks_for_a_passphrase():
    needs_covey("covey's own repository")
    repository = Repository()
    keys = pathlib.Path(repository.environment["GNUPGHOME"])
    (keys / "pinentry").write_text(PINENTRY)
    (keys / "pinentry").chmod(0o755)
    (keys / "gpg-agent.conf").write_text(f"pinentry-program {keys}/pinentry\n")
    repository.gpg("--passphrase", "secret", "--quick-generate-key", "protected", "ed25519", "sign", "never")
    environment = os.environ | repository.environment | {"GPG_TTY": ""}
    output("gpgconf", "--reload", "gpg-agent", env=environment)  # which also forgets the passphrase
    _, terminal = os.openpty()
    output(f"{ROOT}/deploy/repository/publish", "--check", "protected", URL, stdin=terminal, env=environment)


def packages_of_release(release):
    """Builds the release's packages with its own deploy/package, from its installed tree."""
    commit = prepare.version(release)
    installed, tree = prepare.installed(commit), scratch("release")
    output("bash", "-c", 'set -o pipefail; git -C "$0" archive "$1" CMakeLists.txt deploy client/examples | tar -x',
           ROOT, commit, cwd=tree)
    scratch("release/build/release").joinpath("cmake_install.cmake").write_text(
        f'file(INSTALL "{installed}/" DESTINATION /usr USE_SOURCE_PERMISSIONS)\n')
    made = run_package(root=tree, COVEY_SKIP_ARCHIVE="1", GIT_CEILING_DIRECTORIES=str(tree.parent),
                       COVEY_BUILD=str(tree / "build/release"))
    assert made.returncode == 0, made.stdout + made.stderr
    return sorted(tree.glob("build/package/*.deb"))


def check_refused_installations(repository, host):
    """The installer changes nothing if it cannot verify the repository, or has no packages for the host."""
    host(f"curl -fsSL {URL}/install >install")
    release, = repository.directory.glob("dists/*/InRelease")
    signed = release.read_text()
    release.write_text(signed.replace("Label: covey", "Label: other"))
    refusals = {"cannot be read or verified": host("sh install", check=False)}
    release.write_text(signed)
    refusals["packages only for"] = host("sed 's/^VERSION_CODENAME=.*/VERSION_CODENAME=other/' /etc/os-release >other\n"
                                         "unshare -m sh -c 'mount --bind other /etc/os-release; sh install'",
                                         check=False)
    refusals["as root"] = host("runuser -u nobody sh <install", check=False)
    for message, result in refusals.items():
        assert result.returncode == 1 and message in result.stdout, result.stdout
    host(f"head -c -8 install | sh || true; test ! -e {SOURCE}; test ! -e /usr/bin/covey")


@test(2400, real_network=True, cost="long", needs="packages")
def repository_upgrade():
    """The installer sets a host up with 0.3. `apt upgrade` then brings this version, and a container keeps running."""
    needs_covey("covey's own repository")
    earlier = packages_of_release("0.3")
    repository = Repository()
    repository.publish(*earlier, COVEY_SUITE="bookworm")
    hosts, host = one_host()
    repository.serve(hosts)
    hosts.mirror(make_packages(), ["curl"], only_dependencies=True)
    host("apt-get install --no-install-recommends curl")
    check_refused_installations(repository, host)
    host(f"curl -fsSL {URL}/install | sh; covey admin init --auto")
    hosts.send(1, harness.busybox_image(), "cat >bb.tar.gz; covey image import bb.tar.gz --alias bb")
    host("covey launch bb c1; covey exec c1 -- touch /kept")
    assert "Server covey version: 0.3.0\n" in host("covey version").stdout
    init = host("covey list c1 --format csv --columns p").stdout

    made = run_package("--key", KEY, "--url", URL, repository.output, **repository.environment)
    assert made.returncode == 0, made.stdout + made.stderr
    checked = output("sha256sum", "--check", "SHA256SUMS", cwd=repository.directory)
    assert [checked.count(f".{ending}: OK") for ending in ("tar.gz", "tgz", "whl")] == [3, 1, 1], checked
    host("apt update; apt upgrade")
    release = hosts.outer.covey("--version").stdout.strip()
    lines = host("covey version").stdout.splitlines()
    assert lines[0] == f"Client version: {release}" and f"Server covey version: {release}" in lines, lines
    assert re.fullmatch(r"Client commit: \S+", lines[-1]), lines
    assert host("covey list c1 --format csv --columns p").stdout == init, "the container did not keep running"
    wait_until(lambda: host("covey query /1.0", check=False).returncode == 0, 60, "the new gateway")
    host("covey exec c1 -- test -e /kept")
    assert "apt upgrade" in host(f"curl -fsSL {URL}/install | sh").stdout.splitlines()[-1]


@test(900, real_network=True, cost="long", needs="packages")
def client_archive():
    """A user without privileges installs the client on a host that has none of its libraries, and manages a server."""
    needs_covey("covey's own archive")
    directory = scratch("archive")
    made = run_package("--client", directory)
    assert made.returncode == 0, made.stdout + made.stderr
    hosts, host = one_host()

    def user(script, **options):
        return host(f"runuser -l alice <<'END'\nset -e; PATH=~/.local/bin:$PATH\n{script}\nEND", **options)

    assert host("ldconfig -p | grep -E 'lib(grpc|protobuf|lxc|raft)'", check=False).stdout == ""
    host("useradd --create-home --shell /bin/bash alice")
    hosts.send(1, next(directory.glob("covey-client-*.tar.gz")), "tar -xz -C /home/alice")
    assert "--prefix ~/.local" in user("covey-client-*/install", check=False).stdout
    user("covey-client-*/install --prefix ~/.local; covey-client-*/install --prefix ~/.local")
    hosts.outer.covey("config", "set", f"core.https_address={NETWORK}.1:8443")
    token = hosts.outer.covey("config", "trust", "add", "--name", "alice", "--quiet").stdout.split()[-1]
    user(f"covey remote add cloud {token}; covey remote switch cloud")
    assert user("covey exec host1 -- echo here </dev/null").stdout == "here\n"
    assert json.loads(user("covey query /1.0").stdout)["auth"] == "trusted"
    assert user("~/.local/lib/covey/install --remove >/dev/null; find ~/.local ! -type d").stdout == ""


def check_gateway_tasks(host, state):
    """Each way into the gateway, and each kind of descriptor that the daemon passes to it."""
    local = f"curl -fsS --unix-socket {state}/unix.socket http://covey/1.0"
    remote = f"curl -fsS --insecure --cert client.crt --key client.key https://{NETWORK}.11:8443/1.0"
    for rest in f"runuser -u nobody -g covey -- {local}", remote:
        wait_until(lambda: '"trusted"' in host(rest, check=False).stdout, 60, rest)
        host(f"head -c 3000000 /dev/urandom >data; {rest}/instances/c1/files?path=/data --data-binary @- <data\n"
             f"{rest}/instances/c1/files?path=/data | cmp - data")
    site = "/usr/share/covey/manual"
    host(f"curl -fsSL --insecure https://{NETWORK}.11:8443/manual/ | cmp - {site}/guide/README.html\n"
         f"{local.removesuffix('/1.0')}/manual/assets/mermaid.js | cmp - {site}/assets/mermaid.js")
    assert host("lxc exec c1 -- echo here", stdin=subprocess.DEVNULL).stdout.endswith("here\n")  # WebSockets
    host("lxc file pull c1/data pulled; cmp data pulled; rm pulled; lxc image export bb exported; rm exported*")
    for name, user in ("c1", "--user"), ("privileged", ""):
        pid = host(f"covey list {name} --format csv --columns p").stdout.strip()
        guest = f"nsenter --target {pid} --pid {user} curl -fsS --unix-socket {state}/devlxd/sock http://guest/1.0"
        assert host(f"{guest}/config/user.name").stdout == name


@test(1800, real_network=True, cost="long", needs="packages")
def gateway_confined():
    """The gateway does all of its work under the restrictions of its unit, also with its state below /home."""
    needs_covey("covey's own units")
    hosts, run = one_host()
    state = "/home/covey"

    def host(script, **options):
        return run(f"export COVEY_DIR={state} LXD_DIR={state}\n{script}", **options)

    hosts.mirror([path for path in make_packages() if "covey-compat_" not in path], ["curl", "lxd-client"])
    host(f"echo COVEY_DIR={state} >/etc/default/covey; apt-get install --no-install-recommends covey curl lxd-client")
    exposure = re.search(r"level for \S+ ([\d.]+)", host("systemd-analyze security covey-gateway").stdout)[1]
    print("exposure", exposure)
    assert float(exposure) <= EXPOSURE_MAX
    hosts.send(1, harness.busybox_image(), "cat >bb.tar.gz")
    host(f"""covey admin init --auto --network-address {NETWORK}.11
        lxc image import bb.tar.gz --alias bb
        covey launch bb c1 -c user.name=c1
        covey launch bb privileged -c user.name=privileged -c security.privileged=true
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=client -keyout client.key -out client.crt
        covey config trust add client.crt""")
    check_gateway_tasks(host, state)
    host("systemctl restart covey-gateway")
    check_gateway_tasks(host, state)
    pid = host("systemctl show -P MainPID covey-gateway").stdout.strip()
    status = host(f"cat /proc/{pid}/status").stdout
    assert "CapEff:\t0000000000080001\n" in status and "Seccomp:\t2\n" in status, status
    assert "eth0" not in host(f"cat /proc/{pid}/net/dev").stdout
    assert host("systemctl show -P NRestarts covey-gateway").stdout == "0\n"
    assert host(f"ls -A /proc/{pid}/root/home").stdout == ""
    host(f"""systemctl stop covey covey-gateway
        mkdir /etc/systemd/system/covey-gateway.socket.d
        printf '[Socket]\\nListenStream=\\nListenStream={state}/unix.socket\\n' \\
            >/etc/systemd/system/covey-gateway.socket.d/state.conf
        systemctl daemon-reload
        systemctl start covey-gateway.socket""")
    rest = f"curl -fsS -m 20 --unix-socket {state}/unix.socket http://covey/1.0"
    wait_until(lambda: '"trusted"' in host(rest, check=False).stdout, 60, "the gateway that its socket has started")


main()
