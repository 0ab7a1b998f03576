"""The stand-in for MAAS that the other tests use gives answers that Debian's gomaasapi client accepts."""
import os
import subprocess

import harness
from harness import main, needs_covey, test
from maas_server import KEY, MaasServer

SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "maas_client.go")
LIBRARY = "/usr/share/gocode/src/github.com/juju/gomaasapi"


@test(240, cost="long")
def maas_server_suits_real_client():
    needs_covey("no daemon takes part")
    directory = harness.CURRENT.dir
    client = os.path.join(directory, "client")
    os.makedirs(f"{directory}/src/github.com/juju/gomaasapi")
    os.symlink(LIBRARY, f"{directory}/src/github.com/juju/gomaasapi/v2")
    environment = dict(os.environ, GO111MODULE="off", GOPATH=f"{directory}:/usr/share/gocode",
                       GOCACHE=os.path.join(directory, "cache"))
    subprocess.run(["go", "build", "-o", client, SOURCE], check=True, env=environment)
    server = MaasServer("127.0.0.1", ["host", "other"])
    server.maas.add_subnet("lan", "192.0.2.0/24", vlan=7)

    def run(key):
        return subprocess.run([client, server.url, key], capture_output=True, text=True, check=False, timeout=60)
    result = run(KEY)
    assert result.stdout == "second.maas [192.0.2.100 192.0.2.200]\n" and result.returncode == 0, result
    assert server.records() == {}
    result = run(KEY + "x")
    assert result.returncode == 1 and "401" in result.stderr, result


main()
