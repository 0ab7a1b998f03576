"""Commands of the Incus client that covey accepts beside its own, and their completion."""
from harness import Cluster, main, needs_covey, test


@test(180)
def incus_verbs():
    needs_covey("it tests covey's client")
    member = Cluster(1)[1]

    def output(line):
        return member.covey(*line.split(" ")).stdout

    def error(line):
        result = member.covey(*line.split(" "), check=False)
        assert result.returncode == 1, result
        return result.stderr

    def snapshots(name):
        return [row.split(",")[0] for row in output(f"snapshot list {name} --format csv").splitlines()]

    output("init --empty web")
    output("snapshot create web")
    output("config set web user.version=1")
    output("snapshot create web one")
    output("config set web user.version=2")
    assert snapshots("web") == output("__complete -- restore web ").split() == ["snap0", "one"]
    output("snapshot restore web one")
    assert output("config get web user.version") == "1\n"
    output("snapshot delete web snap0")
    assert snapshots("web") == ["one"]
    assert "needs an instance and a snapshot" in error("snapshot delete web")
    assert "Invalid number of arguments" in error("snapshot web a b")

    # The released meaning wins.
    output("init --empty delete")
    output("snapshot delete web")
    assert (snapshots("delete"), snapshots("web")) == (["web"], ["one"])

    assert "load_averages:" in output(f"cluster info {member.name}")
    assert output("cluster list -c sng -f csv") == f"ONLINE,{member.name},default\n"
    assert output("__complete -- she") == "shell\n" and output("__complete -- shell w") == "web\n"
    assert "--format or -f" in error("list -o json")
    assert output("__complete -- config device add web d unix-c") == "unix-char\n"


main()
