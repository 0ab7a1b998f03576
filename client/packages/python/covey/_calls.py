"""What the package adds to each call: a request ID, retries, the client's project, and the end of an input."""
import contextlib
import functools
import operator
import re
import time
import uuid
from copy import deepcopy
from typing import Any, Callable, Iterable, Iterator, Optional, Sequence

import grpc
from google.protobuf import descriptor_pool  # type: ignore
from google.rpc import error_details_pb2, status_pb2

from . import v1
from .v1 import options_pb2

RETRY_SECONDS = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
REQUEST_ID_SECONDS = 540  # the cluster remembers a request ID for ten minutes
WAIT_INSTANCE_SECONDS = 300  # without timeout_seconds
RETRIED = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN)

# Checks the member after a failure. Its arguments are whether the member has no leader, and the longest wait.
Check = Callable[[bool, float], None]


def intercept(channel: grpc.Channel, check: Optional[Check] = None) -> grpc.Channel:
    return grpc.intercept_channel(channel, _Retry(channel, check), _MarkEnd())


@functools.lru_cache(maxsize=1024)
def _options(path: str) -> Any:
    """The covey.v1.Rpc of a method such as "/covey.v1.Server/GetServer"; empty for another API's."""
    service, _, name = path.lstrip("/").partition("/")
    with contextlib.suppress(KeyError):
        method = descriptor_pool.Default().FindServiceByName(service).methods_by_name[name]
        return method.GetOptions().Extensions[options_pb2.rpc]
    return options_pb2.Rpc()


def _field_names(request: Any) -> Any:
    return getattr(getattr(request, "DESCRIPTOR", None), "fields_by_name", ())


def with_project(path: str, request: Any, project: str) -> Any:
    """The request, or a copy that names the project. Public images stay those of the project "default"."""
    if (not project or _options(path).scope not in (options_pb2.SCOPE_PROJECT, options_pb2.SCOPE_ROWS) or
            "project" not in _field_names(request) or request.project or getattr(request, "all_projects", False)):
        return request
    copy = type(request)(project=project)
    copy.MergeFrom(request)
    return copy


def _with_time_left(request: Any, elapsed: float) -> Any:
    """The request, or for a wait a copy whose timeout is the time that is left."""
    if isinstance(request, v1.WaitInstanceRequest) and request.timeout_seconds >= 0:
        request = deepcopy(request)
        request.timeout_seconds = max((request.timeout_seconds or WAIT_INSTANCE_SECONDS) - int(elapsed), 1)
    elif isinstance(request, v1.WaitOperationRequest):
        with contextlib.suppress(ValueError):  # no limit, or the server refuses the text
            if float(request.timeout) >= 0:
                request = deepcopy(request)
                request.timeout = f"{max(float(request.timeout) - elapsed, 0):.3f}"
    return request


def _was_lost(call: Any) -> bool:
    """gRPC cancels, without a reason, the calls that a stopping daemon has not begun."""
    was_dropped = call.code() == grpc.StatusCode.CANCELLED and call.details() in ("", "CANCELLED")
    return was_dropped or call.code() in RETRIED


def _had_no_leader(call: Any) -> bool:
    """The member has then carried out nothing."""
    details = dict(call.trailing_metadata() or ()).get("grpc-status-details-bin", b"")
    info = error_details_pb2.ErrorInfo()
    for detail in status_pb2.Status.FromString(details).details:
        detail.Unpack(info)
    return bool(call.code() == grpc.StatusCode.UNAVAILABLE and info.reason == "NO_LEADER")


def _release(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]


def _find_change(options: Any, request: Any) -> Any:
    """The covey.v1.ChangedResult that concerns the request, or None."""
    for change in options.changed:
        value = operator.attrgetter(change.field)(request)
        if value == change.value if change.value else value:
            return change
    return None


class _EarlierServer(grpc.RpcError):  # type: ignore[misc]
    def code(self) -> grpc.StatusCode:
        return grpc.StatusCode.FAILED_PRECONDITION

    def details(self) -> str:
        return str(self)

    def trailing_metadata(self) -> tuple[()]:
        return ()


def _check_version(server: Any, change: Any) -> None:
    """The server hides its version from an untrusted client, and refuses that client's request itself."""
    if server.auth == "trusted" and _release(server.environment.covey_version) < _release(change.since):
        raise _EarlierServer(f"The server's version of covey {change.earlier}, "
                             f"so upgrade all members to {change.since} first")


class _Retry(grpc.UnaryUnaryClientInterceptor):  # type: ignore[misc]
    """All attempts carry one request ID, so the cluster applies a write only once."""

    def __init__(self, channel: grpc.Channel, check: Optional[Check]) -> None:
        self._channel, self._check = channel, check

    def intercept_unary_unary(self, continuation: Any, details: Any, request: Any) -> Any:
        metadata: Sequence[tuple[str, Any]] = details.metadata or ()
        if "covey-request-id" not in dict(metadata):
            details = details._replace(metadata=(*metadata, ("covey-request-id", str(uuid.uuid4()))))
        began, timeout, options = time.monotonic(), details.timeout, _options(details.method)
        retry_until = began + min(REQUEST_ID_SECONDS, timeout or REQUEST_ID_SECONDS)
        is_repeatable = not options.write or options.route == options_pb2.ROUTE_LEADER or options.passes_request_id
        change = _find_change(options, request)
        if change or not is_repeatable:
            server = v1.ServerStub(grpc.intercept_channel(self._channel, self))
        if change:
            _check_version(server.GetServer(v1.GetServerRequest(with_covey_version=True), timeout=timeout,
                                            metadata=metadata), change)
        if not is_repeatable:  # a read finds a working member for its only attempt
            server.ListVersions(v1.ListVersionsRequest(), timeout=timeout, metadata=metadata)

        def attempt(sent: Any) -> Any:
            left = None if timeout is None else max(began + timeout - time.monotonic(), 0)
            return continuation(details._replace(timeout=left), sent)

        call = attempt(request)
        for pause in RETRY_SECONDS:
            if not call.done() or not _was_lost(call):  # waiting for a future would block its caller
                break
            had_no_leader = _had_no_leader(call)
            if self._check:
                self._check(had_no_leader, retry_until - time.monotonic())
            if not (is_repeatable or had_no_leader) or time.monotonic() + pause >= retry_until:
                break
            time.sleep(pause)
            call = attempt(_with_time_left(request, time.monotonic() - began))
        return call


def _with_end(requests: Iterable[Any]) -> Iterator[Any]:
    """Promises a final message in the first one, and adds it only if the program's input ends normally."""
    kind, field, ended = None, None, False
    for request in requests:
        if kind is None:
            kind, names = type(request), _field_names(request)
            if "explicit_end" in names:
                field = "end" if "end" in names else "close_stdin"
                first, request = request, kind(explicit_end=True)  # the program's message stays as it is
                request.MergeFrom(first)
        ended = ended or (field is not None and getattr(request, field))
        yield request
    if kind is not None and field is not None and not ended:
        yield kind(**{field: True})


class _MarkEnd(grpc.StreamUnaryClientInterceptor, grpc.StreamStreamClientInterceptor):  # type: ignore[misc]
    """Lets the server tell a complete upload or input from one that broke off."""

    def intercept_stream_unary(self, continuation: Any, details: Any, requests: Any) -> Any:
        return continuation(details, _with_end(requests))

    intercept_stream_stream = intercept_stream_unary
