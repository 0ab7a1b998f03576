"""A channel that keeps its list of members current, and leaves a member that cannot serve."""
import contextlib
import queue
import random
import threading
import time
import weakref
from typing import Any, Callable, Iterable, Iterator, Optional

import grpc

from . import v1
from ._calls import with_project

CHECK_SECONDS = 10
QUESTION_SECONDS = 5
FRESH_SECONDS = 600  # the version of the list does not cover client addresses
PROBES_MAX = 16  # at a time; a later check tries other addresses


def _ask_status(channel: grpc.Channel) -> Optional[Any]:
    """The member's ConnectionStatus, or None if it does not answer."""
    try:
        return v1.ConnectionsStub(channel).CheckConnection(v1.Empty(), timeout=QUESTION_SECONDS)
    except grpc.RpcError:
        return None


def _discover(channel: grpc.Channel, given: list[str], former: list[str]) -> Optional[list[str]]:
    """The addresses of all members; empty for a single server, and None for an untrusted client."""
    server = v1.ServerStub(channel)
    info = server.GetServer(v1.GetServerRequest(), timeout=QUESTION_SECONDS)
    if not info.environment.server_clustered:
        return [] if info.auth == "trusted" else None
    listed = v1.ClusterStub(channel).ListMembers(v1.ListMembersRequest(recursion=1), timeout=QUESTION_SECONDS)
    members = {member.server_name: member.url.removeprefix("https://") for member in listed.members}
    if set(given) <= set(members.values()):
        return list(members.values())
    # The members may have other addresses for clients than for each other. Those of a silent one are among the former.
    calls = [server.GetServer.future(v1.GetServerRequest(target=name), timeout=QUESTION_SECONDS) for name in members]
    found: list[str] = []
    for call, internal in zip(calls, members.values()):
        found += [*former, internal] if call.exception() else call.result().environment.addresses or [internal]
    return list(dict.fromkeys(found))


class _Link:
    """A channel of gRPC, which uses the first of its addresses that accepts a connection."""

    def __init__(self, channel: grpc.Channel, addresses: list[str]) -> None:
        self.channel, self.addresses = channel, addresses
        self.calls: set[object] = set()  # a token for each running call


class _Method:
    """Starts each call on the present link. Its streams of requests and responses are those of gRPC."""

    def __init__(self, owner: "ClusterChannel", kind: str, path: str, *arguments: Any, **options: Any) -> None:
        self._owner, self._kind, self._path = owner, kind, path
        self._arguments, self._options = arguments, options  # such as the serializers

    def __call__(self, request: Any, *arguments: Any, **options: Any) -> Any:
        return self._start("__call__", request, arguments, options)

    def with_call(self, request: Any, *arguments: Any, **options: Any) -> Any:
        return self._start("with_call", request, arguments, options)

    def future(self, request: Any, *arguments: Any, **options: Any) -> Any:
        return self._start("future", request, arguments, options)

    def _with_project(self, requests: Iterable[Any]) -> Iterator[Any]:
        for number, request in enumerate(requests):
            yield with_project(self._path, request, self._owner.project) if number == 0 else request

    def _start(self, how: str, request: Any, arguments: Any, options: Any) -> Any:
        if self._kind.startswith("stream"):
            request = self._with_project(request)
        else:
            request = with_project(self._path, request, self._owner.project)
        channel, finish = self._owner.begin_call(is_watch=self._path == "/covey.v1.Events/Watch")
        is_running = False
        try:
            method = getattr(channel, self._kind)(self._path, *self._arguments, **self._options)
            result = getattr(method, how)(request, *arguments, **options)
            is_running = (how == "future" or self._kind.endswith("stream")) and result.add_callback(finish)
            return result
        finally:
            if not is_running:
                finish()


class ClusterChannel(grpc.Channel):  # type: ignore[misc]
    """A thread checks the member, and replaces the link. Running calls continue on their own link."""

    def __init__(self, open_channel: Callable[[list[str]], grpc.Channel], first: str, given: list[str],
                 members: list[str], store: Callable[[str, list[str]], None]) -> None:
        self.project = ""  # the client's only one
        self._open, self._given, self._members, self._store = open_channel, given, members, store
        self._version, self._fresh_until = "", 0.0
        self._lock = threading.Lock()  # protects the next three, and the beginning of calls
        self._links = [self._new_link(first)]  # the present one is the last
        self._subscribers: list[Any] = []
        self._is_closed = False
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        threading.Thread(target=_serve_checks, args=(weakref.ref(self), self._requests), name="covey members",
                         daemon=True).start()

    def unary_unary(self, method: str, *arguments: Any, **options: Any) -> _Method:
        return _Method(self, "unary_unary", method, *arguments, **options)

    def unary_stream(self, method: str, *arguments: Any, **options: Any) -> _Method:
        return _Method(self, "unary_stream", method, *arguments, **options)

    def stream_unary(self, method: str, *arguments: Any, **options: Any) -> _Method:
        return _Method(self, "stream_unary", method, *arguments, **options)

    def stream_stream(self, method: str, *arguments: Any, **options: Any) -> _Method:
        return _Method(self, "stream_stream", method, *arguments, **options)

    def subscribe(self, callback: Any, try_to_connect: bool = False) -> None:
        with self._lock:
            self._subscribers.append(callback)
            self._links[-1].channel.subscribe(callback, try_to_connect)

    def unsubscribe(self, callback: Any) -> None:
        with self._lock:
            self._subscribers = [other for other in self._subscribers if other != callback]
            self._links[-1].channel.unsubscribe(callback)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            links = list(self._links)
        for link in links:
            link.channel.close()
        self.check(False, 0)  # ends the thread

    def begin_call(self, is_watch: bool) -> tuple[grpc.Channel, Callable[[], None]]:
        """The present channel, and a function for the end of the call. A member without a leader ends its watches."""
        token, requests = object(), self._requests
        with self._lock:
            link = self._links[-1]
            link.calls.add(token)

        def finish() -> None:
            link.calls.discard(token)
            if is_watch:
                requests.put((None, threading.Event()))
        return link.channel, finish

    def check(self, has_no_leader: bool, seconds: float) -> None:
        """Requests a check of the member, and waits for it."""
        done = threading.Event()
        self._requests.put((self._links[-1] if has_no_leader else None, done))
        if not self._is_closed:
            done.wait(min(seconds, 4 * QUESTION_SECONDS))

    def run_check(self, leaderless: list[Optional[_Link]]) -> bool:
        """Only the thread calls this. Returns False after close()."""
        with contextlib.suppress(ValueError):  # of a call on a closed channel
            self._choose_member(self._links[-1] in leaderless)
        with self._lock:
            idle = [link for link in self._links[:-1] if not link.calls]
            self._links = [link for link in self._links if link not in idle]
        for link in idle:
            link.channel.close()
        return not self._is_closed

    def _new_link(self, first: str) -> _Link:
        addresses = list(dict.fromkeys([first, *self._given, *self._members]))
        return _Link(self._open(addresses), addresses)

    def _switch(self, first: str) -> None:
        link = self._new_link(first)
        with self._lock:
            if not self._is_closed:
                for callback in self._subscribers:
                    self._links[-1].channel.unsubscribe(callback)
                    link.channel.subscribe(callback, True)
                self._links.append(link)
                return
        link.channel.close()

    def _choose_member(self, has_no_leader: bool) -> None:
        link = self._links[-1]
        status = _ask_status(link.channel)
        claims_to_serve = status is not None and not status.cannot_serve
        if has_no_leader or not claims_to_serve:
            address, status = self._find_member(link.addresses[1:] if claims_to_serve else link.addresses)
            if status is not None:
                self._switch(address)
        if status is not None:
            self._follow(status)

    def _find_member(self, addresses: list[str]) -> tuple[str, Optional[Any]]:
        """The address and the status of the first member that reports that it can serve."""
        channels = {address: self._open([address])
                    for address in random.sample(addresses, min(len(addresses), PROBES_MAX))}
        answers: queue.SimpleQueue[tuple[str, Optional[Any]]] = queue.SimpleQueue()

        def probe(address: str) -> None:
            status = None
            with contextlib.suppress(ValueError):  # another has won, and the channel is closed
                status = _ask_status(channels[address])
            answers.put((address, status))
        try:
            for address in channels:
                threading.Thread(target=probe, args=(address,), daemon=True).start()
            for _ in channels:
                address, status = answers.get()
                if status is not None and not status.cannot_serve:
                    return address, status
            return "", None
        finally:
            for channel in channels.values():
                channel.close()

    def _follow(self, status: Any) -> None:
        version, link = status.members_version, self._links[-1]
        if version:
            self.project = status.sole_project
        if time.monotonic() < self._fresh_until and version in ("", self._version):
            return
        with contextlib.suppress(grpc.RpcError):  # the next check tries again
            members = _discover(link.channel, self._given, self._members)
            if members is None:
                return
            self._members, self._version, self._fresh_until = members, version, time.monotonic() + FRESH_SECONDS
            self._store(version, self._members)
            if {link.addresses[0], *self._given, *self._members} != set(link.addresses):
                self._switch(link.addresses[0])


def _serve_checks(reference: "weakref.ref[ClusterChannel]", requests: "queue.SimpleQueue[Any]") -> None:
    """Ends when the program has closed the channel, or no longer refers to it."""
    is_open = True
    while is_open:
        waiting = []
        with contextlib.suppress(queue.Empty):
            waiting.append(requests.get(timeout=CHECK_SECONDS))
            while True:
                waiting.append(requests.get_nowait())
        channel = reference()
        is_open = channel is not None and channel.run_check([link for link, _ in waiting])
        del channel
        for _, done in waiting:
            done.set()
