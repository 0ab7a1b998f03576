"""Listening sockets of the servers that a test starts, on an IPv4 or an IPv6 address."""
import http.server
import socket


def _family(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def listen(host: str, port: int = 0) -> socket.socket:
    return socket.create_server((host, port), family=_family(host))


class HttpServer(http.server.ThreadingHTTPServer):
    def __init__(self, address: tuple[str, int], handler: type[http.server.BaseHTTPRequestHandler]) -> None:
        self.address_family = _family(address[0])
        super().__init__(address, handler)
