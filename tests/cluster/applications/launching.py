"""The options of `covey launch` that correspond to those of `docker run`."""
import pathlib
import socket
import subprocess

import harness
from application_host import IDLE, SECONDS, application_host, command, fetch, output_of, wait_for_log
from harness import main, program, test, wait_until
from oci_images import directory, entry, link


def failure(member, *arguments):
    result = member.covey(*arguments, check=False)
    assert result.returncode == 1, result
    return result.stderr


@test(180, cost="quick")
def launch_with_variables_and_port():
    member = application_host(entry("rootfs/www/index.html", "page"), entry("rootfs/conf", "D:127.0.0.0/8\n"))
    path = pathlib.Path(harness.CURRENT.dir, "env")
    path.write_bytes(b"\xef\xbb\xbf# comment\r\nA=file\r\n\r\nB='a b'\r\nEMPTY=\n")
    script = 'echo "$A|$B|${EMPTY-unset}|$PEM"'
    text = output_of(member, "web", f"httpd -h /www -c /conf; {script}", "--env-file", path, "--env", "A=flag",
                     "--env", "PEM=it's\ntwo", "--publish", "127.0.0.1:18080:80")
    assert text == "flag|'a b'||it's\ntwo\n" == member.covey("exec", "web", "--", "sh", "-c", script).stdout, text
    assert fetch("http://127.0.0.1:18080/") == "page", "the client is not local"
    assert "169.254" not in member.covey("list").stdout
    assert "--publish needs an OCI image" in failure(member, "init", "--empty", "bad", "--publish", "80:80")
    assert "variable PROXY, which is empty, needs" in failure(member, "init", "--empty", "bad", "--env", "PROXY=")
    for option in "--publish", "--volume":
        assert f"{option} must be" in failure(member, "launch", "app", "bad", option, "80")


@test(180)
def launch_fills_a_new_volume():
    member = application_host(directory("rootfs/data", uid=101, gid=102, mode=0o750), directory("rootfs/data/sub"),
                              entry("rootfs/data/sub/file", "image\n", uid=7, mode=0o4711),
                              link("rootfs/data/link", "sub/file"))
    script = "ls -A /data | cat; stat -c '%u %g %a' /data /data/sub/file; cat /data/link"
    filled = "link\nsub\n101 102 750\n7 0 4711\nimage\n"
    assert output_of(member, "db", script, "--volume", "data:/data") == filled
    member.covey("exec", "db", "--", "sh", "-c", "rm -r /data/*; mkdir -p /data/.covey-partial/half")  # interrupted
    member.covey("restart", "db")
    assert wait_for_log(member, "db", "finished\n", 2) == f"{filled}finished\n" * 2
    member.covey("exec", "db", "--", "sh", "-c", "echo changed >/data/link")
    member.covey("rebuild", "app", "db", "--force")
    assert "changed" in wait_for_log(member, "db", "finished")
    member.covey("delete", "db", "--force")

    with socket.create_server(("127.0.0.1", 18080)):
        assert "nothing was kept" in failure(member, "launch", "app", "bad", "--volume", "data:/data",
                                             "--volume", "default/new:/new", "--publish", "127.0.0.1:18080:80")
    volume, = member.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1")
    assert volume["name"] == "data" and member.rest.get("/1.0/instances") == []


@test(180)
def launch_waits_until_healthy():
    member = application_host()
    member.covey("launch", "app", "a", "--wait", *command(f"sleep 1; echo up; touch /well; {IDLE}"),
                 "-c", "healthcheck.command=cat /well", "-c", "healthcheck.interval=200ms",
                 "-c", "healthcheck.retries=1000")
    assert member.rest.get("/1.0/instances/a/state")["health"] == "healthy"
    member.covey("config", "set", "a", "healthcheck.command=cat /never")
    assert "healthy in time" in failure(member, "rebuild", "app", "a", "--force", "--wait", "--timeout", "1")
    text = failure(member, "launch", "app", "b", "--wait", *command("echo no password; exit 3"))
    assert "  no password\n" in text, text


@test(180)
def launch_console_shows_a_short_program():
    member = application_host()
    shown = member.covey("launch", "app", "a", "--console", "--ephemeral", *command("test -t 0 && echo hello"),
                         stdin="")
    assert "hello" in shown.stdout, shown
    wait_until(lambda: member.rest.get("/1.0/instances") == [], SECONDS, "the deletion")


@test(180)
def launch_console_misses_no_line():
    member = application_host()
    script = "for n in $(seq 1000 1300); do echo $n; sleep 0.002; done"
    with subprocess.Popen([program("covey"), "launch", "app", "a", "--console", *command(script)], text=True,
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=member.environment()) as console:
        shown = console.stdout.read()
    assert [int(word) for word in shown.split() if word.isdigit()] == list(range(1000, 1301)), shown


main()
