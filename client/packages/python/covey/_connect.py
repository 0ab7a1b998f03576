"""Opens a channel to a server or a cluster. ../../README.md describes the steps, which all packages share."""
import base64
import contextlib
import datetime
import hashlib
import json
import os
import socket
import ssl
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator, NamedTuple, Optional, Sequence

import grpc
import yaml  # type: ignore
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from . import v1  # type: ignore[attr-defined]

CONNECT_SECONDS = 3  # for each address
DISCOVERY_SECONDS = 5
ENROLL_SECONDS = 30
RETRY_SECONDS = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2)
REQUEST_ID_SECONDS = 540  # the cluster remembers a request ID for ten minutes
RETRIED = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN)
OPTIONS = {"grpc.max_receive_message_length": -1, "grpc.enable_http_proxy": 0,
           "grpc.initial_reconnect_backoff_ms": 100, "grpc.max_reconnect_backoff_ms": 1000,
           "grpc.min_reconnect_backoff_ms": CONNECT_SECONDS * 1000,  # despite its name, the limit of one attempt
           "grpc.keepalive_time_ms": 10000, "grpc.keepalive_timeout_ms": 5000, "grpc.http2.ping_timeout_ms": 5000,
           "grpc.http2.max_pings_without_data": 0}


def connect(remote: Optional[str] = None, *, token: Optional[str] = None) -> grpc.Channel:
    """Connects to a remote of the `covey` command: by default its current one, and for "local" the local socket.

    With a `token` from `covey config trust add`, connects to the cluster that issued the token, and makes it trust this
    user's client certificate. The token can be passed again afterwards.

    The channel moves to another member when its member is lost, and repeats blocking unary calls there. A stream ends
    with UNAVAILABLE. Raises ValueError for a bad argument, ConnectionError if no member is reachable, PermissionError
    if the client is not trusted or the token is refused, and grpc.RpcError for other failures of the cluster.
    """
    if token is not None and remote:
        raise ValueError("pass a remote or a token, not both")
    config = Path(os.environ.get("COVEY_CONF") or
                  Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config", "covey"))
    cluster = _read_token(token) if token is not None else _read_remote(config, remote)
    return _connect_cluster(config, cluster, token) if cluster else _connect_local()


class _Cluster(NamedTuple):
    addresses: list[str]
    fingerprint: str


def _read_token(token: str) -> _Cluster:
    with contextlib.suppress(ValueError, KeyError, TypeError):
        fields = json.loads(base64.b64decode(token))
        if fields["client_name"] and isinstance(fields["addresses"], list):
            return _Cluster(fields["addresses"], bytes.fromhex(fields["fingerprint"]).hex())
    raise ValueError("the token is not one that `covey config trust add` printed")


def _read_remote(config: Path, name: Optional[str]) -> Optional[_Cluster]:
    path = config / "config.yml"
    settings = yaml.load(path.read_bytes(), yaml.BaseLoader) or {} if path.exists() else {}
    name = name or settings.get("default-remote") or "local"
    if name == "local":
        return None
    remote = settings.get("remotes", {}).get(name)
    if not remote:
        raise ValueError(f'the remote "{name}" does not exist in {path}')
    if remote.get("protocol") != "grpc" or remote.get("auth_type") == "oidc":
        raise ValueError(f'the remote "{name}" must be a covey server that trusts a client certificate')
    certificate = x509.load_pem_x509_certificate((config / "servercerts" / f"{name}.crt").read_bytes())
    return _Cluster([remote["addr"]], certificate.fingerprint(hashes.SHA256()).hex())


def _connect_local() -> grpc.Channel:
    path = os.path.abspath(os.path.join(os.environ.get("COVEY_DIR") or "/var/lib/covey", "grpc.socket"))
    with socket.socket(socket.AF_UNIX) as probe:  # gRPC would report a failure only at the first call
        probe.settimeout(CONNECT_SECONDS)
        try:
            probe.connect(path)
        except OSError as error:
            raise ConnectionError(f"cannot connect to {path}: {error}") from error
    return grpc.intercept_channel(grpc.insecure_channel(f"unix:{path}", list(OPTIONS.items())), _Retry(),
                                  _MarkEnd())


def _connect_cluster(config: Path, cluster: _Cluster, token: Optional[str]) -> grpc.Channel:
    cache = config / "members" / cluster.fingerprint
    known = cluster.addresses + (cache.read_text().split() if cache.exists() else [])
    first, certificate = _reach(known, cluster.fingerprint)
    key, own = _identity(config)
    credentials = grpc.ssl_channel_credentials(certificate.public_bytes(serialization.Encoding.PEM), key, own)
    # gRPC for Python cannot compare fingerprints. The pinned certificate is its only root, under its own name.
    options = [*OPTIONS.items(), ("grpc.default_authority", _name(certificate))]

    def open_channel(addresses: list[str]) -> grpc.Channel:
        channel = grpc.secure_channel(_target(addresses), credentials, options)
        return grpc.intercept_channel(channel, _Retry(), _MarkEnd())

    with open_channel([first, *known]) as channel:
        server = v1.ServerStub(channel).GetServer(v1.GetServerRequest(), timeout=ENROLL_SECONDS)
        if server.auth != "trusted":
            if token is None:
                raise PermissionError(f"{first} does not trust {config / 'client.crt'}")
            _redeem(channel, token)
        members = _discover(channel, cluster.addresses)
    if members:
        with contextlib.suppress(OSError):  # a read-only directory only loses the cache
            _write(cache, "".join(f"{address}\n" for address in members).encode(), os.replace)
    return open_channel([first, *(cluster.addresses + members if members else known)])


def _redeem(channel: grpc.Channel, token: str) -> None:
    request = v1.CreateCertificateRequest(type="client", trust_token=token.strip())
    try:
        v1.CertificatesStub(channel).CreateCertificate(request, timeout=ENROLL_SECONDS)
    except grpc.RpcError as error:
        if error.code() not in (grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.FAILED_PRECONDITION):
            raise
        raise PermissionError(f"the cluster has refused the token ({error.details()}); a token works for one client "
                              "and may expire, so get a new one with `covey config trust add`") from None


def _split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def _reach(addresses: list[str], fingerprint: str) -> tuple[str, x509.Certificate]:
    """The first address that presents the pinned certificate, and that certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    failures = []
    for address in dict.fromkeys(addresses):
        try:
            with socket.create_connection(_split(address), CONNECT_SECONDS) as plain, context.wrap_socket(plain) as tls:
                presented = tls.getpeercert(binary_form=True) or b""
            if hashlib.sha256(presented).hexdigest() == fingerprint:
                return address, x509.load_der_x509_certificate(presented)
            failures.append(f"{address}: its certificate is not the cluster's")
        except OSError as error:
            failures.append(f"{address}: {error}")
    raise ConnectionError("no member is reachable: " + "; ".join(failures))


def _name(certificate: x509.Certificate) -> str:
    with contextlib.suppress(x509.ExtensionNotFound):
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        for address in names.get_values_for_type(x509.IPAddress):
            return f"[{address}]" if address.version == 6 else str(address)
        for name in names.get_values_for_type(x509.DNSName):
            return name.replace("*", "covey")
    return "".join(str(part.value) for part in certificate.subject.get_attributes_for_oid(x509.OID_COMMON_NAME)[:1])


def _target(addresses: list[str]) -> str:
    """A list of addresses must be of one family, so IPv4 addresses are mapped if there are others."""
    found: dict[tuple[Any, ...], None] = {}
    for address in addresses:
        with contextlib.suppress(socket.gaierror):  # the other members remain
            found |= {info[4][:2]: None for info in socket.getaddrinfo(*_split(address), type=socket.SOCK_STREAM)}
    if not any(":" in host for host, _ in found):
        return "ipv4:" + ",".join(f"{host}:{port}" for host, port in found)
    return "ipv6:" + ",".join(f"[{host if ':' in host else '::ffff:' + host}]:{port}" for host, port in found)


def _discover(channel: grpc.Channel, given: list[str]) -> list[str]:
    """The addresses of all members; none for a single server, or if the cluster cannot list them now."""
    server = v1.ServerStub(channel)
    try:
        if not server.GetServer(v1.GetServerRequest(), timeout=DISCOVERY_SECONDS).environment.server_clustered:
            return []
        listed = v1.ClusterStub(channel).ListMembers(v1.ListMembersRequest(recursion=1), timeout=DISCOVERY_SECONDS)
    except grpc.RpcError:
        return []
    members = {member.server_name: member.url.removeprefix("https://") for member in listed.members}
    if set(given) <= set(members.values()):
        return list(members.values())
    # The members may have other addresses for clients than for each other.
    calls = [server.GetServer.future(v1.GetServerRequest(target=name), timeout=DISCOVERY_SECONDS) for name in members]
    return [address for call, internal in zip(calls, members.values())
            for address in (not call.exception() and call.result().environment.addresses or [internal])]


def _write(path: Path, data: bytes, publish: Callable[[str, Path], None]) -> None:
    """Writes a private file atomically. With os.link as `publish`, an existing file stays."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent) as directory, contextlib.suppress(FileExistsError):
        descriptor, name = tempfile.mkstemp(dir=directory)
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(descriptor)
        publish(name, path)


def _identity(config: Path) -> tuple[bytes, bytes]:
    """The key and the certificate of the `covey` command, which are created if they are missing."""
    key_path, path, pem = config / "client.key", config / "client.crt", serialization.Encoding.PEM
    if not path.exists():
        key: Any = ec.generate_private_key(ec.SECP384R1())
        _write(key_path, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
               os.link)
        key = serialization.load_pem_private_key(key_path.read_bytes(), None)  # another process may have been first
        name = x509.Name([x509.NameAttribute(x509.OID_COMMON_NAME, "covey client")])
        start = datetime.datetime.now(datetime.timezone.utc) - datetime.timedelta(hours=1)
        builder = (x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
                   .serial_number(x509.random_serial_number())
                   .not_valid_before(start).not_valid_after(start + datetime.timedelta(days=3652)))
        _write(path, builder.sign(key, hashes.SHA384()).public_bytes(pem), os.link)
    return key_path.read_bytes(), path.read_bytes()


def _was_lost(call: Any) -> bool:
    """gRPC cancels, without a reason, the calls that a stopping daemon has not begun."""
    was_dropped = call.code() == grpc.StatusCode.CANCELLED and call.details() in ("", "CANCELLED")
    return was_dropped or call.code() in RETRIED


class _Retry(grpc.UnaryUnaryClientInterceptor):  # type: ignore[misc]
    """All attempts carry one request ID, so the cluster applies a write only once."""

    def intercept_unary_unary(self, continuation: Any, details: Any, request: Any) -> Any:
        metadata: Sequence[tuple[str, Any]] = details.metadata or ()
        if "covey-request-id" not in dict(metadata):
            details = details._replace(metadata=(*metadata, ("covey-request-id", str(uuid.uuid4()))))
        began, timeout = time.monotonic(), details.timeout
        call = continuation(details, request)
        for pause in RETRY_SECONDS:
            if not call.done() or not _was_lost(call):  # waiting for a future would block its caller
                break
            elapsed = time.monotonic() + pause - began
            if elapsed >= min(REQUEST_ID_SECONDS, timeout or REQUEST_ID_SECONDS):
                break
            if timeout is not None:
                details = details._replace(timeout=timeout - elapsed)
            time.sleep(pause)
            call = continuation(details, request)
        return call


def _with_end(requests: Iterable[Any]) -> Iterator[Any]:
    """Promises a final message in the first one, and adds it only if the program's input ends normally."""
    kind, field, ended = None, None, False
    for request in requests:
        if kind is None:
            kind, names = type(request), getattr(getattr(request, "DESCRIPTOR", None), "fields_by_name", ())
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
