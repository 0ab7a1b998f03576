"""Makes the seeds of the fuzz targets: seeds.py OUT. Messages are written here in protobuf's text form and encoded by protoc."""
import base64
import io
import hashlib
import json
import pathlib
import re
import shlex
import struct
import subprocess
import sys
import tarfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
OUT = pathlib.Path(sys.argv[1])

# As in types.h, in its order.
TYPES = ["covey.v1.Profile", "covey.v1.Instance", "covey.v1.Operation", "covey.v1.Event", "covey.v1.Image", "covey.v1.ServerInfo", "google.protobuf.Struct",
         "covey.internal.v1.RaftFrame"]

MESSAGES = {
    "covey.v1.Profile": 'name: "p" description: "d" config {key: "a.b" value: "1"} devices {key: "root" value {options {key: "type" value: "disk"}}} used_by: "/1.0/x"',
    "covey.v1.Instance": 'name: "c1" config {key: "limits.cpu" value: "2"}',
    "covey.v1.Operation": 'id: "11111111-1111-4111-8111-111111111111" class: "task" created_at {seconds: 1700000000 nanos: 5} status_code: 103 '
                          'resources {key: "instances" value {}} metadata {fields {key: "k" value {list_value {values {number_value: 1.5} values {null_value: NULL_VALUE}}}}}',
    "covey.v1.Event": 'type: "lifecycle" timestamp {seconds: -1} metadata {fields {key: "a" value {struct_value {fields {key: "b" value {bool_value: true}}}}}} number: 9',
    "covey.v1.Image": 'fingerprint: "abcd" size: 12 properties {key: "os" value: "busybox"}',
    "covey.v1.ServerInfo": 'config {fields {key: "core.https_address" value {string_value: "127.0.0.1:8443"}}}',
    "google.protobuf.Struct": 'fields {key: "n" value {number_value: 9007199254740993}} fields {key: "s" value {string_value: "\\303\\244"}}',
}

CONFIGURATION = struct.pack("<BQ", 1, 1) + struct.pack("<Q", 1) + b"127.0.0.1:1\0" + b"\1"
CONFIGURATION += bytes(-len(CONFIGURATION) % 8)
OCTAL = "".join("\\%03o" % b for b in CONFIGURATION)
FRAMES = [
    "request_vote {version: 2 term: 3 candidate_id: 7 last_log_index: 9 last_log_term: 2 pre_vote: true}",
    "request_vote_result {version: 2 term: 3 vote_granted: true features: 1 capacity: 10}",
    'append_entries {version: 1 term: 3 prev_log_index: 4 prev_log_term: 2 leader_commit: 4 entries {term: 3 type: 1 data: "12345678"} entries {term: 3 type: 2 data: "abcdefgh"}}',
    f'append_entries {{version: 1 term: 3 prev_log_index: 4 prev_log_term: 2 entries {{term: 3 type: 3 data: "{OCTAL}"}}}}',
    "append_entries_result {version: 1 term: 3 rejected: 5 last_log_index: 4}",
    'install_snapshot {version: 1 term: 3 last_index: 9 last_term: 3 configuration_index: 1 configuration {id: 1 address: "127.0.0.1:1" role: 1} '
    'offset: 0 size: 8 data: "12345678" sha256: "' + "x" * 32 + '"}',
    "timeout_now {version: 1 term: 3 last_log_index: 9 last_log_term: 3}",
    "read_probe {term: 3 round: 4}",
    "read_probe_result {term: 3 round: 4 ok: true}",
]

JSONS = {
    "covey.v1.Profile": {"name": "p", "description": None, "config": {"a": "1"}, "devices": {"root": {"type": "disk", "path": "/"}}, "used_by": []},
    "covey.v1.Instance": {"name": "c1", "config": {"limits.cpu": "2"}, "created_at": "2024-01-02T03:04:05.678Z", "ephemeral": True},
    "covey.v1.Operation": {"id": "x", "created_at": "0001-01-01T00:00:00Z", "status_code": 103, "resources": {"instances": ["/1.0/instances/a"]}, "metadata": {"a": [1, 1.5, None]}},
    "covey.v1.Event": {"type": "logging", "timestamp": "2024-01-02T03:04:05+02:00", "metadata": {"a": {"b": [True]}}},
    "covey.v1.Image": {"fingerprint": "ab", "size": 12, "properties": {"os": "x"}, "public": False},
    "covey.v1.ServerInfo": {"config": {"core.https_address": ":8443"}},
    "google.protobuf.Struct": {"n": 1e300, "m": -1, "s": "ä"},
}

METADATA = """architecture: x86_64
creation_date: 1700000000
expiry_date: 1800000000
properties: {os: busybox, release: "1", description: |
    text}
templates:
  /etc/hostname:
    when: [create, copy]
"""

PRESEED = """config:
  core.https_address: 10.0.0.1:8443
  images.auto_update_interval: 15
storage_pools:
- {name: data, driver: dir, config: {size: "10"}}
profiles:
- &p
  name: default
  devices:
    root: {path: /, pool: data, type: disk}
cluster:
  enabled: true
  server_name: n1
  cluster_certificate: |
    -----BEGIN CERTIFICATE-----
    MIIB
  member_config:
  - {entity: storage-pool, name: data, key: source, value: ~}
"""


def put(target, name, data):
    folder = OUT / target
    folder.mkdir(parents=True, exist_ok=True)
    (folder / name).write_bytes(data if isinstance(data, bytes) else data.encode())


def encode(message, text):
    files = [str(p.relative_to(ROOT / "proto")) for p in (ROOT / "proto/covey").rglob("*.proto")]
    return subprocess.run(["protoc", f"-I{ROOT / 'proto'}", "-I/usr/include", f"--encode={message}", *files, "google/protobuf/struct.proto"],
                          input=text.encode(), stdout=subprocess.PIPE, check=True).stdout


def number(value):
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


def signed(value):
    return number(value * 2 if value >= 0 else -value * 2 - 1)


def text(value):
    return b"\3" + number(len(value)) + value


def rowlog():
    """Bodies for the tables of fuzz_rowlog.c: (tables, operations, body)."""
    names = number(1) + b"t" + number(1) + b"w"
    integer, null = b"\1" + signed(5), b"\5"
    row = integer + b"\2" + struct.pack("<d", 1.5) + text(b"z") + b"\4" + number(2) + b"\0\1"
    yield 2, 1, names + b"\1\0" + signed(3) + row
    yield 2, 1, names + b"\2\0" + signed(1) + row
    yield 2, 1, names + b"\3\0" + signed(1) + signed(-9) + row
    yield 2, 2, names + b"\4\0" + signed(1) + b"\5\0" + signed(77)
    yield 2, 1, names + b"\1\1" + text(b"b") + integer + null
    yield 2, 1, names + b"\2\1" + text(b"a") + b"\1" + signed(1) + text(b"a") + b"\1" + signed(1) + null
    yield 2, 1, names + b"\4\1" + text(b"a") + b"\1" + signed(1)


def whole_entry(tables, count, body, kind=1):
    head = struct.pack("<IBBHQIIIIq", 0x31765943, kind, 1, 0, 1, 1, count, tables, len(body), 0)
    return head + body + bytes(-len(body) % 8)


def client_hellos():
    source = (ROOT / "tests/unit/server/client_hello_test.c").read_text()
    for name, body in re.findall(r"static const uint8_t (\w+)\[\] = \{(.*?)\};", source, re.S):
        data = bytes(int(x, 16) for x in re.findall(r"0x([0-9a-f]{2})\b", body))
        if len(data) > 100:
            yield name, data


def tarball(compression):
    """A unified image, small."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode=f"w:{compression}") as tar:
        for name, data in (("./metadata.yaml", METADATA.encode()), ("rootfs/etc/hostname", b"x\n"), ("rootfs/../up", b"")):
            info = tarfile.TarInfo(name)
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
    return out.getvalue()


def http(verb, path, body=b"", **headers):
    head = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
    return f"{verb} {path} HTTP/1.1\r\nHost: x\r\n{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


def ws_frame(opcode, data, final=True):
    """A client's WebSocket frame with an empty mask."""
    return bytes([opcode | 0x80 * final, 0x80 | len(data)]) + bytes(4) + data


def gateway():
    upgrade = dict(Connection="Upgrade", Upgrade="websocket", Sec_WebSocket_Version=13, Sec_WebSocket_Key="dGhlIHNhbXBsZSBub25jZQ==")
    part = 'Content-Disposition: form-data; name="{}"; filename="f"\r\n\r\nabc\r\n'
    form = ("--b\r\n" + part.format("metadata") + "--b\r\n" + part.format("rootfs") + "--b--\r\n").encode()
    yield "get", http("GET", "/1.0") + http("GET", "/1.0/profiles/p%2Fx?project=a%20b&recursion=1")
    yield "json", http("POST", "/1.0/profiles", b'{"name":"p","config":{"a":"b"},"devices":{"root":{"type":"disk"}}}')
    yield "patch", http("PATCH", "/1.0", b'{"config":{"user.a":"b"}}', If_Match="abc")
    yield "chunked", b"PUT /1.0 HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n{\"con\r\n8\r\nfig\":{}}\r\n0\r\n\r\n"
    yield "file", http("POST", "/1.0/images", b"abcdefgh", Content_Type="application/octet-stream", X_LXD_filename="f", X_LXD_properties="os=b%20x&a=b")
    yield "form", http("POST", "/1.0/images", form, Content_Type="multipart/form-data; boundary=b")
    yield "export", http("GET", "/1.0/images/two/export")
    yield "events", http("GET", "/1.0/events?type=lifecycle,operation", **upgrade) + b"\xff" + ws_frame(9, b"ping") + ws_frame(8, b"\x03\xe8")
    yield "stream", (http("GET", "/1.0/operations/3f1c8a52-0b1e-4d0c-9f8e-1a2b3c4d5e6f/websocket?secret=s3cret", **upgrade) + b"\xff" + ws_frame(1, b'{"command":"signal"}')
                     + ws_frame(2, b"ab", False) + ws_frame(0, b"c") + ws_frame(8, b""))
    yield "lengths", b"PUT /1.0 HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n" + http("GET", "/1.0")
    yield "pieces", (http("GET", "/1.0/operations/3f1c8a52-0b1e-4d0c-9f8e-1a2b3c4d5e6f/websocket?secret=s3cret", **upgrade) + b"\xff" + ws_frame(2, b"", False)
                     + 20 * (ws_frame(0, b"x", False) + ws_frame(9, b"")) + ws_frame(0, b"") + ws_frame(1, b"") + ws_frame(2, b"late"))


for i, kind in enumerate(TYPES):
    if kind in MESSAGES:
        put("codec_wire", kind, bytes([i]) + encode(kind, MESSAGES[kind]))
    if kind in JSONS:
        put("codec_json", kind, bytes([i]) + json.dumps(JSONS[kind]).encode())
for i, frame in enumerate(FRAMES):
    data = encode("covey.internal.v1.RaftFrame", frame)
    put("raft_wire", str(i), data)
    put("codec_wire", f"frame{i}", bytes([TYPES.index("covey.internal.v1.RaftFrame")]) + data)
for i, (tables, count, body) in enumerate(rowlog()):
    put("rowlog", f"body{i}", bytes([1, tables, count, 0]) + body)
    put("rowlog", f"entry{i}", b"\0" + whole_entry(tables, count, body))
put("rowlog", "schema", b"\0" + whole_entry(0, 0, b"SELECT 1", 2))
put("rowlog", "digest", b"\0" + whole_entry(0, 0, b"", 3))
for name, data in client_hellos():
    put("client_hello", name, data)
for key in ("server_name", "client_name"):
    token = json.dumps({key: "n1", "fingerprint": "ab" * 32, "addresses": ["127.0.0.1:8443", "[::1]:1"], "secret": "cd" * 32, "expires_at": "2030-01-01T00:00:00Z"})
    for target in ("token", "client_token"):
        put(target, key, token)
        put(target, key + "_base64", base64.b64encode(token.encode()))
put("metadata", "plain", METADATA)
put("metadata", "small", "architecture: amd64\ncreation_date: 1\n")
put("render", "value", '{{ config_get("a", "x")|default:"y"|upper }} {{ (1 + 2) * 3 }}{# note #}')
put("render", "if", '{% if config_get("b", "") == "" and not 1 %}a{% elif "x" in config.b %}b{% else %}c{% endif %}')
put("render", "for", '{%- for k, v in config %}{{ forloop.Counter }}{{ k }}{% empty %}-{% endfor %}{% set l = config.b|split:"," %}{{ l|join:";" }}')
put("preseed", "plain", PRESEED)
put("preseed", "alias", "a: &x [1, ~, true, 'q', 12:30, \"\\n\"]\nb: *x\n")
for i, command in enumerate(({"command": "window-resize", "args": {"width": "80", "height": "24"}}, {"command": "signal", "signal": 15})):
    put("exec_control", str(i), json.dumps(command))
for i, path in enumerate(("/1.0", "/1.0/instances/c1/state?project=default&recursion=2", "/1.0/containers/a%2Fb/exec", "/1.0/images/aliases/x/y?a=%C3%A4&a=+")):
    put("route", str(i), path)
for i, expression in enumerate(("name eq c1 and not status eq Running", "config.limits.cpu=2 or location eq n1", "a.b ne true")):
    put("filter", str(i), expression + "\n" + json.dumps({"name": "c1", "status": "Running", "config": {"limits.cpu": "2"}, "a": {"b": True}}))
for compression in ("", "gz", "xz"):
    put("archive", "tar" + compression, tarball(compression))
put("archive", "name", "./rootfs//a/../b/")
for name, data in gateway():
    put("gateway", name, data)
for size in (100, 4096):
    body = b"CVYBACKP" + struct.pack("<IIQQq", 1, 2, 7, 100, 1) + b"01234567-89ab-cdef-0123-456789abcdef".ljust(40, b"\0") + struct.pack("<Q", size)
    body += b"SQLite format 3\0".ljust(size, b"\0")
    put("backup", str(size), body + hashlib.sha256(body).digest())
for path in (ROOT / "tests/unit/starlark/programs").glob("*.star"):
    for i, piece in enumerate(path.read_bytes().split(b"\n---\n")):
        put("starlark", f"{path.stem}{i}", piece.replace(b"assert_eq(", b"x = list("))
put("starlark", "values", 'x = [1 << 70, -1.5e300, "\\n\\u00e9\\x00", b"\\xff", (1,), {"a": None, 2: True}, set([1]), range(3), "a".elems()]')
for kind in (6, 251, 252):
    question = b"\1z\4test\0" + struct.pack("!2H", kind, 1)
    soa = b"\xc0\x0c" + struct.pack("!2HIH", 6, 1, 0, 22) + bytes(22)
    opt = b"\0" + struct.pack("!2HIH", 41, 1232, 0, 0)
    mac = b"\x0bhmac-sha256\0" + struct.pack("!HI2H", 0, 1000, 300, 32) + bytes(32) + struct.pack("!3H", 1, 0, 0)
    tsig = b"\1z\6test_k\0" + struct.pack("!2HIH", 250, 255, 0, len(mac)) + mac
    put("dns_query", f"plain{kind}", struct.pack("!6H", 1, 0, 1, 0, 0, 0) + question)
    put("dns_query", f"full{kind}", struct.pack("!6H", 1, 0, 1, 0, 1, 2) + question + soa + opt + tsig)
for i, entry in enumerate(("A\n192.0.2.1", "MX\n10 mx.test.", 'TXT\n"a; b" c', 'CAA\n0 issue "x"', "TYPE999\n\\# 1 00",
                           "SSHFP\n1 1 00ff", 'HTTPS\n1 . alpn="h2"', "LOC\n52 22 23.0 N 4 53 32.0 E -2m",
                           "CERT\n0 1 1 AQID", "IPSECKEY\n1 1 2 192.0.2.1 AQID x", "APL\n1:192.0.2.0/24 !2:::1/128",
                           "HIP\n2 2001 AQID a.test.", 'NAPTR\n1 1 "u" "sip" "!a!b!" .', "TLSA\n3 1 1 00ff",
                           "RRSIG\nA 8 2 60 20260101000000 1 1 a.test. AQID", "NSEC3PARAM\n1 0 0 ab",
                           "SVCB\n1 a.test. mandatory=port port=1 ipv4hint=192.0.2.1 ech=AQID ipv6hint=::1 key9=x")):
    put("zone_entry", str(i), entry)
put("ovsdb", "rows", "\x03" + json.dumps({"id": 1, "error": None, "result": [{"rows": [
    {"_uuid": ["uuid", "u"], "ports": ["set", [1, 2]], "ids": ["map", [["key", "}\\"], ["b", "c"]]]}]}]}))
put("ovsdb", "failed", '\x00{"method":"echo"} {"id":2,"result":[{"error":"timed out","details":"d"}]}')
put("ovn_acl_log", "tcp", '2026-01-02T03:04:05.678Z|00012|acl_log(ovn_pinctrl0)|INFO|name="acl1-ingress-0", '
    "verdict=drop, severity=info, direction=to-lport: tcp,nw_src=10.0.0.2,nw_dst=10.0.0.3,tp_src=1,tp_dst=80")
INTERFACE = {"id": 1, "name": "eth0", "mac_address": "00:16:3e:00:00:01", "vlan": {"id": 5},
             "links": [{"id": 2, "subnet": {"id": 3}, "ip_address": "192.0.2.9"}]}
DEVICE = {"system_id": "abc123", "fqdn": "c1.maas", "interface_set": [INTERFACE]}
SPACES = [{"subnets": [{"id": 3, "name": "lan", "cidr": "192.0.2.0/24", "vlan": {"id": 5}}]}]
for i, answer in enumerate((INTERFACE, DEVICE, [DEVICE], {"capabilities": []}, "key s3cr3t", SPACES)):
    put("maas", str(i), json.dumps(answer))


def put_all(target, inputs):
    for i, data in enumerate(inputs):
        put(target, str(i), data)


def backup(*files):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, content in files:
            info = tarfile.TarInfo(f"backup/{name}")
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content.encode()))
    return out.getvalue().rstrip(b"\0") + bytes(1536)


def time_zone(rule):
    def block(time):
        return (b"TZif2" + bytes(15) + struct.pack("!6I", 0, 0, 0, 1, 2, 9) + time + b"\1"
                + struct.pack("!iBBiBB", 3600, 0, 0, 7200, 1, 4) + b"CET\0CEST\0")
    return block(struct.pack("!i", 1000)) + block(struct.pack("!q", 1000)) + f"\n{rule}\n".encode()


def scriptlet_frames(*frames):
    return b"".join(struct.pack("=I", len(frame)) + frame for frame in frames)


put_all("backup_index", [
    backup(("index.yaml", "name: c\nsnapshots: [a, b]\n"), ("snapshots/a/f", "a"), ("snapshots/b/f", "b"),
           ("container/backup.yaml", "container: {name: c, expanded_config: {}}\nsnapshots: [{name: a}]\n")),
    backup(("index.yaml", "optimized: true\noptimized_header: true\n"
            "config: {version: 2, instance: {name: c}, volumes: [{type: container, snapshots: []}]}\n"),
           ("optimized_header.yaml", "subvolumes: [{path: /}]\n"))])
put_all("command_line", ["list -c config:limits.cpu:CPU:8 devices:eth0.name --format=csv", "exec c1 -tn -- sh -c x",
                         "help cluster ls", "init --auto --network-port 1 --quiet=false", "storage volum"])
put_all("config_value", [
    "true", "12", "10GiB", "50%", "25ms/100ms", "0-3,5", "10Mbit", "300iops", "1d 12H", "*/5 1-3 * jan mon, @daily",
    "10.0.0.1/24", "fd00::1/64,fd00::2", "10.0.0.2-10.0.0.9", "[::1]:8443", "00:16:3e:00:00:01", "tcp:0.0.0.0:80-82,90",
    "both 1000 1000\nuid 10-19 20-29", "zstd -3 --long", "Europe/Berlin", "example.test", "https://example.test/a",
    "{{ creation_date|date:'2006-01-02' }}-%d", "lxc.cap.drop = a", "c2-m4", "0660", "2030-01-01T00:00:00Z"])
put_all("device", [options.replace(" ", "\n") for options in (
    "type=disk path=/ pool=p size=1GiB limits.read=1MB", "type=disk path=/a source=tmpfs: size=1MiB",
    "type=nic nictype=bridged parent=br0 hwaddr=00:16:3e:00:00:01 ipv4.routes=10.0.0.0/24 vlan.tagged=1,2",
    "type=nic nictype=routed ipv4.address=10.0.0.1,10.0.0.2", "type=unix-char path=/dev/x major=1 minor=3 mode=0600",
    "type=proxy listen=tcp:10.0.0.1:80-81 connect=tcp:10.0.0.2:90,91 nat=true",
    "type=proxy listen=unix:@a connect=unix:/b bind=instance", "type=usb vendorid=1a2b", "type=gpu pci=0000:01:00.0")])
put("discovery", "answer", f"covey-form! 1 8444 {'ab' * 16} node1")
put("form_preseed", "cluster", """passphrase: twenty characters or more
timeout: 60
hosts:
- {name: node1, address: "192.0.2.11:8443"}
- {name: node2, disk: /dev/x, wipe: true}
- {name: node3, storage_config: {size: 100GiB}}
network: {config: {ipv4.address: 10.42.0.1/20}}
config: {images.auto_update_interval: 12}
""")
put("form_preseed", "disks", "hosts: [{name: a}]\nstorage: {driver: lvm, disks: {path: /dev/a*, min_size: 5GiB}}\n")
put_all("migration", [
    encode("covey.internal.v1.lxd.Header",
           'form: 0 ids {users: true host: 100000 inside: 0 size: 65536} snapshot_names: "s" rsync {xattrs: true} '
           'snapshots {name: "s" config {key: "a" value: "b"} profiles: "p" architecture: 2 created_at: 1700000000 '
           'devices {name: "root" options {key: "type" value: "disk"}}} index: 1'),
    encode("covey.internal.v1.lxd.Outcome", 'success: false message: "no"'),
    json.dumps({"config": {"Volume": {"config": {"size": "1GiB"}, "subvolumes": ["a"]},
                           "VolumeSnapshots": [{"name": "s", "description": "d", "config": {}}]}})])
put("multipart", "two", 'multipart/form-data; boundary="b"\n--b\r\nA: b\r\n\r\none\r\n--b\r\n\r\ntwo\r\n--b--\r\n')
ADVERT = struct.pack("!6sBB16s", b"\2\0\0\0\0\x09", 4, 1, bytes([192, 0, 2, 1]))
NEIGHBOR_ADVERTISEMENT = struct.pack("!IHBB32xB7x16s", 6 << 28, 56, 58, 255, 136, bytes(range(16)))
put_all("neighbor_frames", [struct.pack("!HHBBH10x6s4s", 1, 0x800, 6, 4, operation, ADVERT[:6], bytes([192, 0, 2, 7])) + rest
                            for operation, rest in ((1, ADVERT), (2, b""))] +
        [NEIGHBOR_ADVERTISEMENT, NEIGHBOR_ADVERTISEMENT + bytes([253, 4]) + ADVERT + bytes(6)])
put_all("network_rules", map(json.dumps, [
    {"name": "a", "ingress": [{"action": "allow", "source": "10.0.0.0/8, @internal,@n/p,other", "protocol": "tcp",
                               "destination": "10.0.0.1-10.0.0.9", "destination_port": "80,90-99"}],
     "egress": [{"action": "drop", "destination": "fd00::/8", "protocol": "icmp6", "icmp_type": "1"}]},
    {"listen_address": "192.0.2.1", "config": {"target_address": "10.0.0.3"},
     "ports": [{"protocol": "udp", "listen_port": "80, 90-91", "target_port": "1-3", "target_address": "10.0.0.2"}]},
    {"listen_address": "192.0.2.1", "backends": [{"name": "b", "target_address": "10.0.0.2", "target_port": "8"}],
     "ports": [{"protocol": "tcp", "listen_port": "80-82", "target_backend": ["b"]}]}]))
PROXY_2 = b"\r\n\r\n\0\r\nQUIT\n"
put_all("proxy_header", ["PROXY TCP4 192.0.2.1 192.0.2.2 1234 8443\r\nGET", "PROXY TCP6 2001:db8::1 ::1 1 2\r\n",
                         "PROXY UNKNOWN\r\n", PROXY_2 + b"\x21\x11\0\x0c" + bytes(range(12)),
                         PROXY_2 + b"\x21\x21\0\x24" + bytes(range(36)), PROXY_2 + b"\x20\0\0\0"])
put_all("scriptlet_frames", [scriptlet_frames(b"L\1line\0", b"Q" + bytes([i]) + b"\1a\0", b"D" + bytes([i]) + b"a\0b\0")
                             for i in range(4)])
put("sftp", "all", struct.pack("!II4sIQ5IQI3s", 1, 4, b"/etc", 15, 9, 0, 0, 0o644, 1, 2, 0, 3, b"abc"))
ITEMS = {"meta": {"ftype": "lxd.tar.xz", "path": "a/m", "size": 1, "combined_squashfs_sha256": "ab" * 32},
         "root": {"ftype": "squashfs", "path": "a/r", "size": "2"}}
WHOLE = {"whole": {"ftype": "lxd_combined.tar.gz", "path": "w", "size": 3.0, "sha256": "cd" * 32}}
put("simplestreams", "debian", json.dumps({"products": {"p": {
    "aliases": "debian/12, debian/bookworm", "arch": "amd64", "os": "Debian", "requirements": {"cgroup": "v2"},
    "versions": {"20240131_07:42": {"items": ITEMS, "label": "x"}, "20240131.10": {"items": WHOLE}}}}}))
BLOB = {"digest": "sha256:" + "ab" * 32, "size": 7}
put_all("manifest", ['Bearer realm="https://a.test/token",service=a,scope="x\\"y"', *map(json.dumps, [
    {"schemaVersion": 2, "manifests": [BLOB | {"platform": {"os": "linux", "architecture": "arm", "variant": "v7"}}]},
    {"schemaVersion": 2, "config": BLOB | {"mediaType": "application/vnd.oci.image.config.v1+json"},
     "layers": [BLOB | {"mediaType": "application/vnd.oci.image.layer.v1.tar+gzip"}]},
    {"os": "linux", "architecture": "amd64", "created": "2024-01-31T07:42:00Z", "rootfs": {"diff_ids": [BLOB["digest"]]},
     "config": {"Entrypoint": ["a b"], "Cmd": ["c'"], "Env": ["A=1"], "User": "app:1", "WorkingDir": "srv",
                "StopSignal": "SIGRTMIN+3", "Volumes": {"/data": {}},
                "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 10 ** 9, "Retries": 2}}}])])
put_all("timezone", [time_zone("CET-1CEST,M3.5.0,M10.5.0/3"), time_zone("<+0545>-5:45"), time_zone("")])


def put_parsers(target, parsers):
    """Writes the inputs of each parser after the byte that selects it. The order is that of the target's table."""
    for selector, (parser, inputs) in enumerate(parsers.items()):
        for i, data in enumerate(inputs):
            put(target, f"{parser}-{i}", bytes([selector]) + (data if isinstance(data, bytes) else data.encode()))


def host_files(others, files):
    """The files of fake_host.h: `files` by the end of their path, and the content of all others."""
    return others + "".join(f"\f{name}\n{content}" for name, content in files.items())


def intercepted(call, *arguments):
    """A packet of liblxc's monitor, followed by the memory that arguments of type bytes point to."""
    memory, values = b"", []
    for argument in arguments:
        values.append(136 + len(memory) if isinstance(argument, bytes) else argument)
        memory += argument + b"\0" if isinstance(argument, bytes) else b""
    head = struct.pack("=QiiHHHxxQ", 0, 8, 9, 80, 24, 64, 0)
    return head + struct.pack("=QIIiIQ6Q", 1, 9, 0, call, 0, 0, *(values + [0] * 6)[:6]) + bytes(24) + memory


def netlink_link(flags, attributes):
    body = struct.pack("=BxHiII", 0, 1, 2, flags, 0)
    for kind, value in attributes.items():
        body += struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)
    return struct.pack("=IHHII", 16 + len(body), 16, 2, 1, 0) + body


PROC_STAT = "9 (init) S 8 9 9 0 -1 4194560 86 0 0 0 2 3 0 0 20 0 1 0 471100 2560000 224 18446744073709551615 0 0\n"
CGROUPS_1 = "".join(f"{i}:{name}:/lxc.payload.c1/init.scope\n" for i, name in enumerate(
    ["", "cpu,cpuacct", "memory", "blkio", "pids", "name=systemd"]))
CGROUPS_2 = "0::/lxc.payload.c1/system.slice/a:b.service\n"
ID_MAP = "         0    1000000       1000\n      1000       1000          1\n      1001    1001001      64535\n"
put_parsers("helper_input", {
    "status": ["Name:\tsh\nUmask:\t0022\nState:\tS (sleeping)\nTgid:\t90\nPid:\t91\nUid:\t1000000\t1000000\t1000000\t1000000\n"
               "Gid:\t1000000\t1000000\t1000000\t1000000\nGroups:\t1000004 1000027 \nNSpid:\t91\t7\n"
               "SigBlk:\t0000000000000000\nSigCgt:\t0000001000010002\nCapEff:\t000001ffffffffff\n"],
    "stat": [PROC_STAT, "a) R 1\nb"],
    "id_map": [ID_MAP],
    "cgroups": [host_files("1048576\n", {"/cgroup": CGROUPS_1, "/stat": PROC_STAT, "cgroup.controllers": "absent"}),
                host_files("4096\n", {"/cgroup": CGROUPS_2 + "1:name=a:/lxc.monitor.c1\n", "/stat": PROC_STAT, ".max": "max\n"})],
    "call": [intercepted(0, 2 ** 64 - 100, b"/dev/null", 0o20666, 0x103),
             intercepted(1, b"/upper/d", b"trusted.overlay.opaque", b"y", 1, 0),
             intercepted(2, b"/dev/sdb", b"/mnt", b"xfs", 1, b"noquota,logbufs=8"),
             intercepted(2, b"/dev/sdb", b"/mnt", b"vfat", 0, 0),
             intercepted(3, 5, struct.pack("=IIQQIIQ", 15, 2, 0, 0, 1, 128, 64), 40),
             intercepted(3, 8, struct.pack("=IIII", 3, 4, 6, 2), 16),
             intercepted(4, bytes(112)), intercepted(5, 0, 1, struct.pack("=i", 10))],
    "mount_options": ["noatime,data=ordered,subvol=/a=b,,errors=remount-ro", "ro,rtdev=/dev/sda"],
    "policy": ["2\ndenylist\nreject_force_umount\n[all]\nkexec_load errno 38\n# comment\n"
               "mknodat notify [2,8192,SCMP_CMP_MASKED_EQ,61440][3,0,SCMP_CMP_NE]\n[arm64]\nbpf trap [0,5,==]\n",
               "2\nallowlist\n[all]\nread\nwrite allow [0,2,<=]\nmount errno 1\n"],
    "netlink": [netlink_link(0x49, {3: b"lo\0", 4: struct.pack("=I", 65536)}) +
                netlink_link(0x1043, {3: b"eth0\0", 1: b"\0\x16\x3e\0\0\1", 5: struct.pack("=I", 7), 37: bytes(4),
                                      23: struct.pack("=25Q", *range(25))}) + struct.pack("=IHHIIi", 20, 3, 2, 1, 0, 0)],
    "acl": [struct.pack("<I", 2) + b"".join(struct.pack("<HHI", tag, 6, owner) for tag, owner in [
        (1, 0xFFFFFFFF), (2, 1000000), (2, 1001000), (4, 0xFFFFFFFF), (8, 1000050), (16, 0xFFFFFFFF), (32, 0xFFFFFFFF)])],
    "mount_points": [host_files("var/run/./data\nsrv//a/../b/c", {"var/run": "../run", "srv/b": "/run/data"}),
                     host_files("loop/x", {"loop": "loop"})],
    "log": ["lxc c1 20240102030405.678 WARN     conf - ../src/lxc/conf.c:lxc_map_ids:3621 - newuidmap is missing\n"
            "lxc c1 20240102030405.679 ERROR    start - ../src/lxc/start.c:start:2197 - Failed to exec \"/sbin/init\"\n"],
    "raw_lxc": [" lxc.cap.drop = sys_time", "# comment", "other=1"],
})

LEASES = ("4000000000 00:16:3e:00:00:01 192.0.2.10 c1 01:00:16:3e:00:00:01\n0 00:16:3e:00:00:02 192.0.2.11 * *\n"
          "duid 00:01:00:01:2d:00:00:01:00:16:3e:00:00:09\n"
          "4000000000 1040187393 2001:db8::10 c1 00:03:00:01:00:16:3e:00:00:01\n"
          "0 T7 2001:db8::11 c2 00:01:00:01:2d:00:00:02:00:16:3e:00:00:02\n")
MEMINFO = ("MemTotal:        8000000 kB\nMemFree:         5000000 kB\nMemAvailable:    7000000 kB\nCached:  900000 kB\n"
           "HugePages_Total:       4\nHugePages_Free:        1\nHugepagesize:       2048 kB\n")
NET_DEV = ("Inter-|   Receive                                                |  Transmit\n"
           " face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop\n"
           "  eth0:    1506      19    0    0    0     0          0         0      866      11    0    0 0 0 0 0\n")
USAGE_1 = host_files("4096\n", {
    "/cgroup": CGROUPS_1, "net/dev": NET_DEV, "meminfo": MEMINFO, "usage_all": "cpu user system\n0 1200 300\n1 5 0\n",
    "memory.stat": "cache 1\nhierarchical_memory_limit 268435456\ntotal_cache 8192\ntotal_inactive_file 1024\n",
    "_recursive": "254:0 Read 4096\n254:0 Write 0\n254:0 Sync 4096\nTotal 4096\n",
    "/proc/stat": "cpu  4705 356 584 3699176 23060 0 277 0 0 0\ncpu0 1 2 3 4 5 6 7 8 0 0\n"})
USAGE_2 = host_files("4096\n", {
    "/cgroup": CGROUPS_2, "net/dev": NET_DEV, "meminfo": MEMINFO, "memory.max": "max\n",
    "cpu.stat": "usage_usec 30\nuser_usec 20\nsystem_usec 10\n", "memory.stat": "anon 4096\nfile 8192\ninactive_file 0\n",
    "io.stat": "254:0 rbytes=4096 wbytes=0 rios=1 wios=0 dbytes=0 dios=0\n"})
PCI_LINK = "pci0000:00/0000:00:03.0/usb1/1-2"
IP_LINK = json.dumps([{"flags": ["BROADCAST", "UP"], "mtu": 1500, "address": "00:16:3e:00:00:01", "link": "eth1",
                       "linkinfo": {"info_data": {"id": 5}}, "stats64": {"rx": {"bytes": 1}, "tx": {"packets": 2}},
                       "addr_info": [{"family": "inet", "local": "192.0.2.1", "prefixlen": 24, "scope": "global"}]},
                      {"dst": "192.0.2.0/24"}, {"dst": "default"}])
put_parsers("daemon_input", {
    "leases": [LEASES, "absent"],
    "release": [LEASES],
    "metrics": [USAGE_1, USAGE_2, USAGE_2.encode().replace(b"eth0", b'e"\xff')],
    "usage": [USAGE_1, USAGE_2],
    "ids": [host_files(ID_MAP, {"/etc/subuid": "user:100000:65536\nroot:100000:1000\n0:101000:1000000\n",
                                "/etc/subgid": "0:100000:65536\n"}), ID_MAP, "root:1:9223372036854775807\n"],
    "os_release": ['PRETTY_NAME="Debian GNU/Linux 12 (bookworm)"\nNAME="Debian GNU/Linux"\n', "NAME='Gentoo'\n"],
    "resources": [host_files("1\n", {
        "/proc/meminfo": MEMINFO, "0/meminfo": "Node 0 MemTotal:  8000000 kB\nNode 0 HugePages_Total:     4\n",
        "cpuinfo": "processor\t: 0\nvendor_id\t: Acme\nmodel name\t: Acme 1\nflags\t\t: fpu hypervisor\n",
        "isolated": "1-3,0\n", "index0/size": "48K\n", "size": "2048\n", "block_size_bytes": "8000000\n",
        "vendor": "0x8086\n", "speed": "480\n", "link": PCI_LINK, "systemd/container": "absent"})],
    "nodes": [host_files("1\n", {"/dev": "189:1\n", "idVendor": "1a2b\n", "vendor": "0x1a2b\n", "ibdev": "0\n",
                                 "dev_port": "0\n", "uevent": "MAJOR=188\nMINOR=0\nDEVNAME=ttyUSB0\n", "link": PCI_LINK})],
    "mountinfo": [host_files("8:0\n", {"mountinfo": "20 1 0:5 / /proc rw - proc proc rw\n"
                                                    "21 1 0:40 /a /pool\\040b rw shared:1 - btrfs /dev/sda1 rw\n"}),
                  host_files("8:0\n", {"mountinfo": "21 1 0:40 / /pool rw - zfs tank/a rw,xattr\n",
                                       "zpool": "tank\t9G\t1M\n\t/dev/sda1\t9G\t-\n\t/pool.img\t1G\n"})],
    "interface": [host_files("1\n", {"ip": IP_LINK}),
                  host_files("absent", {"ip": IP_LINK, "vlan/eth0": ""}),
                  host_files("absent", {"ip": IP_LINK, "bonding": "", "mode": "802.3ad 4\n", "slaves": "eth1 eth2\n"})],
    "overlay": [host_files("", {
        "bridge": "00:00:00:00:00:00 dst 192.0.2.2 self permanent\n00:16:3e:00:00:02 master br0 static\n",
        "ip": "src 192.0.2.1 dst 192.0.2.2\n\tproto esp spi 0x00001001 reqid 4789 mode transport\n"
              "src 192.0.2.1 dst 192.0.2.2\n\tproto esp spi 0x00001000 reqid 4789 mode transport\n"})],
    "storage_tools": [host_files("", {
        "filesystems": "nodev\tproc\n\tbtrfs\n", "btrfs": "btrfs-progs v6.2\n", "zfs": "zfs-2.1.11-1\nzfs-kmod-2.1.11-1\n",
        "lvcreate": "  LVM version:     2.03.16(2) (2022-05-18)\n", "rbd": "ceph version 16.2.11 (0) pacific\n",
        "lvs": "  1073741824\n"})],
    "volume_marks": ["/dev/group/volume\next4\ndiscard\n", "ceph\nadmin\npool\nimage\next4\ndiscard\nnode1\n"],
    "restrictions": ["5, 1000-1999", "/srv/a/b", "/srv/, /"],
})

CEPH_LOCK = json.dumps([{"id": "covey-b", "locker": "client.4", "address": "192.0.2.2:0/1"}])
CEPH_DIRECTORY = json.dumps({"gone.covey-b": "2", "member.covey-b": "2", "containers/1": "covey-1 ext4 discard"})
CEPH_IMAGES = {
    "lock ls": CEPH_LOCK, "image-meta list": CEPH_DIRECTORY, " status": '{"watchers": [{"address": "192.0.2.2:0/1"}]}',
    "device list": '[{"name": "covey-1", "pool": "tank", "device": "/dev/rbd0"}, {"image": "covey-2"}]',
    "snap ls": '[{"name": "shared", "protected": "true"}]',
    " info": '{"snapshot_count": 1, "parent": {"image": "covey-0", "snapshot": "covey-1"}}'}
CEPH_POOL = {
    "pool ls": '["tank"]', " ls tank": '["covey-volumes", "covey-1", "covey-2", "covey-image-a", "other"]',
    "lock ls": CEPH_LOCK, "image-meta list": CEPH_DIRECTORY, "ceph-host": "a",
    " df": '{"pools": [{"name": "tank", "stats": {"stored": 4096, "max_avail": 8192}}]}'}
LARGEST = "9223372036854775807\n"
put_parsers("host_records", {
    "ceph_images": [host_files("a", CEPH_IMAGES), host_files("b", {"lock ls": CEPH_LOCK, "device map": "/dev/rbd0\n"}),
                    host_files("a", {"device list": '[{"name": "covey-1", "pool": "tank"}]'})],
    "ceph_pool": [host_files("covey-1 ext4 discard", CEPH_POOL),
                  host_files("", {" df": CEPH_POOL[" df"].replace("4096", LARGEST)})],
    "zfs": [host_files("tank/covey", {"-d 1": "tank\ntank/covey\n", " import": "   pool: tank\n  state: ONLINE\n",
                                      " used": "4096\n", " available": "8192\n", " referenced": "512\n"}),
            host_files("tank", {"zfs create": "absent", " used": LARGEST, " available": "1\n",
                                " referenced": LARGEST})],
    "zfs_clones": [host_files("", {" clones": "-\ntank/covey/2,tank/covey/3\n"})],
    "disks": [host_files("", {"blkid": "ext4\n", "losetup": "/dev/loop0\n", "findmnt": "/dev/rbd0[/rootfs]\n",
                              "lv_size": "  1073741824\n", "data_percent": "  12.50\n"}),
              host_files("", {"lv_size": LARGEST, "data_percent": "100.00\n"})],
    "isolated_ranges": [host_files("absent", {"a/idmap": "65536 65536", "b/idmap": "262144 65536"}), "131072 65536",
                        "1 " + LARGEST],
    "raft_names": ["0000000000000001-0000000000000007\n0000000000000001-0000000000000009\nopen-1\nmetadata1",
                   "open-1: segment has non-zero trail\nopen-2"],
    "watchdog_messages": ["until 5000\nc1\np_c2\n", "look", "again", "5000\n.c1\nkp_c2\n", "5000\n.c1\n\nk",
                          "until 5000\nrc1\n"],
    "watchdog_scan": [host_files(PROC_STAT, {})],
    "pid_file": [host_files("9\n", {"cmdline": "dnsmasq|--pid-file=/server.pid|-k|"}), "absent"],
    "counters": [host_files("", {"memory.current": "4096\n", "memory.peak": "8192\n", "memory.swap.current": "0\n",
                                 "pids.current": "3\n", "cpu.stat": "usage_usec 30\nuser_usec 20\n"}),
                 host_files("", {"memory.usage_in_bytes": "4096\n", "memory.memsw.usage_in_bytes": "8192\n",
                                 "cpuacct.usage": "30000\n"}),
                 host_files("", {"cpu.stat": "usage_usec " + LARGEST, "memsw.usage_in_bytes": LARGEST})],
    "inherited": ["7,8,12"],
    "controllers": ["cpuset cpu io memory pids\n"],
    "cpu_list": ["0-3,5,2-7", "0-0", "2"],
    "apparmor": ["  mount fstype=nfs,\n# comment\n\n\tdeny /x r,"],
    "device_records": ["10:224 253:65536", "00:16:3e:00:00:01,192.0.2.9,[fd00::9],c1\n"],
    "sql": ["/* a */ -- b\n; PRAGMA main.table_info(nodes)", "pragma foreign_keys = on;",
            "INSERT OR ROLLBACK INTO [t] VALUES ('or rollback', \"a\")"],
    "log_context": ['instance=c1 error="a "b" c" n=3 plain text'],
    "lists": ["logging,lifecycle", "config,device", "br1, br0 ,", "192.0.2.1, ::1,0.0.0.0"],
    "instance_type": ["c2-m0.5", "t2.micro", host_files("big", {"types": "small=c1-m1, own:big=c8-m32"})],
    "operation_url": ["https://192.0.2.1:8443/1.0/operations/1?project=p", "https://[fd00::1]:8443/1.0/operations/1"],
})


def command_line(line, files=None):
    return host_files("\n".join(shlex.split(line)), files or {})


def command_lines():
    """Each command of the CLI with as many arguments as it needs, alone and with each of its own flags."""
    cli = ROOT / "client/cli"
    flags = {key: f" --{name}" + ("" if value == "NULL" else "=1") for key, name, value in
             re.findall(r'\{"([^"]+)",\s+"([^"]+)",\s+[^,]+,\s+(NULL|")', (cli / "flags.c").read_text())}
    table = "".join(path.read_text() for path in sorted((cli / "table").glob("*.inc")))
    rows = re.findall(r'^\{"([^"]+)",\s+"[^"]*",\s+(?:"[^"]*"\s*)+,\s+(\d+),\s+-?\d+,\s+"?([a-z,-]*)',
                      table, re.MULTILINE)
    assert flags and rows
    return [command_line(path + " c1" * int(count) + flag) for path, count, keys in rows
            for flag in ["", *(flags[key] for key in keys.split(",") if key in flags)]]


CLIENT_CONFIGURATION = {"config.yml": "default-remote: local\nremotes: {r: {addr: 'a:1'}}\n"
                                      "aliases: {l: list -c ns, 'a b': 'exec @ARG2@ @ARGS@ -- x@ARG1@'}\n"}
put_parsers("client_input", {
    "command": command_lines() + [command_line(line) for line in [
        "launch local:debian/12 c2 -c limits.cpu=2 -d root,size=1GiB -d d,type=disk -p p -n br0 -s pool -t c2-m4",
        "copy c1/snap0 local:c2 -c a=b -d eth0,name=e --target m", "move c1 local:c2 --target @group",
        "list local: status=running u.a=b -c nsm,config:user.a:A:5,devices:eth0.type -f csv",
        "config set local:c1 user.a=b user.c=-", "config set core.a b", "config get c1/snap0 user.a",
        "config device add c1 d disk path=/a", "config device override c1 root size=1GiB",
        "exec c1 --env A=b --user 1 --group 2 --cwd / --mode auto -- ls", "stop c1 --timeout 5",
        "file push - c1/a/../b/ --uid 1 --gid 2 --mode 0644", "file pull -p c1/etc/a b/c", "file delete local:c1/a",
        "file mount c1/srv /mnt", "rename c1/snap0 c1/snap1", "restore c1 c1/snap0", "delete c1/snap0 c2",
        "image import https://192.0.2.1/a local: os=Debian --alias a", "image list images: os=d -c lf",
        "image copy images:debian/12 local: --alias d", "image alias list local: deb", "publish c1/snap0 local: a=b",
        "storage volume copy pool/v/snap0 local:other/w", "storage volume rename pool custom/v/a v/b",
        "storage volume list pool type=custom 'name=a b'", "storage volume attach pool custom/v c1 d /mnt",
        "network acl rule add a ingress action=allow source=192.0.2.0/24", "network peer create n p project/m a=b",
        "network forward port add n 192.0.2.1 tcp 80,81-82 192.0.2.9 8080", "profile assign c1 a,b",
        "network load-balancer port add n 192.0.2.1 tcp 80 a,b",
        "network zone record entry add z r A 192.0.2.1 --ttl 60",
        "cluster role add m a,b", "remote add n https://[fd00::1]:8443/ --accept-certificate", "remote set-url r a:",
        "query r:/1.0?a=b", "top --delay 2", "monitor --type logging", "admin sql global 'SELECT 1'",
        "rpc Profiles/UpdateProfile '{\"name\": \"p\"}' --mask name,config --timeout 5",
        "admin migrate-from r: --pool a=b --network c=d --timeout 5", "__complete -- config set c1 limits.",
        "admin init --auto --storage-backend btrfs --storage-create-loop 5 --network-address ::1 --network-port 1"]] + [
        command_line("storage info pool", {"url": "/1.0/storage-pools/p/volumes/custom/a%20b?project=p&target=m"}),
        command_line("profile show p", {"error": "Fetch profile: Profile not found"}),
        command_line("profile edit p", {"stdin": "config: {a: b}\n"}),
        command_line("remote list", CLIENT_CONFIGURATION),
        command_line("admin init", {"stdin": "yes\n[fd00::1]:8443\n[host\n"}),
        command_line("admin init", {"stdin": "yes\n192.0.2.1\nno\nm1\nno\nno\nno\nno\nno\nyes\nyes\n"}),
        command_line("admin init", {"stdin": "yes\n192.0.2.1\nyes\nno\nm1\n192.0.2.2\n"}),
        command_line("admin init", {"stdin": "yes\n192.0.2.1\nyes\nyes\ne30=\n"}),
        command_line("admin init --auto --storage-backend="),
        command_line("admin init", {"stdin": "no\nyes\np\nbtrfs\nyes\nno\n5GiB\nno\nyes\nbr9\n192.0.2.1/24\nyes\nnone\n"
                                             "yes\n::1\n8443\na\na\nyes\nyes\n"})],
    "alias": [command_line(line, CLIENT_CONFIGURATION) for line in ["-q l c1", "a b one two three", "shell c1"]],
    "filters": [command_line(line) for line in [
        "c status=stopped,running u.a=b", "ipv4=192.0.2.0/25 ipv6=fd00::9 'c[\\d]'", "os=Deb.an debian ab name=^c"]],
    "values": ["192.0.2.1:8443", "[fd00::1]:22", "node-1", "2026-01-02T03:04:05Z"],
})
put_all("qemu_agent", [b'\0{"return": 1}\n\xff{"return": 7}\n' + json.dumps(answer).encode() + b"\n" for answer in [
    {"error": {"class": "GenericError", "desc": "failed"}},
    {"return": [{"name": "eth0", "hardware-address": "00:16:3e:00:00:01", "statistics": {"rx-bytes": 2 ** 64 - 1},
                 "ip-addresses": [{"ip-address": "10.0.0.2", "prefix": 24}, {"ip-address": "fe80::1%6"}]}]}]])
put_parsers("agent_link", {
    "bytes": [bytes(20) + b"covey-agent-link" + struct.pack("<IIQQ", 1, 1, 7, 0), struct.pack("<III", 2, 0, 3) + b"abc"],
    "frames": [b"\1\x80\0\x0a\1guest-api\2\x80\0\3GET\4\x80\0\0\5\x80\0\0", b"\2\0\1\xff" * 20 + b"\3\0\0\4\0\0\0\0"],
    "answers": [json.dumps(answer) + "\n" for answer in [
        {"error": "failed", "code": 5},
        {"processes": 1, "network": {"eth0": {"hwaddr": "0:1", "counters": dict.fromkeys("abcdefgh", 1),
                                              "addresses": [{"family": "inet6", "address": "fd00::1"}]}}},
        {"cpu": [["0", "user", 1]], "filesystem": [["/dev/sda", "ext4", "/", 1, 2, 3]], "processes": [[1]]},
        {"type": "file", "size": 1, "uid": 0, "gid": 0, "mode": 420, "modified_s": 1, "modified_ns": 0}]] + ["a\0b\0"],
})
