"""An SFTP session with an instance or a custom volume, one request at a time."""
import socket
import struct

from harness import Member, request_in_world

SECONDS = 60
OPEN, CLOSE, READ, WRITE, LSTAT, SETSTAT = 3, 4, 5, 6, 7, 9
OPENDIR, REMOVE, RMDIR, RENAME = 11, 13, 15, 18
STATUS, READING, REPLACING, NO_ATTRIBUTES = 101, 0x01, 0x1a, bytes(4)


class SftpError(Exception):
    pass


def text(value: str | bytes) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    return struct.pack("!I", len(data)) + data


class Sftp:
    """`url` is that of the instance or the volume."""

    def __init__(self, member: Member, url: str) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(SECONDS)
        self.socket.connect(f"{member.dir}/unix.socket")
        head = f"GET {url}/sftp HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: sftp\r\n\r\n"
        self.socket.sendall(request_in_world(head.encode()))
        assert self.socket.recv(4096).startswith(b"HTTP/1.1 101 ")
        self.answers = self.socket.makefile("rb")
        self._exchange(struct.pack("!BI", 1, 3))

    def __enter__(self) -> "Sftp":
        return self

    def __exit__(self, *_: object) -> None:
        self.answers.close()
        self.socket.close()

    def _exchange(self, packet: bytes) -> bytes:
        self.socket.sendall(text(packet))
        size = self.answers.read(4)
        assert size, "the SFTP session has ended"
        return self.answers.read(struct.unpack("!I", size)[0])

    def call(self, kind: int, *fields: bytes) -> bytes:
        """Returns the answer's fields, or raises the message of its status."""
        answer = self._exchange(struct.pack("!BI", kind, 1) + b"".join(fields))
        if answer[0] == STATUS and answer[5:9] != bytes(4):
            raise SftpError(answer[13:-4].decode())
        return answer[5:]

    def open(self, path: str, flags: int) -> bytes:
        return self.call(OPEN, text(path), struct.pack("!I", flags), NO_ATTRIBUTES)

    def write(self, path: str, data: str) -> None:
        handle = self.open(path, REPLACING)
        self.call(WRITE, handle, bytes(8), text(data))
        self.call(CLOSE, handle)

    def read(self, path: str) -> str:
        handle = self.open(path, READING)
        data = self.call(READ, handle, bytes(8), struct.pack("!I", 4096))[4:]
        self.call(CLOSE, handle)
        return data.decode()
