"""Checks with real datagrams which sources reach which destinations. All of them are in the test's own namespaces.

A datagram shows a leak in one direction, which a connection that lacks its way back would hide."""
import contextlib
import dataclasses
import itertools
import select
import socket
import struct
import time

from overlay_cluster import SECONDS, Place

DNS_PORT = 53
ROUND_SECONDS = 0.1
LAST_ROUNDS = 5  # follow the arrival of all that is expected, so that the rest has had its chance
SOURCE_PORTS = itertools.count(10000)  # never repeated, because the hosts remember the flows of an earlier check


@dataclasses.dataclass(frozen=True)
class Source:
    """`kind` and `traits` are for the rule that says what it reaches. `forged` are addresses that it does not have."""
    name: str
    place: Place
    kind: str
    traits: frozenset = frozenset()
    forged: tuple = ()
    has_ipv6: bool = True


@dataclasses.dataclass(frozen=True)
class Destination:
    """Datagrams for `address` and `port` arrive at `target_port` in `place`. Without a place, a DNS server answers."""
    name: str
    address: str
    port: int
    kind: str
    traits: frozenset = frozenset()
    place: Place | None = None
    target_port: int = 0


def _query(number):
    """A DNS query serves as the payload for all destinations. Its ID names the pair."""
    return struct.pack("!6H", number, 0x0100, 1, 0, 0, 0) + b"\4none\3lxd\0" + struct.pack("!2H", 1, 1)


def _open_sender(source, destination):
    ipv6 = ":" in destination.address
    sender = source.place.socket(socket.SOCK_DGRAM, destination.address, 0)
    if source.forged:
        sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
    sender.bind((source.forged[ipv6] if source.forged else "", next(SOURCE_PORTS)))
    return sender


def _open_listener(place, port):
    listener = place.socket(socket.SOCK_DGRAM, "::", 0)
    listener.bind(("::", port))
    return listener


def _receive(listeners, senders, arrived, answered):
    poller, sockets = select.poll(), {one.fileno(): one for one in listeners + senders}
    for descriptor in sockets:
        poller.register(descriptor, select.POLLIN)
    end = time.monotonic() + ROUND_SECONDS
    while (left := end - time.monotonic()) > 0:
        for descriptor, _ in poller.poll(left * 1000):
            with contextlib.suppress(OSError):
                data, peer = sockets[descriptor].recvfrom(512)
                if len(data) < 2:  # the probe of a load balancer
                    continue
                number, = struct.unpack_from("!H", data)
                arrived.add(number)
                if sockets[descriptor] in listeners:
                    sockets[descriptor].sendto(data, peer)
                else:
                    answered.add(number)


def check_matrix(sources, destinations, reaches, needs_answer):
    """Sends from every source to every destination. Both rules take a source and a destination."""
    pairs = [(source, destination) for source in sources for destination in destinations
             if source.has_ipv6 or ":" not in destination.address]
    expected = {number for number, pair in enumerate(pairs) if reaches(*pair)}
    answerable = {number for number in expected if needs_answer(*pairs[number])}
    arrived, answered = set(), set()
    with contextlib.ExitStack() as stack:
        ends = {(one.place, one.target_port) for one in destinations if one.place}
        listeners = [stack.enter_context(_open_listener(*end)) for end in ends]
        senders = [stack.enter_context(_open_sender(*pair)) for pair in pairs]
        end, rounds = time.monotonic() + SECONDS, LAST_ROUNDS
        while rounds and time.monotonic() < end and arrived <= expected:
            for number, (_, destination) in enumerate(pairs):
                with contextlib.suppress(OSError):  # a missing route, or the answer to an earlier datagram
                    senders[number].sendto(_query(number), (destination.address, destination.port))
            _receive(listeners, senders, arrived, answered)
            rounds -= expected <= arrived and answerable <= answered

    def names(numbers):
        return [f"{pairs[one][0].name} -> {pairs[one][1].name} ({pairs[one][1].address})" for one in sorted(numbers)]
    assert arrived <= expected, f"must not arrive: {names(arrived - expected)}"
    assert expected <= arrived, f"did not arrive: {names(expected - arrived)}"
    assert answerable <= answered, f"got no answer: {names(answerable - answered)}"
