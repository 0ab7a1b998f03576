"""The gateway stops cleanly while clients keep sending requests on open connections."""
import contextlib
import os
import signal
import socket
import ssl
import time

from harness import PORT, Cluster, main, needs_covey, test, wait_until

ROUNDS = 5
CLIENTS = 4


def client_hello():
    outgoing = ssl.MemoryBIO()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="member").do_handshake()
    return outgoing.read()


@test(120)
def gateway_stops_between_requests():
    """A stalled TLS handshake lengthens the time between the last request's end and the stop of the HTTP servers."""
    needs_covey("it stops covey's gateway")
    member = Cluster(1)[1]
    for _ in range(ROUNDS):
        wait_until(lambda: member.tls().get("/1.0") and member.rest.get("/1.0"), 30, "a gateway")
        gateway, = member.children("covey-gateway")
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(contextlib.closing(member.rest.connect())) for _ in range(CLIENTS)]
            for connection in connections:
                connection.request("GET", "/1.0/profiles")
                connection.getresponse().read()
            stalled = stack.enter_context(socket.create_connection((member.host, PORT), 30))
            stalled.sendall(client_hello())
            assert stalled.recv(1)
            time.sleep(0.2)
            os.kill(member.process.pid, signal.SIGSTOP)  # so that the requests stay suspended
            stack.callback(os.kill, member.process.pid, signal.SIGCONT)
            os.kill(gateway, signal.SIGTERM)
            for connection in connections:
                time.sleep(0.005)
                with contextlib.suppress(OSError):
                    connection.request("GET", "/1.0/profiles")
            time.sleep(0.2)
        wait_until(lambda old=gateway: old not in member.children("covey-gateway"), 30, "the gateway's exit")
        assert not member.log_defects()


if __name__ == "__main__":
    main()
