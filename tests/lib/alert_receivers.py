"""Local receivers of alerts: aiosmtpd as an SMTP server, and an HTTP server that records its requests."""
import dataclasses
import email
import email.message
import email.policy
import http.server
import json
import logging
import pathlib
import ssl
import threading
import warnings
from collections.abc import Callable

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

import worlds
from harness import with_port
from listening import HttpServer, listen
from self_signed import self_signed

USER, PASSWORD = "covey", "pä55 wörd:@%20\"'"
SENDER = "covey@example.test"
HOST = worlds.CURRENT.host_address("127.0.0.1")
RETRY_AFTER_SECONDS = 6


def _tls(name: str) -> tuple[ssl.SSLContext, str]:
    base = self_signed(name, HOST)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{base}.crt", f"{base}.key")
    return context, pathlib.Path(f"{base}.crt").read_text(encoding="ascii")


def receiver_config(name: str, keys: dict[str, str]) -> dict[str, str]:
    return {f"alerts.receiver.{name}.{key}": value for key, value in keys.items()}


@dataclasses.dataclass
class Mail:
    recipients: list[str]
    raw: bytes

    @property
    def parsed(self) -> email.message.EmailMessage:
        return email.message_from_bytes(self.raw, policy=email.policy.SMTP)

    @property
    def subject(self) -> str:
        return str(self.parsed["Subject"])

    @property
    def text(self) -> str:
        return self.parsed.get_content()


class MailServer:
    """`security` is starttls, tls or none; the first two require the login. `refusals` maps addresses to replies."""

    def __init__(self, security: str = "starttls", port: int = 0) -> None:
        logging.getLogger("mail.log").setLevel(logging.CRITICAL)
        warnings.filterwarnings("ignore", module="aiosmtpd")
        if not port:
            with listen(HOST) as probe:
                port = probe.getsockname()[1]
        self.security, self.port = security, port
        self.mails: list[Mail] = []
        self.refusals: dict[str, str] = {}
        context, self.certificate = _tls(f"smtp-{port}")
        login = {"authenticator": self._authenticate, "auth_required": True}
        options = {"starttls": login | {"tls_context": context, "require_starttls": True},
                   "tls": login | {"ssl_context": context, "auth_require_tls": False}, "none": {}}[security]
        self.controller = Controller(self, hostname=HOST, port=port, server_hostname="mail.test", ready_timeout=60,
                                     **options)
        self.controller.start()

    @staticmethod
    def _authenticate(_server, _session, _envelope, _mechanism, data) -> AuthResult:
        return AuthResult(success=(data.login, data.password) == (USER.encode(), PASSWORD.encode()), handled=False)

    async def handle_RCPT(self, _server, _session, envelope, address, _options) -> str:
        if address not in self.refusals:
            envelope.rcpt_tos.append(address)
        return self.refusals.get(address, "250 OK")

    async def handle_DATA(self, _server, _session, envelope) -> str:
        self.mails.append(Mail(envelope.rcpt_tos, envelope.original_content))
        return "250 OK"

    def keys(self, to: str = "ops@example.test") -> dict[str, str]:
        login = {"username": USER, "password": PASSWORD, "ca_cert": self.certificate}
        return {"type": "email", "server": with_port(HOST, self.port), "from": SENDER, "to": to,
                "security": self.security} | (login if self.security != "none" else {})


@dataclasses.dataclass
class Request:
    method: str
    path: str
    headers: email.message.Message
    body: bytes


class WebReceiver:
    """`respond` returns the status for a request; those with 200 are in `accepted`. An error page quotes the path."""

    def __init__(self, tls: bool = False, host: str = HOST) -> None:
        self.requests: list[Request] = []
        self.accepted: list[Request] = []
        self.respond: Callable[[Request], int] = lambda request: 200
        self.retry_after = RETRY_AFTER_SECONDS  # with the status 429
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                request = Request(self.command, self.path, self.headers, body)
                receiver.requests.append(request)
                status = receiver.respond(request)
                if status == 200:
                    receiver.accepted.append(request)
                page = b"ok" if status == 200 else f"Cannot serve {self.path}\x1b[2J".encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(page)))
                self.send_header("Location", "/elsewhere")
                if status == 429:
                    self.send_header("Retry-After", str(receiver.retry_after))
                self.end_headers()
                self.wfile.write(page)

            do_POST = do_GET

            def log_message(self, *_: object) -> None:
                pass

        self.server = HttpServer((host, 0), Handler)
        self.server.handle_error = lambda *_: None  # a client may refuse the certificate, or be killed
        self.certificate = ""
        if tls:
            context, self.certificate = _tls(f"web-{self.server.server_port}")
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://{with_port(host, self.server.server_port)}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def keys(self, kind: str, path: str) -> dict[str, str]:
        return {"type": kind, "url": self.url + path} | ({"ca_cert": self.certificate} if self.certificate else {})

    def at(self, path: str) -> list[Request]:
        return [request for request in self.accepted if request.path == path]

    def messages(self, path: str) -> list[dict]:
        """Those of a receiver of the type webhook."""
        return [json.loads(request.body) for request in self.at(path)]

    def alerts(self, path: str, check: str) -> list[dict]:
        return [alert for message in self.messages(path) for alert in message["alerts"] if alert["check"] == check]
