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
from pathlib import Path
from typing import Any, Callable, NamedTuple, Optional

import grpc
import yaml  # type: ignore
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from . import v1
from ._calls import intercept
from ._members import ClusterChannel

CONNECT_SECONDS = 3  # for each address
ENROLL_SECONDS = 30
OPTIONS = {"grpc.max_receive_message_length": -1, "grpc.enable_http_proxy": 0, "grpc.use_local_subchannel_pool": 1,
           "grpc.initial_reconnect_backoff_ms": 100, "grpc.max_reconnect_backoff_ms": 1000,
           "grpc.min_reconnect_backoff_ms": CONNECT_SECONDS * 1000,  # despite its name, the limit of one attempt
           "grpc.keepalive_time_ms": 10000, "grpc.keepalive_timeout_ms": 5000, "grpc.http2.ping_timeout_ms": 5000,
           "grpc.http2.max_pings_without_data": 0}


def connect(remote: Optional[str] = None, *, token: Optional[str] = None) -> grpc.Channel:
    """Connects to a remote of the `covey` command: by default its current one, and for "local" the local socket.

    With a `token` from `covey config trust add`, connects to the cluster that issued the token, and makes it trust this
    user's client certificate. The token can be passed again afterwards.

    The channel moves to another member when its member is lost or has no leader, and repeats blocking unary calls there
    if that is safe. A stream ends with UNAVAILABLE. If the client is restricted to one project, a request without
    `project` names that one.

    Raises ValueError for a bad argument, ConnectionError if no member is reachable, PermissionError if the client is
    not trusted or the token is refused, and grpc.RpcError for other failures of the cluster.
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
        if fields["client_name"] and isinstance(fields["addresses"], list) and fields["addresses"]:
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
    return intercept(grpc.insecure_channel(f"unix:{path}", list(OPTIONS.items())))


def _read_lines(path: Path) -> Optional[list[str]]:
    with contextlib.suppress(OSError, ValueError):
        return path.read_text().splitlines()
    return None


def _connect_cluster(config: Path, cluster: _Cluster, token: Optional[str]) -> grpc.Channel:
    # Two clusters may have the same certificate, so the name also depends on the address.
    digest = hashlib.sha256(cluster.addresses[0].encode()).hexdigest()[:16]
    stored = config / "members" / f"{cluster.fingerprint}-{digest}"
    lines = _read_lines(stored)
    members = lines[1:] if lines else []
    first, certificate = _reach(cluster.addresses + members, cluster.fingerprint)
    key, own = _identity(config)
    credentials = grpc.ssl_channel_credentials(certificate.public_bytes(serialization.Encoding.PEM), key, own)
    # gRPC for Python cannot compare fingerprints. The pinned certificate is its only root, under its own name.
    options = [*OPTIONS.items(), ("grpc.default_authority", _name(certificate))]

    def open_channel(addresses: list[str]) -> grpc.Channel:
        return grpc.secure_channel(_target(addresses), credentials, options)

    def store(version: str, addresses: list[str]) -> None:
        with contextlib.suppress(OSError):  # a read-only directory loses the list at the program's end
            _write(stored, "".join(f"{line}\n" for line in (version, *addresses)).encode(), os.replace)

    moving = ClusterChannel(open_channel, first, cluster.addresses, members, store)
    channel = intercept(moving, moving.check)
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(channel.close)
        moving.check(False, ENROLL_SECONDS)
        if v1.ServerStub(channel).GetServer(v1.GetServerRequest(), timeout=ENROLL_SECONDS).auth != "trusted":
            if token is None:
                raise PermissionError(f"{first} does not trust {config / 'client.crt'}")
            _redeem(channel, token)
            moving.check(False, ENROLL_SECONDS)
        on_failure.pop_all()
    return channel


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
        except (OSError, ValueError) as error:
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
        with contextlib.suppress(socket.gaierror, ValueError):  # the other members remain
            found |= {info[4][:2]: None for info in socket.getaddrinfo(*_split(address), type=socket.SOCK_STREAM)}
    if not any(":" in host for host, _ in found):
        return "ipv4:" + ",".join(f"{host}:{port}" for host, port in found)
    return "ipv6:" + ",".join(f"[{host if ':' in host else '::ffff:' + host}]:{port}" for host, port in found)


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
