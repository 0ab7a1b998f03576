"""The part `files` of tests/bench/run: pushes and pulls a gigabyte by REST, compared with plain TLS streams.

All transfers use files on the same disk and run one after another, in the same order each round; the median counts. The
plain stream is OpenSSL between two processes, a megabyte at a time. One variant is relayed by a third process, like a
transfer through another member, and one is flushed to disk, like a copy."""
import multiprocessing
import os
import socket
import ssl
import statistics
import subprocess
import time

import harness

BYTES = 1 << 30
BLOCK = 1 << 20
ROUNDS = 3
COMMAND_SECONDS = 300
PLAIN, PASSED_ON = "plain TLS stream", "plain TLS stream, passed on once"


def run(*command, **options):
    """Seconds that a command takes, which must succeed."""
    started = time.monotonic()
    subprocess.run(command, check=True, capture_output=True, timeout=COMMAND_SECONDS, **options)
    return time.monotonic() - started


def accepted(listener, certificate):
    """The TLS connection of the plain stream's next process."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate + ".crt", certificate + ".key")
    return context.wrap_socket(listener.accept()[0], server_side=True)


def connected(address):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context.wrap_socket(socket.create_connection(address, COMMAND_SECONDS))


def receive(listener, certificate, target, flushed):
    """The plain stream's receiver: writes one connection to a file."""
    with accepted(listener, certificate) as stream, open(target, "wb", buffering=0) as out:
        block = memoryview(bytearray(BLOCK))
        while count := stream.recv_into(block):
            out.write(block[:count])
        if flushed:
            os.fsync(out.fileno())
        stream.unwrap()  # the sender waits for it


def pass_on(listener, certificate, address):
    """The plain stream's relay."""
    with accepted(listener, certificate) as stream, connected(address) as onwards:
        block = memoryview(bytearray(BLOCK))
        while count := stream.recv_into(block):
            onwards.sendall(block[:count])
        onwards.unwrap()
        stream.unwrap()


def plain_stream(folder, source, certificate, passed_on=False, flushed=False):
    """Seconds for the bytes from a file through TLS into a file."""
    target = os.path.join(folder, "plain")
    with socket.create_server(("127.0.0.1", 0)) as last, socket.create_server(("127.0.0.1", 0)) as between:
        processes = [multiprocessing.Process(target=receive, args=(last, certificate, target, flushed))]
        if passed_on:
            processes.append(multiprocessing.Process(target=pass_on, args=(between, certificate, last.getsockname())))
        for process in processes:
            process.start()
        started = time.monotonic()
        address = (between if passed_on else last).getsockname()
        with connected(address) as stream, open(source, "rb", buffering=0) as data:
            while block := data.read(BLOCK):
                stream.sendall(block)
            stream.unwrap()
        for process in processes:
            process.join(COMMAND_SECONDS)
        took = time.monotonic() - started
    if os.path.getsize(target) != os.path.getsize(source):
        raise AssertionError("the plain stream lost bytes")
    os.unlink(target)
    return took


def measure(cluster, base):
    """Row name -> list of seconds."""
    folder = harness.CURRENT.dir
    source = os.path.join(folder, "gigabyte")
    with open(source, "wb") as file:
        for _ in range(BYTES >> 20):
            file.write(os.urandom(1 << 20))
    times = {}
    for name in ("node1", "node2"):
        cluster[1].rest.post(f"/1.0/instances?target={name}",
                             {"name": f"on-{name}", "source": {"type": "image", "alias": "busybox"}})
        cluster[1].rest.put(f"/1.0/instances/on-{name}/state", {"action": "start", "timeout": 30})
    curl = ["curl", "-sSfk", "--cert", base + ".crt", "--key", base + ".key"]
    for _ in range(ROUNDS):
        times.setdefault(PLAIN, []).append(plain_stream(folder, source, base))
        times.setdefault(PASSED_ON, []).append(plain_stream(folder, source, base, passed_on=True))
        for name, where in (("node1", "asked member"), ("node2", "another member")):
            url = f"https://{cluster[1].core_address}/1.0/instances/on-{name}/files?path=/root/big"
            back = os.path.join(folder, "back")
            push = run(*curl, "-X", "POST", "-H", "Expect:", "-T", source, url)
            times.setdefault(f"file push, {where}", []).append(push)
            times.setdefault(f"file pull, {where}", []).append(run(*curl, "-o", back, url))
            if os.path.getsize(back) != BYTES:
                raise AssertionError("the file came back otherwise")
            cluster[1].rest.delete(url[url.index("/1.0"):])
            os.unlink(back)
    for name in ("node1", "node2"):
        cluster[1].rest.put(f"/1.0/instances/on-{name}/state", {"action": "stop", "timeout": 30, "force": True})
        cluster[1].rest.delete(f"/1.0/instances/on-{name}")
    os.unlink(source)
    return times


def processor_seconds(cluster):
    """CPU seconds of the daemons and of this process, including their children."""
    own = os.times()
    total = own.user + own.system + own.children_user + own.children_system
    for member in cluster:
        with open(f"/proc/{member.process.pid}/stat", encoding="ascii") as stat:
            ticks = stat.read().rsplit(")", 1)[1].split()[11:15]
        total += sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
    return total


def copies(cluster, base):
    """Moves an instance with a gigabyte to another member, and compares elapsed and CPU time with the plain stream."""
    folder, first = harness.CURRENT.dir, cluster[1]
    source = os.path.join(folder, "gigabyte")
    with open(source, "wb") as file:
        for _ in range(BYTES >> 20):
            file.write(os.urandom(1 << 20))
    first.rest.post("/1.0/instances?target=node1", {"name": "big", "source": {"type": "image", "alias": "busybox"}})
    first.lxc("file", "push", source, "big/root/big", seconds=COMMAND_SECONDS)
    times = {}
    for _ in range(ROUNDS):
        before = processor_seconds(cluster)
        times.setdefault("plain", []).append(plain_stream(folder, source, base))
        between = processor_seconds(cluster)
        times.setdefault("flushed", []).append(plain_stream(folder, source, base, flushed=True))
        after = processor_seconds(cluster)
        started = time.monotonic()
        first.rest.post("/1.0/instances?target=node2", {"name": "again", "source": {"type": "copy", "source": "big"}})
        times.setdefault("copy", []).append(time.monotonic() - started)
        times.setdefault("plain cpu", []).append(between - before)
        times.setdefault("copy cpu", []).append(processor_seconds(cluster) - after)
        first.rest.delete("/1.0/instances/again")
    first.rest.delete("/1.0/instances/big")
    os.unlink(source)
    middle = {name: statistics.median(values) for name, values in times.items()}
    return {"copy to another member, 1 GB": (BYTES / 1e6 / middle["copy"], "MB/s", True),
            "copy to another member: of the plain stream": (100 * middle["plain"] / middle["copy"], "%", True),
            "plain TLS stream, flushed to the disk, 1 GB": (BYTES / 1e6 / middle["flushed"], "MB/s", True),
            "copy to another member: of the flushed stream": (100 * middle["flushed"] / middle["copy"], "%", True),
            "copy to another member: of it by processor time":
                (100 * middle["plain cpu"] / middle["copy cpu"], "%", True)}


def part(cluster, base):
    """Rates in MB/s, and as a fraction of the plain stream's."""
    rates = {name: BYTES / 1e6 / statistics.median(seconds) for name, seconds in measure(cluster, base).items()}
    rows = {f"{name}, 1 GB": (rate, "MB/s", True) for name, rate in rates.items()}
    for name, rate in rates.items():
        if name.startswith("file "):
            rows[f"{name}: of the plain stream"] = (100 * rate / rates[PLAIN], "%", True)
        if name.endswith("another member"):
            rows[f"{name}: of the one passed on"] = (100 * rate / rates[PASSED_ON], "%", True)
    return rows | copies(cluster, base)
