"""Access to a container through any member, other than exec: files by REST and SFTP, and the console."""
import concurrent.futures
import glob
import os
import pty
import select
import socket
import struct
import subprocess
import time

from harness import Cluster, execute, in_world, main, program, refused, request_in_world, test, wait_until
from rest import Console, RestError

URL = "/1.0/instances/c1/files?path="
WRITERS = 8
CONTENT_BYTES = 3 << 20
CAPABILITY_REVISION_3 = 0x03000000


def push(member, path, body=b"", code=200, **headers):
    reply = member.rest.request("POST", URL + path, body, {f"X-LXD-{name}": value for name, value in headers.items()})
    assert reply.code == code, (path, reply.code, reply.body)
    return reply


def pull(member, path):
    reply = member.rest.request("GET", URL + path)
    assert reply.code == 200, (path, reply.code, reply.body)
    return reply.body


def shell(member, command):
    code, out, err = execute(member.rest, "c1", ["sh", "-c", command])
    assert code == 0, (command, out, err)
    return out.decode()


def check_replaced(member, root):
    """Overwriting a file changes only its content."""
    path = f"{root}/root/tool"
    push(member, "/root/tool", b"old", mode="0644")
    shell(member, "chown 7:8 /root/tool; chmod 4751 /root/tool; ln -s tool /root/link")
    owner = os.stat(f"{root}/root").st_uid
    attributes = {"user.mark": b"kept",
                  "security.capability": struct.pack("<IIIIII", CAPABILITY_REVISION_3 | 1, 1 << 10, 0, 0, 0, owner)}
    for name, value in attributes.items():
        os.setxattr(path, name, value)
    reader = os.open(path, os.O_RDONLY)
    push(member, "/root/link", b"new content", mode="0600", uid="0")
    assert os.read(reader, 100) == b"old", "who has the old file open keeps it"
    os.close(reader)
    assert {name: os.getxattr(path, name) for name in attributes} == attributes
    assert shell(member, "cat /root/link; stat -c ' %u %g %a %h' /root/tool") == "new content 7 8 4751 1\n"

    # Hard links and bind mounts of the file are preserved.
    shell(member, "cd /root; ln tool twin; echo m > mounted; mount --bind mounted twin")
    push(member, "/root/twin", b"through the mount")
    push(member, "/root/tool", b"both names")
    assert shell(member, "cd /root; cat mounted; umount twin; cat twin; stat -c ' %h' tool") == \
        "through the mountboth names 2\n"
    push(member, "/root/link-to-nothing", b"/root/appears", type="symlink")
    push(member, "/root/link-to-nothing", b"made")
    assert shell(member, "cat /root/appears") == "made"


def check_special(member):
    """Files that consume data as it arrives, and files without a size."""
    push(member, "/dev/null", b"x" * CONTENT_BYTES)
    assert shell(member, "test -c /dev/null && echo device") == "device\n"
    shell(member, "mkfifo /root/pipe; cat /root/pipe > /root/got &")
    wait_until(lambda: member.rest.request("POST", URL + "/root/pipe", b"through a pipe").code == 200, 10, "a reader")
    wait_until(lambda: pull(member, "/root/got") == b"through a pipe", 10, "what the reader got")
    assert pull(member, "/proc/version") == shell(member, "cat /proc/version").encode() != b""
    assert pull(member, "/sys/kernel/mm/transparent_hugepage/enabled").endswith(b"\n")
    shell(member, "sleep 1000 & echo $! > /root/pid")
    score = f"/proc/{pull(member, '/root/pid').decode().strip()}/oom_score_adj"
    push(member, score, b"500\n")
    assert pull(member, score) == b"500\n"


def check_writers(cluster):
    """Of many concurrent pushes, one wins completely, whether the file is replaced or overwritten."""
    contents = [bytes([65 + number]) * CONTENT_BYTES for number in range(WRITERS)]
    shell(cluster[1], "echo > /root/a; ln /root/a /root/b")
    for path in ("/root/new", "/root/new", "/root/a"):
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(lambda number, path=path: push(cluster[1 + number % 3], path, contents[number]),
                          range(WRITERS)))
        assert pull(cluster[2], path) in contents, path
    assert not [name for name in cluster[1].rest.get(URL + "/root") if name.startswith(".covey")]


def check_console(cluster):
    """One console client at a time, through any member: window size, input, output, and takeover."""
    def wait_for_size(size):
        """A session has the console once its size is set. Earlier output reaches only the log."""
        wait_until(lambda: shell(cluster[1], "stty size < /dev/console") == f"{size}\n", 30, f"the size {size}")
    first = Console(cluster[3].rest, "c1", width=100, height=30)
    wait_for_size("30 100")
    shell(cluster[1], "echo from inside > /dev/console")
    first.read_until(b"from inside")
    first.resize(90, 20)
    wait_for_size("20 90")
    push(cluster[1], "/root/heard")  # the wait below reads it
    shell(cluster[1], "(read line; echo $line > /root/heard) < /dev/console > /dev/null 2>&1 &")
    first.streams["0"].send(b"from outside\n")
    wait_until(lambda: pull(cluster[2], "/root/heard") == b"from outside\n", 10, "what was typed")

    second = Console(cluster[1].rest, "c1")
    try:
        second.result(20)
        raise AssertionError("two clients share a console")
    except RestError as error:
        assert "This console is already connected" in error.text, error
    second.close()
    second = Console(cluster[1].rest, "c1", force=True)
    first.read_all("0", 20)
    first.result(20)
    first.close()
    wait_for_size("24 80")
    shell(cluster[1], "echo to the second > /dev/console")
    second.read_until(b"to the second")

    # The container and its console survive a daemon restart.
    cluster[2].restart()
    second.close()
    wait_until(lambda: cluster[1].rest.get("/1.0/instances/c1")["status"] == "Running", 20, "c1 running")
    third = Console(cluster[3].rest, "c1", width=110)
    wait_for_size("24 110")
    shell(cluster[1], "echo after the restart > /dev/console")
    third.read_until(b"after the restart")
    third.streams["control"].close()
    third.result(20)
    third.close()

    url = "/1.0/instances/c1/console"
    text = cluster[1].rest.request("GET", url).body
    assert b"from inside" in text and b"after the restart" in text, text
    cluster[3].rest.delete(url)
    assert cluster[1].rest.request("GET", url).body == b""
    shell(cluster[1], "echo later > /dev/console")
    wait_until(lambda: cluster[1].rest.request("GET", url).body == b"later\r\n", 10, "only the new line")
    refused(400, "Unknown console type", cluster[1].rest.post, url, {"type": "x"})
    refused(400, "virtual machines", cluster[1].rest.post, url, {"type": "vga"})


def attach(member, command, environment):
    """A client in a terminal reads the console, types, and detaches with <ctrl>+a q."""
    ours, theirs = pty.openpty()
    with subprocess.Popen(in_world(*command, "console", "c1"), stdin=theirs, stdout=theirs, stderr=theirs,
                          env={**member.environment(), **environment}) as client:
        os.close(theirs)
        seen = b""

        def read_on():
            nonlocal seen
            shell(member, "echo hello terminal > /dev/console")
            while select.select([ours], [], [], 0.2)[0]:  # nothing arrives until the client has the console
                seen += os.read(ours, 65536)
            return b"hello terminal" in seen

        def let_go():  # the stock client examines only the first byte of each read, so send the keys separately
            os.write(ours, b"\x01")
            time.sleep(0.2)
            os.write(ours, b"q")
            return client.poll() is not None
        try:
            wait_until(read_on, 20, "the console in the client's terminal")
            wait_until(let_go, 10, "the client's end", every=0.5)
        finally:
            client.kill()
        assert client.wait(10) == 0, seen
    os.close(ours)


def check_console_clients(member):
    conf = os.path.join(member.test.dir, "lxc-conf")
    os.makedirs(conf, exist_ok=True)
    for command in (["lxc"], [program("covey")]):
        attach(member, command, {"LXD_CONF": conf})
        assert "hello terminal" in member.run([*command, "console", "c1", "--show-log"], env={"LXD_CONF": conf}).stdout


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def sftp_answers(member, data, end):
    """Sends these bytes, and returns the response up to its end or the given text."""
    upgrade = "GET /1.0/instances/c1/sftp HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: sftp\r\n\r\n"
    with socket.socket(socket.AF_UNIX) as stream:
        stream.settimeout(10)
        stream.connect(f"{member.dir}/unix.socket")
        stream.sendall(request_in_world(upgrade.encode()))
        head = stream.recv(4096)
        assert head.startswith(b"HTTP/1.1 101 ") and head.endswith(b"\r\n\r\n"), head
        stream.sendall(data)
        answers = b""
        while not end or not answers.endswith(end):
            part = stream.recv(65536)
            if not part:
                break
            answers += part
        return answers


def check_bad_sftp(member):
    """Truncated packets, unknown handles, and data that is not SFTP."""
    def packet(kind, body, number=0):
        return struct.pack("!IBI", 5 + len(body), kind, number) + body
    kinds = [*range(3, 21), 200, 77]
    handle = struct.pack("!II", 4, 3)
    data = b"".join(packet(kind, b"\0\0", 1000 + kind) for kind in kinds)
    data += packet(5, handle + b"\0" * 12) + packet(4, handle) + packet(16, b"\0\0\0\1/")
    answers = sftp_answers(member, data, b"\0\0\0\1/\0\0\0\1/\0\0\0\0")
    for kind in kinds:
        assert answers.count(struct.pack("!BI", 101, 1000 + kind)) == 1, (kind, answers)
    assert answers.count(b"Bad message") == len(kinds) - 1 and answers.count(b"Bad handle") == 2, answers
    assert sftp_answers(member, b"GET / HTTP/1.1\r\n\r\n", None) == b""


def check_sftp(member, root):
    """OpenSSH's client by way of the stock client's listener."""
    port = free_port()
    conf = os.path.join(member.test.dir, "lxc-conf")
    os.makedirs(conf, exist_ok=True)
    local = os.path.join(member.test.dir, "local")
    with open(local, "wb") as file:
        file.write(os.urandom(5 << 20))
    shell(member, "mkdir -p /root/s; echo text > /root/s/file; ln -sf / /root/s/top")
    with subprocess.Popen(in_world("lxc", "file", "mount", "c1", f"--listen=127.0.0.1:{port}", "--no-auth"),
                          env={**member.environment(), "LXD_CONF": conf}) as listener:
        try:
            wait_until(lambda: socket.create_connection(("127.0.0.1", port), 1).close() is None, 20, "the listener")
            commands = ["cd /root/s", "ls -la", f"put {local} big", "chmod 600 big", "rename big moved", "mkdir d",
                        "rename file d/file", f"get moved {local}.back", "ln -s moved soft", "rmdir absent", "df",
                        f"get top/{member.dir}/server.crt {local}.stolen"]
            batch = subprocess.run(["sftp", "-P", str(port), "-b", "-", "-oStrictHostKeyChecking=no",
                                    "-oUserKnownHostsFile=/dev/null", "-oUser=x", "127.0.0.1"], check=False, timeout=60,
                                   input="\n".join(f"-{line}" for line in commands), capture_output=True, text=True)
        finally:
            listener.kill()
    assert batch.returncode == 0, batch
    with open(local, "rb") as sent, open(f"{local}.back", "rb") as back:
        assert sent.read() == back.read()
    assert not os.path.exists(f"{local}.stolen") and os.path.exists(f"{member.dir}/server.crt")
    assert shell(member, "cd /root/s; cat d/file; readlink soft; stat -c '%a %u %s' moved") == \
        f"text\nmoved\n600 0 {5 << 20}\n", batch
    assert "-rw-" in batch.stdout and os.stat(f"{root}/root/s/moved").st_uid == os.stat(f"{root}/root").st_uid
    refused(400, "upgrade header", member.rest.get, "/1.0/instances/c1/sftp")


def check_mount(member):
    """`covey file mount` of a stopped container. Starting the container ends the mount."""
    folder = os.path.join(member.test.dir, "mounted")
    os.mkdir(folder)
    with subprocess.Popen(in_world(program("covey"), "file", "mount", "c1/root", folder),
                          env=member.environment()) as client:
        try:
            wait_until(lambda: os.path.ismount(folder), 20, "the mount")
            with open(f"{folder}/by-mount", "w", encoding="utf-8") as file:
                file.write("text")
            assert pull(member, "/root/by-mount") == b"text"
            member.rest.put("/1.0/instances/c1/state", {"action": "start", "timeout": 30})
            assert client.wait(20) == 1 and not os.path.ismount(folder)
        finally:
            client.kill()
            subprocess.run(["umount", "-l", folder], check=False, capture_output=True)
    assert shell(member, "cat /root/by-mount") == "text"


@test(180, cost="quick")
def instance_access():
    cluster = Cluster(3)
    cluster.import_image()
    cluster[1].rest.post("/1.0/instances?target=node2", {"name": "c1", "source": {"type": "image", "alias": "busybox"}})
    cluster[1].rest.put("/1.0/instances/c1/state", {"action": "start", "timeout": 30})
    root = glob.glob(f"{cluster[2].dir}/**/rootfs/root", recursive=True)[0].removesuffix("/root")
    check_replaced(cluster[3], root)
    check_special(cluster[3])
    check_writers(cluster)
    check_sftp(cluster[1], root)
    check_bad_sftp(cluster[3])
    check_console(cluster)
    check_console_clients(cluster[1])
    cluster[1].rest.put("/1.0/instances/c1/state", {"action": "stop", "force": True})
    assert b"hello terminal" in cluster[3].rest.request("GET", "/1.0/instances/c1/console").body
    check_mount(cluster[1])


main()
