"""`covey cluster form` refuses bad settings, unsuitable hosts and unauthenticated peers, and changes nothing then."""
import concurrent.futures
import os
import select
import shutil
import socket
import ssl
import threading

import grpc

from forming import PASSPHRASE, Form, assert_formed, state, unattended, write_file, write_preseed
from harness import client_certificate, main, test
from host_cluster import HostCluster
from namespaces import inside

PORT = 8444
REJECTED = "wrong passphrase, or its connection was intercepted"


def check_settings(member):
    own = {"name": "node1"}
    flags = [
        (("--wipe",), "--wipe requires --disk"),
        (("--mirror", "/dev/null"), "--mirror requires --disk"),
        (("--expect", "0"), "--expect must be a positive number"),
        (("--join", "--expect", "2"), "--expect cannot be used with --join"),
        (("--preseed", "x", "--disk", "/dev/x"), "--disk cannot be used with --preseed"),
        (("--name", "a b"), "Invalid cluster member name: Name can only contain"),
        (("--member-address", "0.0.0.0"), "--member-address: \"0.0.0.0\" is not a specific IP address"),
        (("--member-address", "10.77.0.99"), "10.77.0.99 is not an address of this host"),
        (("--address", "10.77.0.2"), "to join that host, add --join"),
        (("--join", "--address", "10.77.0.2:x"), "is not a host with an optional port"),
        (("--passphrase-file", write_file("short", "too short\n")), "must have 20 to 1024 characters"),
        (("--preseed", write_file("list.yaml", "- a\n")), "the document must be a map"),
        (("--preseed", write_file("bare.yaml", "hosts:\n- name: node1\n")), "passphrase: give it either here or"),
    ]
    preseeds = [
        ([own], {"color": "red"}, "color: unknown field"),
        ([own], {"passphrase": "short"}, "passphrase: The passphrase must have 20"),
        ([own], {"timeout": 0}, "timeout: must be 1 to 3600 seconds"),
        ([own], {"storage": {"config": "x"}}, "storage.config: must be a map of strings"),
        ([own, own], {}, "hosts[1].name: \"node1\" is listed twice"),
        ([own | {"wipe": True}], {}, "hosts[0].wipe: requires a disk"),
        ([own | {"mirror": "/dev/null"}], {}, "hosts[0].mirror: requires a disk"),
        ([own | {"address": "node1.example"}], {}, "hosts[0].address:"),
        ([{"name": "other"}], {}, "no entry is named \"node1\""),
        ([own | {"address": "127.0.0.1"}], {}, "the overlay network cannot use the loopback address"),
        ([own | {"address": member.host}], {"network": {"config": {"ipv4.address": "10.77.1.1/16"}}},
         "its address is in the overlay's subnet"),
        ([own], {"network": {"config": {"bridge.mtu": 1451}}}, "its MTU is 1500, but the overlay's bridge.mtu=1451"),
        ([own], {"network": {"config": {"ipv4.adress": "auto"}}}, "network.config: Invalid option"),
        ([own], {"storage": {"driver": "tape"}}, 'storage.driver: unknown driver "tape"'),
        ([own, {"name": "absent"}], {"timeout": 1}, "Timed out after 1 s waiting for absent"),
        ([{"name": "absent"}, own], {"timeout": 1}, "No first host answered"),
    ]
    for arguments, text in flags + [(("--preseed", write_preseed(hosts, **fields)), text)
                                    for hosts, fields, text in preseeds]:
        Form(member, *arguments).ends(1, text)
    first = Form(member)
    first.keyboard.close()
    first.ends(1, "use --expect and --yes")


@test(300, cost="long")
def form_checks_hosts():
    cluster = HostCluster(2, formed=False)
    one, two = cluster[1], cluster[2]
    before = [state(member) for member in cluster]
    check_settings(one)

    def refused(*texts, arguments=(), **options):
        first = unattended(one, "--expect", "2", "--yes")
        unattended(two, "--join", *arguments, **options).ends(1, "node1 stopped the set-up", *texts)
        first.ends(1, "nothing was changed", *texts)

    refused("have the same name", "s ahead of that of node1", name="node1", env={"COVEY_TEST_CLOCK_OFFSET_S": "60"})
    hide = f"mount --bind /dev/null {os.path.realpath(shutil.which('dnsmasq'))} && exec \"$@\""
    refused("node2: the overlay network needs the program dnsmasq",
            prefix=("unshare", "-m", "--propagation", "private", "sh", "-c", hide, "sh"))
    with inside(two), socket.create_server((two.host, 9443)):
        refused(f"node2: cannot listen on {two.host}:9443", arguments=("--member-address", f"{two.host}:9443"))
    # This firewall passes only replies on the tunnel port, and the tunnel's packets never are replies.
    two.shell("nft", "add table ip path; add chain ip path input { type filter hook input priority 0; }; "
                     "add rule ip path input udp dport 4789 ct state new drop")
    refused(f"node2: packets of 1500 bytes do not reach its UDP port 4789 from {one.host}")
    two.shell("nft", "delete table ip path")
    assert [state(member) for member in cluster] == before

    for member in cluster:  # each chooses its own subnets
        member.covey("network", "create", "lxdbr0")
    two.shell("ip", "link", "add", "coveynet0", "type", "bridge")
    refused('node2: its network "lxdbr0" differs', "node2: its interface coveynet0 has the name of a bridge")
    two.shell("ip", "link", "delete", "coveynet0")
    for member in cluster:
        member.covey("network", "delete", "lxdbr0")

    two.covey("storage", "create", "data", "dir")
    two.covey("storage", "volume", "create", "data", "v1")
    two.covey("init", "--empty", "c1", "--storage", "data")
    refused("node2: it already has instances (1)", "node2: it already has custom volumes (1)")
    unattended(two, "--expect", "2", "--yes").ends(1, "it already has instances (1)", "covey cluster enable")
    assert state(one) == before[0] and two.rest.get("/1.0/instances") == ["/1.0/instances/c1"]
    two.covey("delete", "c1")
    two.covey("storage", "volume", "delete", "data", "v1")

    # An instance that appears while the question is open is not lost either.
    first, other = unattended(one, "--expect", "2"), unattended(two, "--join")
    first.expect("Continue?")
    two.covey("init", "--empty", "c2", "--storage", "data")
    first.type("yes").ends(1, "node2 failed to join", "1 of 1 hosts failed to join", "Run the same commands again")
    other.ends(1, "it already has instances (1)")
    assert_formed([one], "btrfs")
    two.covey("delete", "c2")
    first = unattended(one, "--expect", "2", "--yes")
    unattended(two, "--join").ends(0)
    first.ends(0)
    assert_formed([one, two], "btrfs")


def relay(member, target):
    """Accepts one TLS connection on `member` with its own certificate, and passes the decrypted data to `target`."""
    base = client_certificate("relay")
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    for context in (server, client):
        context.load_cert_chain(base + ".crt", base + ".key")
        context.set_alpn_protocols(["h2"])
    with inside(member):
        listener, outgoing = socket.create_server((member.host, PORT)), socket.socket()

    def run():
        with listener:
            near = server.wrap_socket(listener.accept()[0], server_side=True)
        outgoing.connect((target.host, PORT))
        with near, client.wrap_socket(outgoing) as far:
            peers = {near: far, far: near}
            for end in peers:
                end.setblocking(False)
            while True:
                for source in select.select(list(peers), [], [])[0]:
                    try:
                        while data := source.recv(1 << 16):
                            peers[source].sendall(data)
                        return
                    except ssl.SSLWantReadError:
                        pass
                    except OSError:
                        return
    threading.Thread(target=run, daemon=True).start()


def field(number, data):
    """A length-delimited protobuf field of less than 128 bytes."""
    return bytes([number << 3 | 2, len(data)]) + data


def impostor(member, port, received):
    """A first host that does not know the passphrase and returns the joiner's own proof."""
    def session(messages, _context):
        for message in messages:
            received.append(message)
            hello = b"\x08\x01" + field(2, b"node1") + field(3, b"0" * 64) + field(4, b"0" * 32)
            yield field(1, hello) if len(received) == 1 else message
    base = client_certificate("impostor")
    with open(base + ".key", "rb") as key, open(base + ".crt", "rb") as certificate:
        credentials = grpc.ssl_server_credentials([(key.read(), certificate.read())])
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler(
        "covey.internal.v1.Formation", {"Session": grpc.stream_stream_rpc_method_handler(session)})])
    with inside(member):
        server.add_secure_port(f"{member.host}:{port}", credentials)
    server.start()
    return server


def check_discovery_answers(member, first):
    """Only a full-sized query is answered, and the answer is shorter."""
    with inside(member):
        probe = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with probe:
        probe.settimeout(60)
        for datagram in (b"", b"covey-form? 1", b"x" * 128, b"covey-form? 1".ljust(128, b"\0")):
            probe.sendto(datagram, (first.host, PORT))
        answer = probe.recv(1024)
        assert answer.startswith(b"covey-form! 1 8444 ") and answer.endswith(b" node1") and len(answer) < 128, answer
        return probe.dup()


@test(300, cost="long")
def form_authenticates():
    cluster = HostCluster(3, formed=False)
    one, two, middle = cluster.members
    before = [state(member) for member in cluster]
    path = write_preseed([{"name": "node1"}, {"name": "node2"}])
    first = Form(one, "--preseed", path).expect("Waiting for the hosts in the preseed: node2.")
    Form(one, "--preseed", path).ends(1, "is the command already running?")
    probe = check_discovery_answers(two, one)

    Form(two, "--join").type(PASSPHRASE + "!").ends(1, "it rejected the passphrase")
    first.expect(f"Rejected a host at {two.host}:").expect(REJECTED)
    with probe:  # the first host has served a later query, so it has seen all four datagrams
        assert not select.select([probe], [], [], 0)[0], "an invalid query was answered"

    relay(middle, one)
    unattended(two, "--join", "--address", middle.host).ends(1, "another host is intercepting the connection")
    first.expect(f"Rejected a host at {middle.host}:")

    received = []
    server = impostor(middle, PORT + 1, received)
    unattended(two, "--join", "--address", f"{middle.host}:{PORT + 1}").ends(1, "it does not know the passphrase")
    server.stop(None).wait()
    assert len(received) == 2, "the host sent more than its greeting and its proof"

    unattended(middle, "--join").ends(1, "its preseed does not list node3")
    assert " is ready" not in first.text, first.text
    for _ in range(18):
        assert first.process.poll() is None, first.text
        Form(two, "--join", "--address", one.host).type(PASSPHRASE + "!").ends(1, "it rejected the passphrase")
    first.ends(1, "Stopped after 20 wrong passphrases")
    assert [state(member) for member in cluster] == before

    for command in [Form(member, "--preseed", path) for member in (one, two)]:
        command.ends(0)
    assert_formed([one, two], "dir")


main()
