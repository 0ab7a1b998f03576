"""Split images in the forms that programs send: names with and without quotes, an empty line after the end."""
import http.client
import os
import socket
import subprocess

from harness import ROOT, Cluster, main, test

BOUNDARY = "1b3e7a54-a0d2-11f1-8a3f-00163e000001"


def form(names, quote, end):
    body = b""
    for name, path in names:
        head = (f"--{BOUNDARY}\r\nContent-Disposition: form-data; name={quote}{name}{quote}; filename=x\r\n"
                "Content-Type: application/octet-stream\r\n\r\n")
        with open(path, "rb") as file:
            body += head.encode() + file.read() + b"\r\n"
    return body + f"--{BOUNDARY}--{end}".encode()


@test(60)
def split_upload():
    member = Cluster(1)[1]
    files = [f"{member.test.dir}/{name}" for name in ("metadata.tar.gz", "rootfs.tar.gz")]
    maker = os.path.join(ROOT, "deploy", "make-busybox-image")
    usage = subprocess.run([maker, "--help"], cwd=member.test.dir, capture_output=True, text=True, check=False)
    assert "usage:" in usage.stderr and not os.path.exists(f"{member.test.dir}/--help"), usage
    subprocess.run([maker, "--split", *files], check=True)
    good = list(zip(("metadata", "rootfs"), files))
    cases = ((good, "", "\r\n\r\n", 202), (good, '"', "\r\n", 202), (good, '"', "\r\n\r\n", 202),
             (good[:1], '"', "\r\n", 400), (good[::-1], '"', "\r\n", 400))
    for names, quote, end, expected in cases:
        client = http.client.HTTPConnection("covey")
        client.sock = socket.socket(socket.AF_UNIX)
        client.sock.connect(f"{member.dir}/unix.socket")
        client.request("POST", "/1.0/images", form(names, quote, end),
                       {"Content-Type": f"multipart/form-data; boundary={BOUNDARY}"})
        answer = client.getresponse()
        assert answer.status == expected, (quote, end, answer.status, answer.read())
        client.close()


if __name__ == "__main__":
    main()
