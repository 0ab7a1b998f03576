"""An apt repository with a new signing key in the scenario's directory, and a static web server for it."""
import functools
import http.server
import os
import pathlib
import subprocess
import threading

import harness
from harness import ROOT
from hosts import NETWORK
from namespaces import inside

PORT = 8000
URL = f"http://{NETWORK}.1:{PORT}"  # as in the guide
KEY = "covey-packages"


class Repository:
    def __init__(self):
        self.output = pathlib.Path(harness.CURRENT.dir, "package")
        self.directory = self.output / "repository"
        keys = pathlib.Path(harness.CURRENT.dir, "keys")
        keys.mkdir(mode=0o700)
        # The ID lets the harness end gpg's agent.
        self.environment = {"GNUPGHOME": str(keys), "COVEY_TEST_ID": harness.CURRENT.id}
        self.create_key(KEY)

    def gpg(self, *arguments):
        return subprocess.run(["gpg", "--batch", *arguments], env=os.environ | self.environment, check=True,
                              capture_output=True, text=True, timeout=60).stdout

    def create_key(self, name, usage="sign"):
        self.gpg("--passphrase", "", "--quick-generate-key", name, "ed25519", usage, "never")

    def publish(self, *files, key=KEY, url=URL, check=True, **environment):
        result = subprocess.run([f"{ROOT}/deploy/repository/publish", key, url, self.directory, *files], check=False,
                                env=os.environ | self.environment | environment, capture_output=True, text=True,
                                timeout=300)
        assert result.returncode == 0 or not check, result.stderr
        return result

    def serve(self, hosts):
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=self.directory)
        with inside(hosts.outer):
            server = http.server.ThreadingHTTPServer((f"{NETWORK}.1", PORT), handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
