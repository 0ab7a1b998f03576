"""An OpenID Connect provider with a private certificate authority: npm's oidc-provider, set up by oidc/provider.js.

It has the public clients `covey` and `other`, and the client `covey-web` with a secret. The user NAME has the subject
NAME and the address NAME@example.org."""
import base64
import html
import json
import os
import re
import ssl
import subprocess
import time
import urllib.parse
import urllib.request

import harness
from rest import Client
from self_signed import self_signed

AUDIENCE = "https://covey.test"
SECRET = "a secret: with + and %"
PORT = 9443
PAGES_MAX = 10


def sanitizer_options():
    """For a client that does not inherit the environment."""
    return {name: value for name, value in os.environ.items() if name.endswith("SAN_OPTIONS")}


def encode(value):
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class BearerClient(Client):
    """A REST client that sends a token instead of a certificate."""

    def __init__(self, member, token, **options):
        super().__init__(address=member.core_address, **options)
        self.token = token

    def connect(self, timeout=None):
        connection = super().connect(timeout)
        send = connection.request

        def request(method, path, body=None, headers=None):
            send(method, path, body, {"Authorization": f"Bearer {self.token}"} | (headers or {}))
        connection.request = request
        return connection


class Provider:
    """Browsers may return to the cluster's members and to `names`. The process runs in the caller's network namespace,
    by default on the first member's address, and exits with the test."""

    def __init__(self, cluster, host=None, names=()):
        host = host or cluster[1].host
        names = [*names, *(member.core_address for member in cluster)]
        self.issuer = f"https://{host}:{PORT}"
        base = self_signed("provider", host)
        self.certificate = f"{base}.crt"
        self.groups = {}
        replies, write_end = os.pipe()
        settings = {"issuer": self.issuer, "certificate": base, "secret": SECRET, "replies": write_end,
                    "callbacks": [f"https://{name}/oidc/callback" for name in names]}
        script = os.path.join(harness.ROOT, "tests", "lib", "oidc", "provider.js")
        with open(os.path.join(harness.CURRENT.dir, "provider.log"), "ab") as log:
            self.process = subprocess.Popen(["node", script, json.dumps(settings)], stdin=subprocess.PIPE, stdout=log,
                                            stderr=log, text=True, pass_fds=[write_end],
                                            env=dict(os.environ, COVEY_TEST_ID=harness.CURRENT.id))
        os.close(write_end)
        self.replies = os.fdopen(replies)
        self.publish("rsa1", "ec1")
        self.start()

    def call(self, *command):
        print(json.dumps(command), file=self.process.stdin, flush=True)
        reply = self.replies.readline()
        assert reply, f"the provider has exited; see {harness.CURRENT.dir}/provider.log"
        return json.loads(reply)

    def config(self):
        """The server keys that enable this provider."""
        with open(self.certificate, encoding="ascii") as file:
            return {"oidc.issuer": self.issuer, "oidc.client.id": "covey", "oidc.groups.claim": "groups",
                    "oidc.ca_cert": file.read()}

    def configure(self, member):
        member.rest.patch("/1.0", {"config": self.config()})

    def token(self, user, groups=(), key="rsa1", header=None, **claims):
        """Signs an access token without a login. A claim of None is left out."""
        now = int(time.time())
        header = {"alg": "ES256" if key.startswith("ec") else "RS256", "kid": key} | (header or {})
        claims = {"iss": self.issuer, "sub": user, "aud": AUDIENCE, "client_id": "covey", "iat": now, "exp": now + 3600,
                  "email": f"{user}@example.org", "groups": groups} | claims
        text = f"{encode(header)}.{encode({name: value for name, value in claims.items() if value is not None})}"
        return f"{text}.{self.call('sign', text, header['alg'], key)}"

    def set_groups(self, user, *groups):
        """Sets the groups that a login puts into the user's tokens."""
        self.groups[user] = groups
        self.set(groups=self.groups)

    def set(self, **values):
        """`opaque`: the kind of access tokens; `lifetime`: theirs, in seconds; `interval`: of the device flow, or None;
        `hangs`: requests get no response; `accessToken`: replaces the access token of each login."""
        self.call("set", values)

    def publish(self, *keys):
        """Replaces the key set. The provider signs with the first key."""
        self.call("publish", keys)

    def requests(self, path):
        return self.call("requests", path)

    def start(self):
        self.call("start")

    def stop(self):
        self.call("stop")

    def close(self):
        self.process.stdin.close()
        self.process.wait(harness.GONE_SECONDS)
        self.replies.close()

    def log_in(self, url, user):
        """Submits the provider's forms as a browser would, beginning at `url`. Returns the URL to which the provider
        redirects in the end, or None for the device flow."""
        issuer, elsewhere = self.issuer, []

        class StayAtProvider(urllib.request.HTTPRedirectHandler):
            def http_error_302(self, request, response, code, message, headers):
                target = urllib.parse.urljoin(request.full_url, headers["Location"])
                if target.startswith(f"{issuer}/"):
                    return super().http_error_302(request, response, code, message, headers)
                elsewhere.append(target)
                return response
            http_error_303 = http_error_302

        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.certificate))
        browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(),
                                              https, StayAtProvider())
        form = None
        for _ in range(PAGES_MAX):
            with browser.open(url, form, timeout=harness.COMMAND_SECONDS) as response:
                page = response.read().decode()
            if elsewhere or "Sign-in Success" in page:
                return elsewhere[0] if elsewhere else None
            url = urllib.parse.urljoin(url, html.unescape(re.search(r'<form[^>]* action="([^"]+)"', page)[1]))
            fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', page))
            form = urllib.parse.urlencode(fields | {"login": user, "password": "any"}).encode()
        raise AssertionError(f"the login did not end: {page}")

    def run_logging_in(self, command, user, environment, code=0):
        """Runs a client that prints a URL of the device flow, and logs in there. Returns the client's output."""
        environment = {"SSL_CERT_FILE": self.certificate, "BROWSER": "/bin/true"} | sanitizer_options() | environment
        with subprocess.Popen(["timeout", str(harness.COMMAND_SECONDS), *command], env=environment, text=True,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as client:
            output = ""
            for line in client.stdout:
                output += line
                if line.startswith("URL: "):
                    self.log_in(line.split()[1], user)
        assert client.returncode == code and "URL: " in output, f"{command}: exit {client.returncode}\n{output}"
        return output
