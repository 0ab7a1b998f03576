"""`covey launch`, `covey logs` and `covey storage volume file` with awkward input and interruptions."""
import pathlib
import signal
import subprocess
import threading

import harness
from application_host import IDLE, SECONDS, application_host, command, output_of, wait_for_log
from harness import Cluster, main, needs_covey, program, test, wait_until
from oci_images import application_file, base_layer, directory, entry, layer, shell
from oci_registry import Front, Registry

VOLUMES = "/1.0/storage-pools/default/volumes/custom"


def failure(member, *arguments, **options):
    result = member.covey(*arguments, check=False, **options)
    assert result.returncode == 1, result
    return result.stderr


def background(member, *arguments, stdout=subprocess.PIPE):
    return subprocess.Popen([program("covey"), *arguments], env=member.environment(), text=True,
                            stdin=subprocess.DEVNULL, stdout=stdout, stderr=subprocess.PIPE)


def check_variable_files(member):
    path, text = pathlib.Path(harness.CURRENT.dir, "env"), "A=é\r\nB=2\r\n"
    plain = {"environment.A": "é", "environment.B": "2"}
    for content, expected in (
            (text.encode("utf-16"), plain), (f"\ufeff{text}".encode("utf-16-be"), plain),
            ("A=é\r\ufeffB=2\r\r\n".encode(), plain),
            (b'K="-----BEGIN\r\n# a\r\n\r\nxyz==\r\n-----END" \r\nB="2"',
             {"oci.environment": "'K=-----BEGIN\n# a\n\nxyz==\n-----END'", "environment.B": '"2"'})):
        path.write_bytes(content)
        member.covey("init", "app", "v", "--env-file", path)
        config = member.rest.get("/1.0/instances/v")["config"]
        assert {key: config[key] for key in config if key.startswith(("environment", "oci.env"))} == expected, config
        member.covey("delete", "v")
    for content, rule in ((text.encode("utf-16-le"), "env:1: A line cannot have a null"),
                          (b"A=1\nB=secret\0x\n", "env:2: A line cannot have a null"),
                          (b"A=1\nB='secret\nC=3\n", "env:2: The value opens a quote"),
                          (b'A="secret\nB="2"\n', "env:1: The value opens a quote")):
        path.write_bytes(content)
        message = failure(member, "init", "app", "v", "--env-file", path)
        assert rule in message and "secret" not in message, message


def check_profile_variables(member):
    member.covey("profile", "create", "p")
    member.covey("profile", "set", "p", "environment.A=profile", "oci.environment='B=a b' C=profile")
    script = 'echo "${A-unset}|$B|$C"'
    shown = output_of(member, "e", script, "-p", "default", "-p", "p", "--env", "A=", "--env", "C=own")
    assert shown == "|a b|own\n" == member.covey("exec", "e", "--", "sh", "-c", script).stdout, shown
    member.covey("config", "set", "e", "environment.A=later")
    assert member.covey("exec", "e", "--", "sh", "-c", script).stdout == "later|a b|own\n"
    member.covey("delete", "e", "--force")


def check_volumes(member):
    member.rest.post(VOLUMES, {"name": "empty"})
    member.rest.post(VOLUMES, {"name": "owned", "config": {"initial.uid": "7"}})
    shown = output_of(member, "a", "cat /data/file; touch /one/x; ls /two | cat; stat -c %u /data /own",
                      *(f"--volume={one}" for one in ("empty:/data", "owned:/own", "new:/one", "new:/two")))
    assert shown == "image\nx\n101\n7\n", shown
    message = failure(member, "launch", "app", "a", "--volume", "gone:/data")
    assert "already exists" in message and member.rest.get("/1.0/instances/a")["status"] == "Running", message
    message = failure(member, "launch", "app", "b", "--volume", "gone:/data/file")
    assert "is a file in the instance" in message and "nothing was kept" in message, message
    assert not [url for url in member.rest.get(VOLUMES) if "gone" in url]

    push = "storage", "volume", "file", "push", "-", "default"
    for flags, expected in ((("--uid=1", "--gid=2", "--mode=0644"), "1 2 644"), (("--uid=9", "--mode=0400"), "9 2 400"),
                            ((), "9 2 400")):
        member.covey(*push, "new/secret", *flags, stdin=expected)
        shown = member.covey("exec", "a", "--", "sh", "-c", "stat -c '%u %g %a' /one/secret; cat /one/secret").stdout
        assert shown == f"{expected}\n{expected}", shown
    assert "file name" in failure(member, *push, "new/", stdin="")
    assert "image" in member.covey("logs", "a", "--since", "2020-01-31").stdout
    assert "--since" in failure(member, "logs", "a", "--since", "2020-02-30")
    assert "--tail" in failure(member, "logs", "a", "--tail=")
    member.covey("delete", "a", "--force")


def check_refusals(member):
    assert "from 1 to 65535" in failure(member, "launch", "app", "b", "--publish", "0:80")
    assert "at least one second" in failure(member, "launch", "app", "b", "--wait", "--timeout", "0")
    assert "override" not in failure(member, "launch", "app", "b", "--project", "none", "--volume", "d:/data")
    member.covey("project", "create", "small", "-c", "features.images=false", "-c", "limits.disk=1GiB")
    member.covey("storage", "create", "sized", "btrfs", "size=300MiB")
    message = failure(member, "launch", "app", "b", "--project", "small", "-s", "sized", "-d", "root,size=100MiB",
                      "--volume", "d:/data")
    assert "storage volume create sized d size=" in message, message


def check_waiting(member):
    message = failure(member, "launch", "app", "b", "--ephemeral", "--wait", "--volume", "kept:/data",
                      *command("echo no password; exit 3"))
    assert "  no password\n" in message and 'volumes remain: "kept"' in message, message
    wait_until(lambda: member.rest.get("/1.0/instances") == [], SECONDS, "the deletion")
    with background(member, "launch", "app", "w", "--ephemeral", "--wait", "--timeout", "2m", *command(IDLE),
                    "-c", "healthcheck.command=sh -c 'touch /checked$$; cat /well'", "-c", "healthcheck.interval=1s",
                    "-c", "healthcheck.retries=1000") as launch:
        try:
            wait_until(lambda: member.covey("exec", "w", "--", "ls", "/", check=False).stdout.count("checked") > 1,
                       SECONDS, "two checks")
            member.restart()
            member.covey("exec", "w", "--", "touch", "/well")
            assert launch.wait(SECONDS) == 0, launch.stderr.read()
        finally:
            launch.kill()
    assert member.rest.get("/1.0/instances/w")["ephemeral"]


@test(300, cost="long")
def launch_mishaps_with_options():
    member = application_host(directory("rootfs/data", uid=101), entry("rootfs/data/file", "image\n"))
    for check in check_variable_files, check_profile_variables, check_volumes, check_refusals, check_waiting:
        check(member)


def check_interrupted_launch(member):
    """Ctrl+C during the download cancels the creation. The same command then fills the volume that has remained."""
    requested, released = threading.Event(), threading.Event()

    def hold(*_):
        requested.set()
        released.wait(SECONDS)

    with Registry() as registry:
        registry.push("slow:1", [base_layer(), layer(entry("data/file", "image\n"))], shell(f"cat /data/file; {IDLE}"))
        front = Front.start(registry, "u:p")
        registry.add_remote(member, "slow", front.url)
        front.fault = hold
        with background(member, "launch", "slow:slow:1", "s", "--volume", "data:/data") as launch:
            assert requested.wait(SECONDS)
            wait_until(lambda: launch.send_signal(signal.SIGINT) or launch.poll() is not None, SECONDS, "the exit")
            assert 'volumes remain: "data"' in launch.stderr.read()
        released.set()
        wait_until(lambda: not member.rest.get("/1.0/operations").get("running"), SECONDS, "the end of the creation")
        assert "/1.0/instances/s" not in member.rest.get("/1.0/instances")
        member.covey("launch", "slow:slow:1", "s", "--volume", "data:/data")
    wait_for_log(member, "s", "image")
    assert member.covey("storage", "volume", "file", "pull", "default", "data/file", "-").stdout == "image\n"


def check_early_follower(first, second):
    first.covey("image", "import", application_file(["sh"]), "--alias", "app")
    first.covey("init", "app", "z", "--target", first.name, *command(f"echo run; {IDLE}"))
    path, events = pathlib.Path(harness.CURRENT.dir, "followed"), first.events("lifecycle")
    with path.open("w") as out, background(first, "logs", "-f", "z", stdout=out) as follower:
        try:
            events.wait_for(lambda event: event["metadata"]["action"] == "instance-console-retrieved", SECONDS)
            first.covey("move", "z", "--target", second.name)
            first.covey("start", "z")
            wait_until(lambda: path.read_text() == "run\n", SECONDS, "the first run")
            first.covey("rebuild", "app", "z", "--force")
            wait_until(lambda: path.read_text() == "run\n" * 2, SECONDS, "the second run")
        finally:
            follower.kill()
        assert follower.stderr.read() == ""


@test(300, cost="long")
def launch_mishaps_in_a_cluster():
    needs_covey("LXD has no applications")
    cluster = Cluster(2)
    check_interrupted_launch(cluster[1])
    check_early_follower(*cluster)


main()
