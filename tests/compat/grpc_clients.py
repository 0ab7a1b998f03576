"""The client packages for Python, Go and Node.js with their examples, and the guide's page about them."""
import os
import pathlib
import shutil
import signal
import subprocess

import client_packages
import harness
import prepare
from client_packages import run
from guide_blocks import blocks, follows_guide
from guide_reader import Reader
from harness import ROOT, Cluster, Skip, client_certificate, main, test, wait_until
from self_signed import self_signed

SECONDS = 90
MISSING_IMAGE = "Image alias not found"
GRPCURL = pathlib.Path(os.environ.get("COVEY_CACHE_DIR", "/var/cache/covey"), "grpcurl", "bin", "grpcurl")


class Client:
    """One language's example, with a configuration directory of its own."""

    def __init__(self, language, command):
        self.language, self.command = language, command
        self.config = pathlib.Path(harness.CURRENT.dir, f"{language}.conf")
        self.log = self.config.with_suffix(".log")
        self.process = None

    def start(self, *arguments, **variables):
        environment = {"COVEY_CONF": str(self.config), "COVEY_TEST_ID": harness.CURRENT.id, "PYTHONUNBUFFERED": "1",
                       "COVEY_DIR": harness.CURRENT.dir}
        with self.log.open("w") as log:
            self.process = subprocess.Popen([*self.command, *arguments], env=os.environ | environment | variables,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def prints(self, text):
        wait_until(lambda: self.process.poll() is not None or text in self.log.read_text(), SECONDS,
                   f"{self.language} to print {text!r}")
        assert text in self.log.read_text(), f"{self.language} has not printed {text!r}:\n{self.log.read_text()}"

    def fails(self, text, *remote, **variables):
        self.start("absent", "never", *remote, **variables)
        assert self.process.wait(SECONDS) != 0
        self.prints(text)

    def connects(self, *remote, **variables):
        """Only a trusted client learns that the image is missing."""
        self.fails(MISSING_IMAGE, *remote, **variables)

    def covey(self, member, *arguments):
        return member.covey(*arguments, env={"COVEY_CONF": str(self.config)})


def install_clients():
    return [Client(*entry) for entry in client_packages.install().items()]


def new_token(member, name):
    return member.covey("config", "trust", "add", "--name", name, "--quiet").stdout.split()[-1]


def place_only_on(cluster, host):
    for member in cluster:
        host.covey("cluster", "set", member.name, f"scheduler.instance={'all' if member is host else 'manual'}")


def delete_instances(member, clients):
    member.covey("delete", "--force", *(client.language for client in clients))


def check_whole_runs(clients, host):
    for client in clients:
        client.prints("event: instance-deleted")
        assert client.process.wait(SECONDS) == 0
        lines = client.log.read_text().splitlines()
        assert lines[0] == f"launched on {host.name}" and lines[1].startswith("hello from "), lines
        assert lines[2] == "exit status: 0", lines
        for action in "created", "started", "deleted":
            assert lines.count(f"event: instance-{action}") == 1, lines


@test(900, real_network=True, cost="long")
def client_packages_fail_over():
    """A token names only the leader. It is killed during a watch, stays down for a new connection, and its successor
    is killed during a launch."""
    clients = install_clients()
    client_packages.check_node_types()
    cluster = Cluster(3)
    cluster.import_image()
    leader, (host, _) = cluster.leader(), cluster.followers()
    place_only_on(cluster, host)
    tokens = {client: new_token(leader, client.language) for client in clients}
    for client in clients:
        client.start("busybox", client.language, COVEY_TOKEN=tokens[client])
    for client in clients:
        client.prints("event: instance-started")
        client.process.send_signal(signal.SIGSTOP)  # so that only a resumed watch can have the next events
    leader.kill()
    delete_instances(host, clients)
    for client in clients:
        client.process.send_signal(signal.SIGCONT)
    check_whole_runs(clients, host)

    for client in clients:
        client.connects(COVEY_TOKEN=tokens[client])

    leader.start()
    cluster.wait_online()
    leader, (host, other) = cluster.leader(), cluster.followers()
    place_only_on(cluster, host)
    tokens = {client: new_token(leader, f"{client.language}2") for client in clients}
    host.pause()
    for client in clients:
        client.start("busybox", client.language, COVEY_TOKEN=tokens[client])
    wait_until(lambda: len(other.rest.get("/1.0/instances")) == len(clients), SECONDS, "the launches to begin")
    leader.kill()
    host.resume()
    for client in clients:
        client.prints("exit status")
    delete_instances(host, clients)
    check_whole_runs(clients, host)


@test(900, real_network=True, cost="long", needs="packages")
def examples_of_0_5():
    """The programs of release 0.5 run unchanged, first with the packages of that release, and then with this tree's.
    The latter start while their token's member is down, and so need the addresses that the former have stored."""
    released = pathlib.Path(harness.CURRENT.dir, "0.5")
    released.mkdir()
    run("bash", "-c", 'set -o pipefail; git -C "$0" archive "$1" CMakeLists.txt LICENSE client deploy proto | tar -x',
        ROOT, prepare.version("0.5"), cwd=released)
    earlier, current = ([Client(*entry) for entry in client_packages.install(tree, released, name).items()]
                        for name, tree in (("earlier", released), ("current", ROOT)))
    cluster = Cluster(3)
    cluster.import_image()
    given, host = cluster.followers()
    place_only_on(cluster, host)
    tokens = {client.language: client_packages.token_naming_only(given, client.language) for client in earlier}
    for clients in earlier, current:
        for client in clients:
            client.start("busybox", client.language, COVEY_TOKEN=tokens[client.language])
        for client in clients:
            client.prints("exit status")
        if given.alive():
            given.kill()
        delete_instances(host, clients)
        check_whole_runs(clients, host)

    keys = client_certificate()
    shutil.copy(os.path.join(host.dir, "cluster.crt"), harness.CURRENT.dir)
    host.covey("config", "trust", "add", f"{keys}.crt", "--name", "c")
    said = run(client_packages.build_c(released / "client/examples/launch.c"), host.core_address, harness.CURRENT.dir,
               "busybox", "c")
    assert "instance-started" in said and said.endswith("output: hello from C\nexit code: 0\n"), said


def issued_certificate():
    """Returns the path of a wildcard certificate from an authority that no client knows, without its ending."""
    authority, base = self_signed("authority"), os.path.join(harness.CURRENT.dir, "issued")
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj",
        "/CN=cloud", "-addext", "subjectAltName=DNS:*.cloud.example", "-addext", "basicConstraints=CA:FALSE",
        "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key", "-keyout", f"{base}.key", "-out", f"{base}.crt")
    return base


@test(900, real_network=True, cost="long", needs="packages")
def client_packages_connect():
    """Each way to connect, and each refusal. The clients have other addresses than the members use for each other."""
    clients = install_clients()
    cluster = Cluster(3, split=True)
    leader, (silent, _) = cluster.leader(), cluster.followers()
    join_token = leader.covey("cluster", "add", "node4", "--quiet").stdout.split()[-1]
    for client in clients:
        client.fails("cannot connect to")
        client.connects(COVEY_DIR=leader.dir)
        client.fails('the remote "cloud" does not exist', "cloud")
        for wrong in "text", join_token:
            client.fails("the token is not one", COVEY_TOKEN=wrong)
        token = new_token(leader, client.language)
        client.fails("not both", "cloud", COVEY_TOKEN=token)
        client.connects(COVEY_TOKEN=token)
        client.fails("has refused the token (not authorized)", COVEY_TOKEN=token, COVEY_CONF=f"{client.config}.other")
        assert (client.config / "client.key").stat().st_mode & 0o777 == 0o600
        stored, = (client.config / "members").iterdir()
        assert sorted(stored.read_text().splitlines()[1:]) == sorted(member.core_address for member in cluster)
        # The command uses the certificate that the package has created, and so needs no token.
        client.covey(leader, "remote", "add", "cloud", silent.core_address, "--accept-certificate")
        client.covey(leader, "remote", "switch", "cloud")
        client.connects("local", COVEY_DIR=leader.dir)

    silent.pause()
    for client in clients:
        client.start("absent", "never")
    for client in clients:
        client.prints(MISSING_IMAGE)
    silent.resume()
    cluster.wait_online()

    for record in leader.rest.get("/1.0/certificates?recursion=1"):
        if record["type"] == "client":
            leader.rest.delete(f"/1.0/certificates/{record['fingerprint']}")
    for client in clients:
        client.fails("does not trust", "cloud")

    issued = issued_certificate()
    leader.covey("cluster", "update-certificate", f"{issued}.crt", f"{issued}.key")
    for client in clients:
        client.fails("its certificate is not the cluster's", "cloud")
        client.connects(COVEY_TOKEN=new_token(leader, client.language))


@test(300, cost="long")
@follows_guide
def guide_programming():
    program, = (block.text for block in blocks("programming.md") if block.file == "launch.py")
    assert len(program.splitlines()) <= 20
    reader = Reader()
    leader, (host, _) = reader.hosts.leader(), reader.hosts.followers()
    place_only_on(reader.hosts, host)
    reader.words |= {"~/covey/deploy/": f"COVEY_SKIP_DEPS=1 {harness.ROOT}/deploy/",
                     "python launch.py": "python -u launch.py >launch.log 2>&1 &"}
    reader.follow("programming.md", until="Copy files, stop and delete")
    log = reader.home / "launch.log"

    def prints(text):
        wait_until(lambda: text in log.read_text() or "Traceback" in log.read_text(), SECONDS, text)
        assert text in log.read_text(), log.read_text()
    prints(f"launched on {host.name}\nhello\ninstance-created web\ninstance-started web\ninstance-exec web\n")
    output = reader.follow("programming.md", "Copy files, stop and delete")
    assert output == "motd 0o644 b'hello from Python\\n'\nStopped\ndeleted\n", output
    assert host.rest.get("/1.0/instances") == ["/1.0/instances/web"]
    leader.pause()  # like a loss of power: no connection is closed
    wait_until(lambda: host.covey("profile", "create", "later", check=False).returncode == 0, SECONDS, "a new leader")
    prints("profile-created later\n")
    leader.kill()


@test(300, cost="long")
@follows_guide
def guide_grpcurl():
    if not os.access(GRPCURL, os.X_OK):
        raise Skip(f"{GRPCURL} is missing; see deploy/deps")
    reader = Reader(2)
    reader.words["grpcurl -"] = f"{GRPCURL} -"
    output = reader.follow("programming.md", "grpcurl")
    assert "covey.v1.Instances\n" in output and "message LaunchInstanceRequest" in output, output
    assert output.count('"name": "tool"') == 2, output


main()
