"""What an image finds when its program starts: streams, mounts, limits and devices."""
import os
import signal
import socket
import subprocess

import harness
from application_host import IDLE, SECONDS, application_host, command, output_of, wait_for_log
from crashes import allow_crashes, waiting_at
from harness import Cluster, main, needs_covey, program, test, wait_until


@test(180)
def read_only_root():
    needs_covey("LXD cannot create mount points on a read-only root")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.covey("launch", "busybox", "c1", "-d", "data,type=disk,source=tmpfs:,path=/old")
    member.covey("profile", "device", "set", "default", "root", "readonly=true")
    assert "c1: Its root disk has been writable" in member.admin("doctor", check=False).stdout
    member.covey("stop", "--force", "c1")
    member.covey("config", "device", "set", "c1", "data", "path=/new/place")
    member.covey("start", "c1")
    member.covey("launch", "busybox", "c2", "-c", "security.privileged=true")
    for name in "c1", "c2":
        assert "Read-only" in member.covey("exec", name, "--", "touch", "/file", check=False).stderr
    member.covey("exec", "c1", "--", "touch", "/new/place/file")
    assert "readonly" not in member.admin("doctor", check=False).stdout


@test(180)
def application_mounts():
    member = application_host()
    text = output_of(member, "sealed", "touch /file; pwd; cat /etc/hostname", "-d", "root,readonly=true",
                     "-c", "oci.cwd=/new")
    assert text == "touch: /file: Read-only file system\n/new\nsealed\n", text
    script = "stat -c '%a %u %g' /a /b; cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null"
    text = output_of(member, "limited", script, "-c", "limits.memory=256MiB", "-d", "a,type=disk,source=tmpfs:,path=/a",
                     "-d", "b,type=disk,source=tmpfs:,path=/b,initial.uid=5,initial.gid=6,initial.mode=1750")
    assert text == f"1777 0 0\n1750 5 6\n{256 << 20}\n", text


@test(180)
def application_waits_for_its_proxy():
    member = application_host()
    with socket.create_server(("127.0.0.1", 0)) as server:
        device = f"z,type=proxy,bind=instance,listen=tcp:127.0.0.1:80,connect=tcp:127.0.0.1:{server.getsockname()[1]}"
        member.covey("launch", "app", "client", *command("wget -q http://127.0.0.1/"), "-d", device)
        server.settimeout(SECONDS)
        assert server.accept()[0].recv(3) == b"GET"


@test(240)
def application_streams():
    member = application_host()
    reopen = "true </dev/stdin >/dev/stdout 2>/dev/stderr"
    probe = ("for n in 0 1 2; do test -t $n && echo $n; done; true 2>/dev/null </dev/tty && echo $TERM;"
             f"busybox start-stop-daemon -S -c app -n none -a /bin/sh -- -c '{reopen} && echo open'")
    for name, expected in ("default", "1 2 open"), ("pipes", "open"), ("terminal", "0 1 2 xterm open"):
        text = output_of(member, name, probe, *(("-c", f"oci.streams={name}") if name != "default" else ()))
        assert text.split() == expected.split(), (name, text)
    member.covey("exec", "default", "--user", "1000", "--", "sh", "-c", reopen)
    member.covey("config", "set", "default", f"healthcheck.command=sh -c '{reopen}'", "healthcheck.interval=200ms")
    wait_until(lambda: member.rest.get("/1.0/instances/default/state")["health"] == "healthy", SECONDS, "the check")

    member.covey("config", "unset", "default", "oci.streams")  # as in an application of version 0.2
    member.covey("rebuild", "app", "default", "--force")
    member.covey("copy", "default", "copy")
    member.covey("start", "copy")
    assert wait_for_log(member, "copy", "finished").startswith("0\n1\n2\n")

    member.covey("launch", "app", "brief", *command("sleep 1000 & seq 20000"), "-c", "oci.streams=pipes")
    wait_for_log(member, "brief", "\n20000\n")


@test(180)
def application_shell_takes_console_input():
    member = application_host()
    for name, init in ("supervised", "true"), ("first", "false"):
        member.covey("launch", "app", name, "-c", f"oci.init={init}")
        with subprocess.Popen([program("covey"), "console", name], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                              env=member.environment(), bufsize=0) as console:
            try:
                console.stdin.write(b"\x04echo $((6 * 7))\n")
                wait_for_log(member, name, "42\n")
            finally:
                console.kill()


@test(240)
def application_restarts_after_failed_start():
    member = application_host()
    share = os.path.join(harness.CURRENT.dir, "share")
    os.mkdir(share)
    script = f"test -e /crash && echo again && {IDLE}; until test -e /crash; do sleep 0.1; done; exit 1"
    member.covey("launch", "app", "a", *command(script), "-d", f"share,type=disk,source={share},path=/share",
                 "-c", "boot.autorestart=true", "-c", "boot.autorestart.condition=on-failure")
    os.rmdir(share)
    events = member.events("operation")
    member.covey("exec", "a", "--", "touch", "/crash", check=False)
    wait_until(lambda: len(events.matching(lambda one: "Missing source" in one["metadata"]["err"])) >= 3, SECONDS,
               "three failed starts")
    os.mkdir(share)
    wait_for_log(member, "a", "again")


@test(180)
def application_exit_status_in_lists():
    member = application_host()
    member.covey("launch", "app", "job", *command("exit 42"))
    wait_until(lambda: member.rest.get("/1.0/instances?recursion=2")[0]["state"].get("exit_status") == 42, SECONDS,
               "the exit status")
    wait_until(lambda: member.covey("rename", "job", "done", check=False).returncode == 0, SECONDS, "the rename")
    assert member.rest.get("/1.0/instances/done?recursion=1")["state"]["exit_status"] == 42


@test(180)
def application_exits_during_snapshot():
    member = allow_crashes(application_host())
    member.restart()
    output_of(member, "a", "echo kept >/file")
    init = member.rest.get("/1.0/instances/a/state")["pid"]
    with waiting_at(member, "quiesce:before-freeze",
                    lambda: member.rest.post("/1.0/instances/a/snapshots", {"name": "s"}, wait=False)) as snapshot:
        os.kill(init, signal.SIGTERM)
        wait_until(lambda: not os.path.exists(f"/proc/{init}"), SECONDS, "the exit")
    member.rest.wait(f"/1.0/operations/{snapshot['id']}")
    wait_until(lambda: member.rest.get("/1.0/instances/a/state").get("exit_status") == 143, SECONDS, "the status")
    member.covey("copy", "a/s", "b")
    assert member.covey("file", "pull", "b/file", "-").stdout == "kept\n"


@test(180)
def application_exec_has_home():
    member = application_host()
    output_of(member, "a", "true")
    for options, home in (((), "/root"), (("--user", "1000"), "/home/app"), (("--user", "7"), "/"),
                          (("--user", "1000", "--env", "HOME=/tmp"), "/tmp")):
        assert f"HOME={home}" in member.covey("exec", "a", *options, "--", "env").stdout.split(), options


main()
