"""The ACME certificate, from pebble through lego: who gets it, and that renewals survive failures."""
import hashlib
import os
import pathlib
import shutil
import signal
import socket
import ssl
import struct

import grpc

import harness
from acme_authority import LIFETIME_SECONDS, Authority
from background import speed_up
from faults import run_fix
from harness import PORT, Cluster, client_certificate, main, needs_covey, refused, test, wait_until

DOMAIN = "cloud.example.net"
SECOND = "api.example.net"
OWN_NAME = "node1.example.net"  # of the cluster certificate
SECONDS = 120


def presented(member, name, protocol):
    """The fingerprint that a client gets when it requests `name`; h2 reaches gRPC, and http/1.1 the gateway."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    with context.wrap_socket(socket.create_connection((member.host, PORT), 30), server_hostname=name) as connection:
        return hashlib.sha256(connection.getpeercert(binary_form=True)).hexdigest()


def wait_presented(members, name, fingerprint):
    wait_until(lambda: all(presented(one, name, protocol) == fingerprint for one in members
                           for protocol in ("h2", "http/1.1")), SECONDS, f"{fingerprint} for {name}", every=0.3)


def wait_new(member, former):
    def find():
        state = member.rest.get("/1.0/acme")
        return state if state["fingerprint"] not in ("", former) else None
    return wait_until(find, SECONDS, "a new certificate", every=0.3)


def problems(member):
    return [one["description"] for one in member.rest.get("/1.0/cluster/problems") if one["check"] == "acme"]


def configure(member, config):
    member.rest.patch("/1.0", {"config": config})


def wrong_settings(member, settings):
    for change, text in [({"acme.domain": "https://cloud.example.net"}, "must be a DNS name"),
                         ({"acme.domain": "192.0.2.1"}, "must be a DNS name"),
                         ({"acme.domain": "*.example.net"}, "needs acme.challenge=DNS-01"),
                         ({"acme.domain": OWN_NAME}, "own certificate"),
                         ({"acme.agree_tos": "false"}, "needs acme.agree_tos=true"),
                         ({"acme.email": ""}, "needs acme.email"),
                         ({"acme.email": "../x@example.net"}, "one e-mail address"),
                         ({"acme.ca_url": "http://127.0.0.1:14000/dir"}, "https://"),
                         ({"acme.eab.hmac": ""}, "must be set together"),
                         ({"acme.challenge": "DNS-01"}, "needs acme.provider"),
                         ({"acme.challenge": "DNS-01", "acme.provider": "nobody"}, "no automatic DNS provider"),
                         ({"acme.provider.environment": "A=1\nsecret"}, 'to "...": Each line')]:
        refused(400, text, configure, member, settings | change)
    assert not [key for key in member.rest.get("/1.0")["config"] if key.startswith("acme.")]
    refused(400, "acme.domain is not set", member.rest.post, "/1.0/acme/renew")


def incus(member, *arguments, roots="/dev/null"):
    environment = {"INCUS_CONF": os.path.join(harness.CURRENT.dir, "incus"), "SSL_CERT_FILE": roots}
    return member.run(["incus", *arguments], stdin="", env=environment).stdout


def trust_token(member):
    return member.covey("config", "trust", "add", "--name", "client", "--quiet").stdout.split()[-1]


def clients_work(member, authority):
    incus(member, "project", "list", "pinned:")
    incus(member, "project", "list", "public:", roots=authority.roots)
    member.covey("project", "list", "pinned:")
    member.covey("query", "pinned:/1.0/projects")
    credentials = grpc.ssl_channel_credentials(pathlib.Path(authority.roots).read_bytes())
    with grpc.secure_channel(f"{member.host}:{PORT}", credentials, [("grpc.ssl_target_name_override", DOMAIN)]) as one:
        assert b"1.0" in one.unary_unary("/covey.v1.Server/ListVersions")(b"", timeout=30)


def fails_and_recovers(cluster, authority, fingerprint):
    authority.resolve_all_to("127.0.0.1")
    with socket.create_server((cluster[2].host, 80)):
        configure(cluster[1], {"acme.http.port": f"{cluster[2].host}:80"})
        failure = cluster[3].covey("acme", "renew", check=False)
    assert failure.returncode == 1 and "connection refused" in failure.stderr, failure
    assert f"{cluster[2].name}: Cannot answer challenges" in failure.stderr, failure
    assert "was not renewed" in "".join(problems(cluster[2]))
    wait_presented(cluster, DOMAIN, fingerprint)
    authority.resolve_all_to(cluster[2].host)
    advice = next(one for one in cluster[2].rest.get("/1.0/cluster/problems")
                  if "was not renewed" in one["description"])
    assert DOMAIN in run_fix(cluster[3], advice, ends="acme", does="acme renew").stdout
    assert problems(cluster[2]) == []


def leader_dies_during_order(cluster, authority):
    """The next leader knows of the order, and waits before it repeats it."""
    leader = cluster.leader()
    others = [one for one in cluster if one is not leader]
    program = pathlib.Path(authority.dns_program())
    held = program.with_name("held")
    held.write_text(f'#!/bin/sh\ntouch {held}.began\nwhile [ ! -e {held}.over ]; do sleep 0.1; done\n'
                    f'exec {program} "$@"\n')
    held.chmod(0o755)
    configure(leader, {"acme.domain": "*.example.net", "acme.challenge": "DNS-01", "acme.provider": "exec",
                       "acme.provider.resolvers": "127.0.0.1:8053", "acme.provider.check_propagation": "false",
                       "acme.provider.environment": f'# the test\r\nexport EXEC_PATH="{held}"\r\n'
                                                    "EXEC_POLLING_INTERVAL=1\r\n"})
    wait_until(lambda: os.path.exists(f"{held}.began"), SECONDS, "the order")
    before = others[0].rest.get("/1.0/acme")
    assert before["ordering"] and before["last_error"] == "", before
    lego, = leader.children("lego")
    leader.kill()
    os.kill(lego, signal.SIGKILL)
    pathlib.Path(f"{held}.over").touch()
    wait_until(lambda: "interrupted" in "".join(problems(others[0])), SECONDS, "the condition")
    after = others[0].rest.get("/1.0/acme")
    assert after["last_order_at"] == before["last_order_at"] < after["next_order_at"], (before, after)
    leader.start()
    return before["fingerprint"]


def record_arguments():
    """Returns the file with all arguments of lego, which every local user can read while it runs."""
    wrapper = pathlib.Path(harness.CURRENT.dir, "wrappers", "lego")
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\necho "$@" >>{wrapper}.arguments\nexec {shutil.which("lego")} "$@"\n')
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{wrapper.parent}:{os.environ['PATH']}"
    return wrapper.with_suffix(".arguments")


@test(600, cost="slow")
def acme_certificate():
    needs_covey("LXD 5.0 has no ACME")
    speed_up(5)
    clock = pathlib.Path(harness.CURRENT.dir, "clock")
    clock.write_bytes(struct.pack("q", 0))
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock}"
    arguments = record_arguments()
    cluster = Cluster(3)
    base = client_certificate(OWN_NAME)
    if cluster.single:
        for ending in ("crt", "key"):
            shutil.copy(f"{base}.{ending}", f"{cluster[1].dir}/server.{ending}")
        cluster[1].restart()
    else:
        cluster[1].covey("cluster", "update-certificate", f"{base}.crt", f"{base}.key")
    own = cluster[1].rest.get("/1.0")["environment"]["certificate_fingerprint"]
    with open("/etc/hosts", "a", encoding="ascii") as hosts:
        hosts.write(f"\n{cluster[2].host} {DOMAIN}\n")

    def move_clock(seconds):
        with open(clock, "r+b") as file:
            file.write(struct.pack("q", seconds))

    with Authority() as authority:
        settings = authority.settings(f"{DOMAIN}, {SECOND.upper()}")
        wrong_settings(cluster[2], settings)
        incus(cluster[1], "remote", "add", "pinned", DOMAIN, "--accept-certificate", "--token", trust_token(cluster[1]))
        if not cluster.single:
            cluster[1].covey("config", "set", "cluster.join_token_expiry=10y")
            join_token = cluster[1].token("node4")

        # The members share one network namespace, so only one of them can have the port.
        authority.resolve_all_to(cluster[3].host)
        configure(cluster[2], settings | {"acme.http.port": f"{cluster[3].host}:80"})
        first = wait_new(cluster[2], "")
        assert "--eab" in arguments.read_text() and settings["acme.eab.hmac"] not in arguments.read_text()
        assert first["domains"] == [DOMAIN, SECOND] and first["last_error"] == "", first
        for name, fingerprint in (DOMAIN, first["fingerprint"]), (SECOND, first["fingerprint"]), ("other.net", own):
            wait_presented(cluster, name, fingerprint)
        wait_until(lambda: not any(one.children("covey-acme-http") for one in cluster), SECONDS, "port 80 closed")
        assert cluster[2].tls().request("GET", "/.well-known/acme-challenge/token").code == 404
        assert 'certificate_expiry_seconds{kind="acme"' in cluster[3].rest.request("GET", "/1.0/metrics").body.decode()
        incus(cluster[1], "remote", "add", "public", DOMAIN, "--token", trust_token(cluster[1]), roots=authority.roots)
        cluster[1].covey("remote", "add", "pinned", DOMAIN, "--token", trust_token(cluster[1]))
        clients_work(cluster[1], authority)
        fails_and_recovers(cluster, authority, first["fingerprint"])

        # After two thirds of the lifetime, while a member is down.
        second = cluster[2].rest.get("/1.0/acme")["fingerprint"]
        if cluster.single:
            move_clock(LIFETIME_SECONDS * 2 // 3 + 60)
            wait_presented(cluster, DOMAIN, wait_new(cluster[1], second)["fingerprint"])
            return
        down = next(one for one in (cluster[3], cluster[1]) if one is not cluster.leader())
        down.kill()
        move_clock(LIFETIME_SECONDS * 2 // 3 + 60)
        third = wait_new(cluster[2], second)["fingerprint"]
        move_clock(0)
        down.start()
        wait_presented(cluster, DOMAIN, third)
        clients_work(cluster[1], authority)

        former = leader_dies_during_order(cluster, authority)
        move_clock(3600)
        wildcard = wait_new(cluster[2], former)["fingerprint"]
        move_clock(0)
    joiner = cluster.add()
    joiner.join(cluster[1], "prepared", server_name=joiner.name, cluster_token=join_token)
    wait_presented(cluster, "any.example.net", wildcard)
    wait_presented(cluster, OWN_NAME, own)
    configure(cluster[1], {"acme.domain": ""})
    wait_presented(cluster, DOMAIN, own)
    assert not any(os.path.exists(os.path.join(one.dir, "acme.pem")) for one in cluster)


main()
