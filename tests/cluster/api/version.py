"""`covey version` reports the server's release and the client's commit, without changing what clients of LXD get."""
import re

from harness import Cluster, main, needs_covey, test


@test(60)
def version_of_the_server():
    needs_covey("the command `covey version`")
    server = Cluster(1)[1]
    release = server.covey("--version").stdout.strip()
    assert re.fullmatch(r"\d+\.\d+\.\d+", release), release
    *lines, commit = server.covey("version").stdout.splitlines()
    assert re.fullmatch(r"Client commit: ([0-9a-f]{12}(\.modified)?|unknown)", commit), commit
    assert lines == [f"Client version: {release}", "Server version: 5.0.2", f"Server covey version: {release}"], lines
    assert server.rest.get("/1.0?with_covey_version=1")["environment"]["covey_version"] == release
    assert "covey_version" not in server.rest.get("/1.0")["environment"]


main()
