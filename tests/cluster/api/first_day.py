"""Commands as newcomers type them, with the habits of other programs."""
import pathlib

import harness
from faults import SECONDS, advised_commands
from forming import Command, unattended
from harness import Cluster, Member, main, needs_covey, program, test, wait_until
from host_cluster import HostCluster
from replicated import fails

QUESTION = "Continue? (yes/no) [default=no]: "


def at_terminal(member: Member, *words: str) -> Command:
    return Command(member, [program("covey"), *words], terminal=True)


def check_quoted_variables(member: Member) -> None:
    path = pathlib.Path(harness.CURRENT.dir, "app.env")
    path.write_text('PLAIN=a"b"\nPASSWORD="s3cret"\n', encoding="utf-8")
    for name, flag in ("docker", "--env-file"), ("incus", "--environment-file"):
        warning = member.covey("init", "--empty", name, flag, str(path)).stderr
        assert "app.env:2: The quotes are part of the value of PASSWORD" in warning, warning
        assert "s3cret" not in warning and "PLAIN" not in warning, warning
        assert member.covey("config", "get", name, "environment.PASSWORD").stdout == '"s3cret"\n'


def check_public_server(member: Member, other: Member) -> None:
    """The instance is created here, from the image `default` of a server that does not trust this client."""
    other.rest.patch("/1.0", {"config": {"core.https_address": other.core_address}})
    other.covey("image", "import", harness.busybox_image(), "--alias", "default", "--public")
    said = member.covey("remote", "add", "far", other.core_address, "--public", "--accept-certificate", stdin="").stdout
    assert "password" not in said and "trusted" not in said and other.rest.get("/1.0/certificates") == [], said
    assert f"far,{other.core_address},grpc,none,YES\n" in member.covey("remote", "list", "-f", "csv").stdout
    member.covey("launch", "far:", "web")
    assert "Instance name is" in member.covey("init", "far:").stdout and other.rest.get("/1.0/instances") == []
    fails(member, "Missing image name", "init", "", "unset")


@test(240, cost="long")
def habits_of_other_programs() -> None:
    needs_covey("it tests covey's client")
    cluster = Cluster(2, formed=False)
    member = cluster[1].bootstrap()
    check_quoted_variables(member)
    check_public_server(member, cluster[2])
    member.covey("pause", "web")
    member.covey("resume", "web")
    assert member.rest.get("/1.0/instances/web/state")["status"] == "Running"
    lines = fails(member, "--env NAME=VALUE", "launch", "far:", "db", "-e", "A=1").splitlines()
    assert lines[0].startswith("Error: ") and len(lines) == 4, lines


@test(240, cost="long")
def only_new_restores_ask() -> None:
    needs_covey("LXD has no backup targets")
    member, directory = Cluster(1)[1], pathlib.Path(harness.CURRENT.dir, "target")
    directory.mkdir()
    member.covey("backup", "target", "add", "off", str(directory), "format=archive", stdin="")
    member.covey("init", "--empty", "web", "-c", "user.version=saved")
    member.covey("backup", "create", "off", "web")

    def version_after(*words: str, answer: str = "", code: int = 0) -> str:
        member.covey("config", "set", "web", "user.version=changed")
        command = at_terminal(member, "backup", *words, "off", "web", "--in-place")
        if answer:
            command.expect("instance web: replaced by the backup of").expect(QUESTION).type(answer)
        assert command.ends(code).text.count(QUESTION) == bool(answer), command.text
        return member.covey("config", "get", "web", "user.version").stdout.strip()

    assert version_after("restore", answer="no", code=1) == "changed"
    assert version_after("restore", answer="yes") == "saved"
    assert version_after("restore", "--yes") == "saved"
    assert version_after("recover") == "saved"
    fails(member, "--in-place needs the name", "backup", "restore", "off", "--in-place")

    member.covey("delete", "web")
    at_terminal(member, "backup", "restore-cluster", "off").expect(QUESTION).type("").ends(1, "nothing was changed")
    assert member.rest.get("/1.0/instances") == []
    assert QUESTION not in at_terminal(member, "backup", "restore", "off").ends(0).text
    assert member.rest.get("/1.0/instances") == ["/1.0/instances/web"]


@test(400, cost="long")
def third_host_is_offered_failover() -> None:
    needs_covey("LXD has no `cluster form`")
    cluster = HostCluster(3, formed=False)
    joining = unattended(cluster[2], "--join", "--address", cluster[1].host)
    unattended(cluster[1], "--expect", "2", "--yes").ends(0, "with 2 members", "nothing fails over")
    joining.ends(0)

    def quorum_problems() -> list:
        return [one for one in cluster[1].rest.get("/1.0/cluster/problems") if one["check"] == "quorum"]
    problem = wait_until(lambda: [one for one in quorum_problems() if "no reserve" in one["description"]], SECONDS,
                         "the quorum without a reserve", every=0.5)[0]
    commands = advised_commands(problem, ends="quorum", does="cluster form")
    assert commands == [["cluster", "form"], ["cluster", "form", "--join"]], problem
    joining = unattended(cluster[3], "--join", "--address", cluster[1].host)
    first = unattended(cluster[1], "--expect", "3", terminal=True)
    first.expect("Fail over automatically?").type("").expect(QUESTION).type("yes").ends(0, "with 3 members")
    joining.ends(0)
    assert "failover is off" not in first.text and "Evacuate hosts" not in first.text, first.text
    assert cluster[3].covey("config", "get", "cluster.healing_threshold").stdout == "60\n"
    wait_until(lambda: not quorum_problems(), SECONDS, "the end of the problem quorum", every=0.5)


main()
