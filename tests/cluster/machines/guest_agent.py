"""The guest agent of a virtual machine, reached through another member: commands, files, state, metrics, templates,
shares and the guest API; then a guest whose agent hangs, sends garbage, or is missing."""
import io
import json
import os
import pathlib
import re
import struct
import subprocess
import tarfile

import machines
from faults import follow_fix
from harness import Cluster, execute, main, refused, test, wait_until
from machines import shell
from rest import Console, Execution
from typed_api import Api, fails as call_fails

NO_AGENT = "VM agent isn't currently running"
ADD_ADDRESS = "ip link set lan0 up; ip address add 10.97.0.2/24 dev lan0"
FILES = "/1.0/instances/v1/files?path="
RESIZED = 'stty size; read go; until [ "$(stty size)" = "20 90" ]; do sleep 0.1; done; tty; exit 3'
# busybox cannot connect to a Unix socket.
SOCKET_CLIENT = r"""
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>
int main(int argc, char **argv) {
    struct sockaddr_un address = {AF_UNIX};
    char data[4096];
    int fd = socket(AF_UNIX, SOCK_STREAM, 0), count;
    strcpy(address.sun_path, argv[1]);
    if (connect(fd, (void *)&address, sizeof address) < 0) { perror("connect"); return 1; }
    dprintf(fd, "GET %s HTTP/1.1\r\nHost: lxd\r\nConnection: close\r\n\r\n", argv[2]);
    while ((count = read(fd, data, sizeof data)) > 0 && write(1, data, count) > 0) {}
    return 0;
}
"""
TEMPLATES = {"/etc/hostname": ("create, copy", False, "{{ instance.name }}\n"),
             "/etc/made/once": ("create", False, "{{ trigger }} {{ instance.type }}"),
             "/etc/every-boot": ("start", False, '{{ config_get("user.note", "") }}'),
             "/etc/inittab": ("start", True, "this would break the guest")}


def import_image(member, directory):
    metadata = "architecture: x86_64\ncreation_date: 1\ntemplates:\n"
    files = {}
    for number, (path, (when, create_only, text)) in enumerate(TEMPLATES.items()):
        metadata += f"  {path}:\n    when: [{when}]\n    create_only: {create_only}\n    template: {number}.tpl\n"
        files[f"templates/{number}.tpl"] = text
    with tarfile.open(directory / "metadata.tar.gz", "w:gz") as archive:
        for name, text in ({"metadata.yaml": metadata} | files).items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))
    member.lxc("image", "import", str(directory / "metadata.tar.gz"), machines.image_file("disk.qcow2"),
               "--alias", "machine")


def fails(member, text, *arguments):
    result = member.covey(*arguments, stdin="", check=False)
    assert result.returncode != 0 and text in result.stderr, (arguments, result)


def state(member):
    return member.rest.get("/1.0/instances/v1/state")


def check_run_command(member):
    api = Api(member)

    def run(script, **fields):
        return api.stream("Instances/RunCommand", [{"name": "v1", "command": ["sh", "-c", script], **fields}])

    assert b"".join(part.stdout for part in run("pwd", cwd="/tmp")) == b"/tmp\n"
    assert b"".join(part.stdout for part in run("pwd", environment={"HOME": "/absent"})) == b"/\n"
    call_fails("INVALID_ARGUMENT", "(cwd): No such file", list, run("touch /tmp/ran", cwd="/absent"))
    assert "(cwd): No such file" in member.covey("exec", "v1", "--cwd", "/absent", "--", "touch", "/tmp/ran",
                                                 check=False).stderr
    assert execute(member.rest, "v1", ["test", "-e", "/tmp/ran"])[0] == 1
    responses = run("sleep 1001 & echo $!; wait")
    program = f"/proc/{int(next(responses).stdout)}/exe"
    responses.cancel()
    wait_until(lambda: execute(member.rest, "v1", ["test", "-e", program])[0] == 1, 60, "the end of the child")


def check_commands(member):
    rest, data = member.rest, os.urandom(3 << 20)
    assert execute(rest, "v1", ["sh", "-c", "cat; echo err >&2; exit 7"], b"in\n") == (7, b"in\n", b"err\n")
    assert execute(rest, "v1", ["cat"], data) == (0, data, b"")
    assert execute(rest, "v1", ["sh", "-c", "pwd; echo $HOME $A"], environment={"A": "x"})[1] == b"/root\n/root x\n"
    assert execute(rest, "v1", ["sh", "-c", "pwd; id -u; id -g"], cwd="/tmp", user=7, group=8)[1] == b"/tmp\n7\n8\n"
    assert member.covey("exec", "v1", "--", "/no/such", stdin="", check=False).returncode == 127
    assert member.lxc("exec", "v1", "--", "cat", stdin="stock").stdout == "stock"
    assert shell(member, "v1", "sleep 1000 & echo early") == "early"
    recorded = rest.post("/1.0/instances/v1/exec", {"command": ["echo", "kept"], "record-output": True})
    assert rest.request("GET", recorded["metadata"]["output"]["1"]).body == b"kept\n"

    run = Execution(rest, "v1", ["sh", "-c", RESIZED], interactive=True, width=100, height=30)
    seen = b""
    while b"30 100" not in seen:
        seen += run.streams["0"].receive()[1]
    run.resize(90, 20)
    run.streams["0"].send(b"go\n")
    assert b"/dev/pts/" in run.read_all("0")[0]
    run.streams["0"].close()
    assert run.result() == 3
    run.close()

    # A client that reads nothing holds up only its own command.
    stalled = Execution(rest, "v1", ["yes"])
    run = Execution(rest, "v1", ["sh", "-c", "echo up; exec sleep 1000"])
    run.streams["1"].receive()
    run.signal(15)
    assert run.result() == 143
    run.close()
    stalled.close()
    wait_until(lambda: shell(member, "v1", "pidof yes || true") == "", 60, "the end of the abandoned command")


def sftp_realpath(member):
    """Returns the first bytes of an SFTP session that resolves a path."""
    connection = member.rest.connect()
    connection.connect()
    connection.sock.sendall(b"GET /1.0/instances/v1/sftp HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"
                            b"Upgrade: sftp\r\n\r\n")
    with connection.sock.makefile("rb") as answers:
        while answers.readline() not in (b"\r\n", b""):
            pass
        for packet in (struct.pack("!BI", 1, 3), struct.pack("!BII", 16, 1, 11) + b"/etc/../tmp"):
            connection.sock.sendall(struct.pack("!I", len(packet)) + packet)
            answer = answers.read(struct.unpack("!I", answers.read(4))[0])
    connection.close()
    return answer


def check_files(member, holder, directory):
    tree, data = directory / "tree", os.urandom(5 << 20)
    (tree / "sub").mkdir(parents=True)
    (tree / "sub" / "big").write_bytes(data)
    (tree / "empty").write_bytes(b"")
    (tree / "link").symlink_to("/etc/hostname")
    member.covey("file", "push", "-r", str(tree), "v1/root/")
    for client, target in ((member.covey, "back"), (holder.covey, "local"), (holder.lxc, "stock")):
        (directory / target).mkdir()
        client("file", "pull", "-r", "v1/root/tree", str(directory / target))
        assert (directory / target / "tree/sub/big").read_bytes() == data
        assert os.readlink(directory / target / "tree/link") == "/etc/hostname"
    holder.covey("file", "push", str(tree / "sub" / "big"), "v1/root/owned", "--uid=7", "--gid=8", "--mode=0640")
    assert shell(member, "v1", "stat -c '%u %g %a %s' /root/owned") == f"7 8 640 {len(data)}"
    member.covey("file", "delete", "v1/root/owned")
    refused(404, "", member.rest.get, FILES + "/root/owned")
    assert member.rest.request("HEAD", FILES + "/root/tree/sub/big").code == 200
    assert sftp_realpath(member)[9:].startswith(b"\0\0\0\4/tmp")

    # An upload that is cut off, or does not fit, leaves the old file.
    shell(member, "v1", "mkdir /small && mount -t tmpfs -o size=4m none /small && echo old >/small/file")
    fails(member, "No space left", "file", "push", str(tree / "sub" / "big"), "v1/small/file")
    connection = holder.rest.connect()
    connection.request("POST", FILES + "/small/file", b"x" * 2_500_000, {"Content-Length": "3000000"})
    wait_until(lambda: int(shell(member, "v1", "df /small").split()[-4]) > 100, 60, "the upload's start")
    connection.close()
    wait_until(lambda: int(shell(member, "v1", "df /small").split()[-4]) < 100, 60, "the upload's end")
    assert shell(member, "v1", "cat /small/*") == "old"


def samples(member, family):
    text = member.rest.request("GET", "/1.0/metrics").body.decode()
    return re.findall(rf'^lxd_{family}{{(.*name="v1".*type="virtual-machine".*)}} (\S+)$', text, re.M)


def check_state(member, holder):
    assert machines.address(member, "v1", "lan0").startswith("10.97.0.")
    now = state(member)
    interface = now["network"]["lan0"]
    assert interface["mtu"] == 1400 and os.path.exists(f"/sys/class/net/{interface['host_name']}"), interface
    assert 0 < now["memory"]["usage"] < 256 << 20 and 3 < now["processes"] < 30 and now["cpu"]["usage"] > 0, now
    wait_until(lambda: any('mountpoint="/"' in labels for labels, _ in samples(holder, "filesystem_size_bytes")), 60,
               "the guest's file systems")
    total = int(shell(member, "v1", "grep MemTotal /proc/meminfo").split()[1]) * 1024
    assert [float(value) for _, value in samples(holder, "memory_MemTotal_bytes")] == [total]
    assert any('mode="idle"' in labels for labels, _ in samples(holder, "cpu_seconds_total"))


def check_guest_api(member, directory):
    subprocess.run(["cc", "-static", "-s", "-o", directory / "share" / "ask", "-xc", "-"], input=SOCKET_CLIENT,
                   text=True, check=True)

    def ask(path, socket="/dev/lxd/sock"):
        return shell(member, "v1", f"/srv/share/ask {socket} {path}").partition("\n\n")[2]
    assert json.loads(ask("/1.0")) == {"state": "Started", "api_version": "1.0", "instance_type": "virtual-machine",
                                       "location": "node2"}
    assert ask("/1.0/config/user.note", "/dev/incus/sock") == "first"
    assert b"Permission denied" in execute(member.rest, "v1", ["/srv/share/ask", "/dev/lxd/sock", "/"], user=7)[2]
    member.covey("config", "set", "v1", "security.devlxd=false")
    wait_until(lambda: shell(member, "v1", "ls /dev | grep -c lxd || true") == "0", 60, "the socket's removal")
    member.covey("config", "unset", "v1", "security.devlxd")
    wait_until(lambda: "sock" in shell(member, "v1", "ls /dev/lxd || true"), 60, "the socket")
    assert "local-hostname: v1" in ask("/1.0/meta-data")


def check_reboot(member):
    """One-time templates are not written again, and one that fails is a condition."""
    before = machines.boot_id(member, "v1")
    shell(member, "v1", "echo mine >/etc/made/once; rm /etc/every-boot; mkdir /etc/every-boot; sync")
    fails(member, "The connection to the VM agent was lost", "exec", "v1", "--", "reboot", "-f")
    machines.wait_for_agent(member, "v1")
    assert machines.boot_id(member, "v1") != before
    assert shell(member, "v1", "cat /etc/made/once; ls /srv/share/inner; ls /dev/lxd") == "mine\ndeep\nsock"
    doctor = member.admin("doctor", check=False).stdout
    assert "/etc/every-boot" in doctor and "not a regular file" in doctor, doctor
    shell(member, "v1", "rmdir /etc/every-boot; sync")
    follow_fix(member, "--force", ends="guest")
    machines.wait_for_agent(member, "v1")


def check_broken_agents(member, holder):
    console = Console(member.rest, "v1")

    def type_line(line):
        console.streams["0"].send(line.encode() + b"; echo done-$((40 + 2))\n")
        console.read_until(b"done-42")

    member.covey("pause", "v1")
    fails(member, "Instance is frozen", "file", "pull", "v1/etc/hostname", "-")
    assert "lan0" in state(member)["network"]
    member.covey("start", "v1")

    type_line("killall -STOP lxd-agent")
    assert state(member)["processes"] == -1
    type_line("killall -CONT lxd-agent")
    machines.wait_for_agent(member, "v1")

    type_line("touch /etc/no-agent; port=/dev/$(grep -l covey /sys/class/virtio-ports/*/name | cut -d/ -f5); "
              "killall -9 lxd-agent; until head -c 2000000 /dev/urandom >$port; do sleep 1; done")
    type_line(f"{ADD_ADDRESS}; ping -c1 10.97.0.1")
    fails(member, NO_AGENT, "exec", "v1", "--", "true")
    fails(member, NO_AGENT, "file", "pull", "v1/etc/hostname", "-")
    now = state(member)
    assert now["status"] == "Running" and now["processes"] == -1, now
    assert now["network"]["lan0"]["counters"]["packets_sent"] > 0, now
    assert machines.address(member, "v1", "lan0").startswith("10.97.0.")
    assert samples(holder, "network_transmit_packets_total") and not samples(holder, "filesystem_size_bytes")

    type_line("rm /etc/no-agent; killall sleep")
    machines.wait_for_agent(member, "v1")
    console.close()
    holder.kill()
    holder.start()
    wait_until(lambda: shell(member, "v1", "hostname", check=False) == "v1", 60, "a command through the next daemon")


@test(600, cost="long", needs="machine")
def machine_without_agent_metrics():
    """security.agent.metrics=false keeps the guest's own figures out of the metrics."""
    machines.need_machines()
    member = Cluster(1)[1]
    machines.allow_emulation(member)
    import_image(member, pathlib.Path(member.test.dir))
    for name, value in (("v0", "false"), ("v1", "true")):
        machines.init(member, name, config={"security.agent.metrics": value})
        member.covey("start", name)
        machines.wait_for_agent(member, name)
    wait_until(lambda: samples(member, "filesystem_size_bytes"), 60, "the file systems of the later guest")
    lines = [line for line in member.rest.request("GET", "/1.0/metrics").body.decode().splitlines() if '"v0"' in line]
    assert lines and not [line for line in lines if line.startswith("lxd_filesystem_")], lines
    member.covey("delete", "--force", "v0", "v1")


@test(900, cost="costly")
def machine_guest_agent():
    machines.need_machines()
    cluster = Cluster(2)
    member, holder = cluster[1], cluster[2]
    directory = pathlib.Path(member.test.dir)
    for path in ("share/inner", "inner/deep"):
        (directory / path).mkdir(parents=True)
    machines.allow_emulation(holder)
    import_image(member, directory)
    subprocess.run("ip link add br-guest type bridge && ip address add 10.97.0.1/24 dev br-guest && "
                   "ip link set br-guest up", shell=True, check=True)
    machines.init(member, "v1", "--target", holder.name, config={"user.note": "first", "agent.nic_config": "true"})
    member.covey("config", "device", "add", "v1", "eth0", "nic", "nictype=bridged", "parent=br-guest", "name=lan0",
                 "mtu=1400")
    member.covey("config", "device", "add", "v1", "share", "disk", f"source={directory}/share", "path=/srv/share")
    member.covey("config", "device", "add", "v1", "a", "disk", f"source={directory}/inner", "path=/srv/share/inner")
    fails(member, "accessible only while it runs", "file", "pull", "v1/root.img", "-")

    # The templates of the creation outlast a run in which no agent has started.
    member.covey("start", "v1")
    member.covey("stop", "v1", "--force")
    member.covey("start", "v1")
    machines.wait_for_agent(member, "v1")
    assert shell(member, "v1", "hostname; cat /etc/made/once /etc/every-boot") == "v1\ncreate virtual-machinefirst"
    assert "sysinit" in shell(member, "v1", "cat /etc/inittab")
    shell(member, "v1", f"touch /etc/no-dhcp; killall udhcpc; {ADD_ADDRESS}")

    check_commands(member)
    check_run_command(member)
    check_files(member, holder, directory)
    check_state(member, holder)
    check_guest_api(member, directory)
    check_reboot(member)
    check_broken_agents(member, holder)


if __name__ == "__main__":
    main()
