"""Alerts reach mail servers with other logins and stricter rules than aiosmtpd's."""
import base64
import hmac
import socketserver
import ssl
import threading

from alert_receivers import HOST, SENDER, receiver_config
from harness import Cluster, main, needs_covey, test
from replicated import fails
from self_signed import self_signed

USER, PASSWORD = SENDER, "secret"  # with an "@" in the name, libcurl considers Kerberos
CHALLENGE = b"<1@mail.test>"
REFUSAL = "550-5.7.26 This mail is unauthenticated.\r\n550-5.7.26 Set up SPF or DKIM.\r\n550 5.7.26 See mail.test/help"


class Session(socketserver.BaseRequestHandler):
    """Offers the server's `logins` after STARTTLS, and demands a fully qualified name in EHLO."""

    def ask(self, text):
        self.file.write(text.encode() + b"\r\n")
        return self.file.readline().decode().strip()

    def is_authenticated(self, mechanism):
        def answer(prompt):
            return base64.b64decode(self.ask(f"334 {base64.b64encode(prompt).decode()}")).decode()
        self.server.tried.append(mechanism)
        if mechanism == "LOGIN":
            return (answer(b"Username:"), answer(b"Password:")) == (USER, PASSWORD)
        if mechanism == "PLAIN":
            return answer(b"").split("\0")[1:] == [USER, PASSWORD]
        digest = hmac.new(PASSWORD.encode(), CHALLENGE, "md5").hexdigest()
        return mechanism == "CRAM-MD5" and answer(CHALLENGE) == f"{USER} {digest}"

    def handle(self):
        self.file = self.request.makefile("rwb", 0)
        reply, offer, logged_in = "220 mail.test", "STARTTLS", False
        while (words := self.ask(reply).split()) and words[0] != "QUIT":
            reply = "250 OK"
            if words[0] == "EHLO":
                reply = f"250-mail.test\r\n250 {offer}" if "." in words[1] else "504 5.5.2 Need a fully qualified name"
            elif words[0] == "STARTTLS":
                self.file.write(b"220 Ready\r\n")
                self.file = self.server.context.wrap_socket(self.request, server_side=True).makefile("rwb", 0)
                offer = f"AUTH {self.server.logins}"
                self.file.readline()  # the second EHLO
                reply = f"250-mail.test\r\n250 {offer}"
            elif words[0] == "AUTH":
                logged_in = self.is_authenticated(words[1])
                reply = "235 OK" if logged_in else "535 5.7.3 Authentication unsuccessful"
            elif not logged_in:
                reply = "530 5.7.0 Log in first"
            elif words[0] == "DATA":
                self.file.write(b"354 Go on\r\n")
                while self.file.readline() not in (b".\r\n", b""):
                    pass
                reply = self.server.verdict


@test(120, cost="long")
def mail_reaches_strict_servers():
    needs_covey("LXD sends no alerts")
    cluster = Cluster(0, formed=False)
    member = cluster.add(start=False)
    member.launcher = ("unshare", "--uts", "sh", "-ec", 'hostname short; exec "$@"', "sh")
    member.start()
    base = self_signed("smtp", HOST)
    with socketserver.ThreadingTCPServer((HOST, 0), Session) as server, open(f"{base}.crt", encoding="ascii") as file:
        server.daemon_threads = True
        server.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.context.load_cert_chain(f"{base}.crt", f"{base}.key")
        server.logins, server.tried, server.verdict = "PLAIN", [], "250 Queued"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        member.rest.patch("/1.0", {"config": receiver_config("ops", {
            "type": "email", "server": f"{HOST}:{server.server_address[1]}", "from": SENDER, "to": "ops@example.test",
            "username": USER, "password": PASSWORD, "ca_cert": file.read()})})
        for logins, chosen in (("GSSAPI NTLM LOGIN", "LOGIN"), ("GSSAPI CRAM-MD5 PLAIN", "PLAIN"),
                               ("GSSAPI CRAM-MD5", "CRAM-MD5")):
            server.logins = logins
            member.covey("alert", "test", "ops")
            assert chosen in server.tried and not {"GSSAPI", "NTLM"} & set(server.tried), (logins, server.tried)
        server.logins = "GSSAPI XOAUTH2"
        fails(member, "offers no login with a password", "alert", "test", "ops")
        server.logins, server.verdict = "PLAIN", REFUSAL
        fails(member, "550 5.7.26 This mail is unauthenticated. 5.7.26 Set up SPF or DKIM. 5.7.26 See mail.test/help",
              "alert", "test", "ops")
        server.shutdown()


if __name__ == "__main__":
    main()
