"""The commands of docs/guide/oidc.md, with npm's oidc-provider, pebble, Chromium and the stock incus."""
import json
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess

import harness
from acme_authority import Authority
from browser import run_script
from guide_blocks import follows_guide, take
from harness import PORT, main, needs_covey, program, test, wait_until
from oidc_provider import Provider, sanitizer_options

DOMAIN = "cloud.example.net"


class Reader:
    """Types the page's blocks. Each user has a home directory."""

    def __init__(self, member, provider, authority):
        self.member, self.provider, self.authority = member, provider, authority
        self.directory = pathlib.Path(harness.CURRENT.dir)
        shutil.copy(provider.certificate, self.directory / "provider-ca.crt")
        self.trusted = self.directory / "trusted.crt"
        roots = [pathlib.Path(one).read_text() for one in (provider.certificate, authority.roots)]
        self.trusted.write_text("".join(roots))

    def type(self, mark, block):
        script = f"cd {self.directory}\n" + block.replace("https://id.example.org", self.provider.issuer)
        path = {"PATH": f"{os.path.dirname(program('covey'))}:{os.environ['PATH']}"}
        if not mark.startswith("as "):
            return self.member.run(["bash", "-ec", script], stdin="", env=path).stdout
        user = mark.removeprefix("as ")
        home = self.directory / user
        home.mkdir()
        environment = path | {"HOME": str(home), "SSL_CERT_FILE": str(self.trusted)}
        # The answer to covey's question about the fingerprint.
        script = re.sub(r"covey remote add .*", r"\g<0> <<<y", script)
        return self.provider.run_logging_in(["bash", "-ec", script], user, environment)

    def certificate(self):
        """The certificate of the domain, which must be the authority's."""
        context = ssl.create_default_context(cafile=self.authority.roots)
        with context.wrap_socket(socket.create_connection((DOMAIN, PORT), 30), server_hostname=DOMAIN) as connection:
            return connection.getpeercert(binary_form=True)


def check_audit_log(member, shown):
    assert all(f"{user}@example.org" in shown for user in ("alice", "bob", "carol")), shown
    records = json.loads(member.covey("audit", "--since", "1h", "--format", "json").stdout)
    seen = {(one["name"], one["method"].split("/")[-1], one["result"]) for one in records if one["protocol"] == "oidc"}
    assert {("alice@example.org", "CreateInstance", "accepted"), ("bob@example.org", "ExecInstance", "accepted"),
            ("carol@example.org", "login", "ok"),
            ("carol@example.org", "UpdateInstanceState", "accepted")} <= seen, seen
    assert "eyJ" not in json.dumps(records), "a token in the audit log"


@test(600, cost="long")
@follows_guide
def oidc_guide():
    """From a client ID to a team in its project, its actions in the audit log, and a renewal with a member down."""
    needs_covey("OIDC")
    cluster = harness.Cluster(3)
    admin, public = cluster[1], cluster[2]
    for member in cluster:
        admin.covey("storage", "create", "local", "dir", "--target", member.name)
    admin.covey("storage", "create", "local", "dir")
    cluster.import_image("debian")
    admin.rest.post("/1.0/instances", {"name": "private", "source": {"type": "none"}})
    with open("/etc/hosts", "a", encoding="ascii") as hosts:
        hosts.write(f"\n{public.host} {DOMAIN}\n")
    provider = Provider(cluster, names=[f"{DOMAIN}:{PORT}"])
    for user in ("alice", "bob", "carol"):
        provider.set_groups(user, "staff", "dev")

    with Authority() as authority:
        authority.resolve_all_to(public.host)
        admin.rest.patch("/1.0", {"config": authority.settings("") | {"acme.http.port": f"{public.host}:80"}})
        reader = Reader(admin, provider, authority)
        *steps, audit = [(block.mark, block.text) for block in take("oidc.md")]
        for mark, block in steps:
            output = reader.type(mark, block)
            if "acme.domain" in block:
                first = wait_until(reader.certificate, 120, "the certificate", every=0.3)
            elif mark.startswith("as "):
                assert "| shop (current) " in output and "default" not in output, output
        assert "\nweb1\n" in output, output
        os.environ["COVEY_URL"] = f"https://{DOMAIN}:{PORT}"
        run_script(cluster, "oidc.js")
        check_audit_log(admin, reader.type(*audit))
        admin.covey("delete", "--force", "web1", "--project", "shop")

        next(one for one in (cluster[3], cluster[1]) if one is not cluster.leader()).kill()
        public.covey("acme", "renew")
        wait_until(lambda: reader.certificate() != first, 60, "the renewed certificate")
        for client, user in ((program("covey"), "alice"), ("incus", "bob")):
            environment = {"HOME": str(reader.directory / user), "SSL_CERT_FILE": str(reader.trusted)}
            subprocess.run([client, "project", "show", "cloud:shop"], env=environment | sanitizer_options(), check=True,
                           capture_output=True)
    provider.close()


main()
