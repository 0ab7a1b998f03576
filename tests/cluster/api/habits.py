"""Commands that are probably mistakes are refused or say so, and a question follows what it would cost."""
import pathlib
import shlex

from harness import Cluster, Member, main, needs_covey, program, test
from replicated import fails

# A command that fails, then a part of its error. No host in here exists, and none is contacted.
REFUSED = """
migrate web node2 | covey move INSTANCE --target MEMBER
tag web prod | covey config set INSTANCE user.tags=TAG
ports | "covey list" shows every port
pool list | did you mean "storage"?
df | did you mean "storage info"?
user add bob | did you mean "config trust"?
undelete web | did you mean "backup restore"?
storage volume snapshot create default data | omit "create"
storage volume snapshot list default data | covey storage volume info
restore-file web | did you mean "backup pull"?
launch reg.example/library/app | covey remote add reg https://reg.example --protocol oci" once, and use reg:library/app
launch reg.example/app:1.27 | use reg:app:1.27
init reg.example:5000/app x | remote add reg https://reg.example:5000 --protocol oci" once, and use reg:app
rebuild reg.example/app web | use reg:app
image copy reg.example/app:2 local: | use reg:app:2
launch known.example/app:1 | for an image of that registry, use mine:app:1
launch app:1.27 | --protocol oci" once, and use docker:app:1.27
launch docker:app | --protocol oci" once, and use docker:app
launch 22.04/cloud | use images:<name>
config set limits.cpu=2 | a key of instances ("covey config set INSTANCE") and of projects
config set boot.autostart=true | a key of instances
config set web core.https_address=:1 | a key of the server ("covey config set")
config set scheduler.instance=manual | covey cluster set MEMBER
project set shop boot.autostart=true | a key of instances
config set web description=x | add --property
profile set default description=x | add --property
profile unset default description | add --property
snapshot web list | "covey snapshot list web"; for that name, use "covey snapshot web/list"
config set description=x | covey config set INSTANCE --property
config set --property description=x | needs an instance
config set web --property name=x | cannot be set with this command; use
config set web --property ephemeral=perhaps | use true or false
config get web --property colour | does not exist; use
cluster set node1 --property architecture=i686 | cannot be set with this command
list -c name,location | did you mean -c nL?
cluster list -c name,status | did you mean -c ns?
move web node2 | use "covey move web --target node2" to move it there, or "covey rename web node2" to rename it
move web shop | "covey move web --target-project shop"
move web mine | "covey move web mine:"
move web default | "covey move web --storage default"
copy web node1 | "covey copy web NAME --target node1"
"""
# A command that succeeds, then a part of its warning.
SUSPECT = """
rename web node2 |
move node2 web |
copy web local:node1 |
copy web default |
copy web other |
copy web node2 --target node2 |
snapshot web/list |
snapshot web monday |
config get limits.cpu | covey config get INSTANCE
config get web | covey config show web
config get web description | add --property
config get web core.https_address | a key of the server
config get web limits.cpu |
config get core.proxy_http |
profile get default description | add --property
list -c name,state | did you mean -c ns?
list -c name,user.role,state | did you mean -c n,user.role,s?
list -c ns,L |
list stopped | did you mean status=stopped?
list nothing |
"""


def start() -> Member:
    needs_covey("covey's own client")
    member = Cluster(2)[1]
    member.covey("init", "--empty", "web", "--target", member.name)
    member.covey("project", "create", "shop", stdin="")
    member.covey("remote", "add", "mine", "https://known.example", "--protocol", "oci")
    return member


def wrong_answers(member: Member, table: str, code: int) -> list[str]:
    wrong = []
    for line in table.strip().splitlines():
        command, expected = (part.strip() for part in line.split(" |"))
        result = member.covey(*shlex.split(command), check=False, stdin="")
        if (result.returncode != code or expected not in result.stderr or (result.stderr and not expected)
                or "Warning" in result.stdout or '"user."' in result.stderr):
            wrong.append(f"{command}: exit {result.returncode}, and {result.stderr!r} instead of {expected!r}")
    return wrong


def check_properties(member: Member) -> None:
    member.covey("storage", "volume", "create", "default", "data", "--target", member.name, stdin="")
    member.covey("network", "acl", "create", "rules", stdin="")
    for group, *names in (("config", "web"), ("profile", "default"), ("project", "shop"), ("cluster", "node2"),
                          ("cluster group", "default"), ("storage", "default"), ("storage volume", "default", "data"),
                          ("network acl", "rules")):
        def run(verb: str, *words: str, group: str = group, names: list[str] = names) -> str:
            return member.covey(*group.split(), verb, *names, *words).stdout
        before = run("get", "-p", "config")
        run("set", "--property", "description=A b=c")
        assert (run("get", "-p", "description"), run("get", "-p", "config")) == ("A b=c\n", before), group
        run("unset", "-p", "description")
        assert run("get", "-p", "description") == "\n", group
    member.covey("config", "set", "web", "-p", "ephemeral", "true")
    assert member.rest.get("/1.0/instances/web")["ephemeral"] is True
    member.covey("cluster", "set", "node2", "-p", "failure_domain=rack2")
    assert member.members()["node2"]["failure_domain"] == "rack2"


@test(180)
def habits_get_an_answer() -> None:
    member = start()
    wrong = wrong_answers(member, REFUSED, 1) + wrong_answers(member, SUSPECT, 0)
    assert not wrong, "\n".join(wrong)
    assert member.covey("list", "web", "-c", "name,state", "-f", "csv").stdout.count(",") == 8  # as in releases
    assert member.run([program("../lib/covey/compat/lxc"), "config", "get", "limits.cpu"]).stderr == ""
    check_properties(member)


@test(120)
def pushed_file_gets_its_mode() -> None:
    needs_covey("LXD ignores the setuid bit")
    (member,) = cluster = Cluster(1)
    cluster.import_image()
    member.covey("launch", "busybox", "c1")

    def mode_of(path: str) -> str:
        return str(member.covey("exec", "c1", "--", "stat", "-c", "%a", path).stdout.strip())
    for mode in "4755", "600", "2711":  # a new file, and then the existing one
        member.covey("file", "push", "-", "c1/root/tool", "--mode", mode, stdin="text")
        assert mode_of("/root/tool") == mode
    member.covey("file", "create", "c1/root/shared", "--type", "directory", "--mode", "1777")
    assert mode_of("/root/shared") == "1777"
    source = pathlib.Path(member.test.dir, "setuid")
    source.touch()
    source.chmod(0o4755)
    member.covey("file", "push", str(source), "c1/root/plain")
    assert mode_of("/root/plain") == "755"


@test(120)
def paused_instance_names_its_way_out() -> None:
    needs_covey("covey's own hints")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.covey("launch", "busybox", "web", stdin="")
    member.covey("pause", "web")
    try:
        for command in ("stop web", "restart web", "stop --all"):
            fails(member, "covey resume", *command.split())
        assert "covey resume --all" in member.covey("start", "--all").stderr
    finally:
        member.covey("resume", "--all")
    assert member.covey("start", "--all").stderr == ""


@test(120)
def refused_deletion_leaves_the_instance_running() -> None:
    needs_covey("covey's own client")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.covey("launch", "busybox", "web", "-c", "security.protection.delete=true", stdin="")
    fails(member, 'security.protection.delete=false on instance "web" in project "default"',
          "delete", "web", "--force")
    assert member.rest.get("/1.0/instances/web")["status"] == "Running"


@test(120)
def settings_are_read_from_standard_input() -> None:
    needs_covey("covey's own client")
    member = Cluster(1)[1]
    script = 'printf "$2" >"$1/input"; "$0" init --empty web -c user.b=flag <"$1/input"'
    member.run(["sh", "-c", script, program("covey"), member.test.dir, "config:\n  user.a: file\n  user.b: file\n"])
    config = member.rest.get("/1.0/instances/web")["config"]
    assert (config["user.a"], config["user.b"]) == ("file", "flag"), config
    loop = 'printf "a\\nb\\n" >"$1/list"; while read -r name; do "$0" init --empty "$name"; done <"$1/list"'
    member.run(["sh", "-ec", loop, program("covey"), member.test.dir])
    for text, error in (("confg: {limits.cpu: '1'}", 'Unknown key "confg"'), ("one\ntwo\n", "< /dev/null")):
        assert error in member.covey("init", "--empty", "db", stdin=text, check=False).stderr
    assert member.covey("list", "-c", "n", "-f", "csv").stdout.split() == ["a", "b", "web"]
    for noun, arguments in ((("profile",), ("x",)), (("project",), ("x", "-c", "user.b=flag")),
                            (("storage",), ("x", "dir")), (("storage", "volume"), ("x", "v")),
                            (("network",), ("net", "ipv4.address=none", "ipv6.address=none"))):
        assert member.covey(*noun, "create", *arguments, stdin="confg: {}", check=False).returncode != 0
        member.covey(*noun, "create", *arguments, stdin="config: {user.a: pipe}")
        assert member.covey(*noun, "get", *arguments[:len(noun)], "user.a").stdout == "pipe\n", noun
    member.covey("network", "delete", "net")


@test(120)
def refused_restore_names_its_way_out() -> None:
    needs_covey("covey's own hints")
    member = Cluster(1)[1]
    member.covey("init", "--empty", "web", stdin="")
    member.covey("storage", "volume", "create", "default", "data", stdin="")
    member.covey("storage", "volume", "attach", "default", "data", "web", "/data")
    member.covey("snapshot", "web", "monday")
    member.covey("storage", "volume", "delete", "default", "data/snap0")
    fails(member, "--disk-volumes=root", "snapshot", "restore", "web", "monday")
    member.covey("snapshot", "restore", "web", "monday", "--disk-volumes=root")

    member.covey("config", "set", "web", "limits.memory=2GiB")
    member.covey("snapshot", "web", "monday", "--reuse")
    member.covey("config", "set", "web", "limits.memory=1GiB")
    member.covey("project", "set", "default", "limits.memory=1GiB")
    fails(member, "--diskonly", "snapshot", "restore", "web", "monday")
    member.covey("snapshot", "restore", "web", "monday", "--diskonly")


def before_question(member: Member, *command: str) -> str:
    shown, question, _ = fails(member, "", *command, stdin="no\n").partition("(yes/no)")
    assert question, shown
    return shown


@test(180)
def questions_follow_their_cost() -> None:
    member = start()
    member.covey("snapshot", "web", "monday")
    member.rest.post("/1.0/instances/web/backups", {"name": "kept"})
    shown = before_question(member, "delete", "--interactive", "web")
    assert "monday" in shown and "kept" in shown, shown

    member.covey("init", "--empty", "till", "--project", "shop", "--storage", "default")
    member.covey("storage", "volume", "create", "default", "ledger", "--project", "shop", "--target", "node2", stdin="")
    shown = before_question(member, "project", "delete", "shop", "--force", "--quiet")
    assert "instances (1): till" in shown and "ledger" in shown and "web" not in shown, shown
    assert "ledger" in before_question(member, "cluster", "remove", "node2", "--force", "--quiet")


main()
