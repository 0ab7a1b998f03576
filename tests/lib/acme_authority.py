"""Debian's pebble as an ACME authority, with a DNS server of its own."""
import json
import os
import socket
import ssl
import subprocess
import urllib.request

import harness
from harness import wait_until
from self_signed import self_signed

LIFETIME_SECONDS = 3 * 86400
DNS_API = "http://127.0.0.1:8055"
EAB = {"acme.eab.kid": "team", "acme.eab.hmac": "c2VjcmV0LW9mLXRoZS1leHRlcm5hbC1hY2NvdW50LWJpbmRpbmc"}


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Authority:
    """Requires an external account binding. `roots` is the file with the root of the certificates that it issues."""

    def __init__(self):
        self.dir = harness.CURRENT.dir
        self.tls = self_signed("pebble")
        config = os.path.join(self.dir, "pebble.json")
        with open(config, "w", encoding="utf-8") as file:
            json.dump({"pebble": {
                "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80,
                "tlsPort": 443, "certificate": f"{self.tls}.crt", "privateKey": f"{self.tls}.key",
                "certificateValidityPeriod": LIFETIME_SECONDS, "externalAccountBindingRequired": True,
                "externalAccountMACKeys": {EAB["acme.eab.kid"]: EAB["acme.eab.hmac"]}}}, file)
        self.dns = self.spawn("pebble-challtestsrv", "-dns01", "127.0.0.1:8053", "-management", "127.0.0.1:8055",
                              "-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", "")
        self.server = self.spawn("pebble", "-config", config, "-dnsserver", "127.0.0.1:8053")
        wait_until(lambda: all(listens(port) for port in (8055, 14000, 15000)), 60, "pebble")
        context = ssl.create_default_context(cafile=f"{self.tls}.crt")
        self.roots = os.path.join(self.dir, "acme-root.crt")
        with urllib.request.urlopen("https://127.0.0.1:15000/roots/0", context=context, timeout=30) as answer:
            with open(self.roots, "wb") as file:
                file.write(answer.read())

    def spawn(self, *command):
        environment = dict(os.environ, COVEY_TEST_ID=harness.CURRENT.id, PEBBLE_VA_NOSLEEP="1",
                           PEBBLE_WFE_NONCEREJECT="0", PEBBLE_AUTHZREUSE="0")
        with open(os.path.join(self.dir, f"{command[0]}.log"), "ab") as log:
            return subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def settings(self, domains):
        with open(f"{self.tls}.crt", encoding="ascii") as file:
            return {"acme.domain": domains, "acme.email": "admin@example.net", "acme.agree_tos": "true",
                    "acme.ca_url": "https://127.0.0.1:14000/dir", "acme.ca_cert": file.read(), **EAB}

    def resolve_all_to(self, address):
        urllib.request.urlopen(f"{DNS_API}/set-default-ipv4", json.dumps({"ip": address}).encode(), 30).close()

    def dns_program(self):
        """A program for lego's provider `exec`."""
        path = os.path.join(self.dir, "set-record")
        with open(path, "w", encoding="ascii") as file:
            file.write('#!/bin/sh\n[ "$1" = present ] || exit 0\n'
                       f'exec curl -fsS -d "{{\\"host\\": \\"$2\\", \\"value\\": \\"$3\\"}}" {DNS_API}/set-txt\n')
        os.chmod(path, 0o755)
        return path

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        for process in (self.server, self.dns):
            process.kill()
            process.wait()
