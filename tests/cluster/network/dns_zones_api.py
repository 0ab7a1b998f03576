"""The API of DNS zones and records, from REST and from the three clients, with projects and restricted certificates."""
import concurrent.futures
import os

from dns_tools import KEY
from harness import certificate_body, client_certificate, main, refused, test
from host_cluster import HostCluster
from namespaces import inside

ZONES = "/1.0/network-zones"
ZONE = f"{ZONES}/c.test"
A = {"type": "A", "value": "192.0.2.1"}


def check_zones(rest):
    for name, text in (("", "Name is required"), ("/a", 'cannot start with "/"'), ("a.test.", "no final dot"),
                       ("a b.test", "only letters"), ("a" * 64, "at most 63"), ("a." * 127 + "a", "at most 253")):
        refused(400, text, rest.post, ZONES, {"name": name})
    error = refused(400, '"peers.a.key": it must be base64', rest.post, ZONES,
                    {"name": "c.test", "config": {"peers.a.key": KEY + "?"}})
    assert KEY not in error.text and rest.get(ZONES) == []
    rest.post(ZONES, {"name": "c.test", "description": "d", "config": {"user.a": "1", "user.b": "2"}})
    refused(409, "already exists", rest.post, ZONES, {"name": "C.test"})
    etag = rest.request("GET", ZONE).headers["ETag"]
    rest.patch(ZONE, {"config": {"user.a": "", "peers.a.key": KEY}}, headers={"If-Match": etag})
    refused(412, "ETag doesn't match", rest.put, ZONE, {}, headers={"If-Match": etag})
    refused(400, 'configuration key "nope"', rest.put, ZONE, {"config": {"nope": "1"}})
    assert rest.get(f"{ZONE}?reveal=peers.a.key") == {
        "name": "c.test", "description": "d", "config": {"user.b": "2", "peers.a.key": KEY}, "used_by": [],
        "project": "default"}
    rest.put(ZONE, {})
    assert (rest.get(ZONE)["config"], rest.get(ZONE)["description"]) == ({}, "")
    rest.post(ZONES, {"name": "0/25.2.0.192.in-addr.arpa"})
    assert rest.get(ZONES) == [f"{ZONES}/0%2F25.2.0.192.in-addr.arpa", ZONE]
    rest.delete(rest.get(ZONES)[0])


def check_records(rest):
    records = f"{ZONE}/records"
    refused(404, "Network zone not found", rest.post, f"{ZONES}/nope/records", {"name": "a"})
    alias = {"type": "CNAME", "value": "a.test."}
    for record, text in (({"name": "a.", "entries": [A]}, "Invalid record name"),
                         ({"name": "a.*"}, "Invalid record name"),
                         ({"name": "a", "config": {"b": "c"}}, 'Invalid config option "b"'),
                         ({"name": "a", "entries": [A, A | {"ttl": 5}]}, "entry 1: Duplicate record"),
                         ({"name": "a", "entries": [A | {"ttl": 1 << 31}]}, "ttl must be at most"),
                         ({"name": "a", "entries": [{"type": "AAAA", "value": "x"}]}, 'entry 0: Invalid value "x"'),
                         ({"name": "a", "entries": [A, A | {"type": "WKS"}]}, 'entry 1: Invalid type "WKS"'),
                         ({"name": "a", "entries": [A, alias]}, "only entry"),
                         ({"name": "@", "entries": [alias]}, "only entry"),
                         ({"name": "a", "entries": [A | {"value": f"192.0.2.{n}"} for n in range(101)]}, "at most 100"),
                         ({"name": "a", "config": {f"user.{n}": "x" * 60000 for n in range(5)}}, "larger than")):
        refused(400, text, rest.post, records, record)
    redirection = {"type": "DNAME", "value": "example.org."}
    for name, entry in (("old", redirection), ("x.new", A), ("xold", A)):
        rest.post(records, {"name": name, "entries": [entry]})
    for name, entry in (("a.b.OLD", A), ("New", redirection), ("@", redirection)):
        refused(400, "would be below the DNAME", rest.post, records, {"name": name, "entries": [entry]})
    for name in ("old", "x.new", "xold"):
        rest.delete(f"{records}/{name}")
    for name in ("www", "@", "*.apps"):
        rest.post(records, {"name": name, "description": "d", "entries": [A], "config": {"user.a": "1"}})
    refused(409, "already exists", rest.post, records, {"name": "WWW"})
    assert [rest.get(url)["name"] for url in rest.get(records)] == ["*.apps", "@", "www"]
    etag = rest.request("GET", f"{records}/www").headers["ETag"]
    rest.patch(f"{records}/www", {"config": {"user.b": "2"}}, headers={"If-Match": etag})
    refused(412, "ETag doesn't match", rest.put, f"{records}/www", {}, headers={"If-Match": etag})
    assert rest.get(f"{records}?recursion=1")[2] == {"name": "www", "description": "d", "entries": [A],
                                                     "config": {"user.a": "1", "user.b": "2"}}
    rest.put(f"{records}/www", {})
    assert rest.get(f"{records}/www") == {"name": "www", "description": "", "entries": [], "config": {}}
    rest.delete(f"{records}/www")
    refused(404, "Network zone record not found", rest.delete, f"{records}/www")


def check_networks(rest):
    def create(config):
        rest.post("/1.0/networks", {"name": "br0", "config": {"ipv4.address": "none", "ipv6.address": "none"} | config})
    for name in ("d.test", "10.in-addr.arpa"):
        rest.post(ZONES, {"name": name})
    for key, value, text in (("forward", "nope.test", "doesn't exist"), ("forward", "c.test,d.test", "Only one zone"),
                             ("forward", "10.in-addr.arpa", "is a reverse zone"),
                             ("reverse.ipv6", "10.in-addr.arpa", "does not end in ip6.arpa")):
        refused(400, text, create, {f"dns.zone.{key}": value})
        refused(404, "not found", rest.get, "/1.0/networks/br0")
    create({"dns.zone.forward": "c.test"})
    refused(400, "doesn't exist", rest.patch, "/1.0/networks/br0", {"config": {"dns.zone.forward": "nope.test"}})
    assert rest.get(ZONE)["used_by"] == ["/1.0/networks/br0"]
    refused(400, "Cannot delete a zone that is in use", rest.delete, ZONE)
    rest.delete("/1.0/networks/br0")
    for name in ("d.test", "10.in-addr.arpa"):
        rest.delete(f"{ZONES}/{name}")


def check_projects(member):
    admin = member.rest
    admin.post("/1.0/projects", {"name": "own", "config": {
        "features.networks": "true", "restricted": "true", "restricted.networks.zones": "x.test, own.test"}})
    admin.post("/1.0/projects", {"name": "sharing"})
    certificate = client_certificate("tenant")
    admin.post("/1.0/certificates", {"type": "client", "name": "tenant", "restricted": True,
                                     "projects": ["own", "sharing"], "certificate": certificate_body(certificate)})
    tenant = member.tls(cert=certificate)
    for name in ("test", "not-own.test"):
        refused(403, "restricted.networks.zones", tenant.post, f"{ZONES}?project=own", {"name": name})
    tenant.post(f"{ZONES}?project=own", {"name": "a.own.test"})
    url = f"{ZONES}/a.own.test?project=own"
    tenant.post(f"{ZONES}/a.own.test/records?project=own", {"name": "a"})
    refused(409, "already exists", admin.post, ZONES, {"name": "a.own.test"})
    assert tenant.get(f"{ZONES}?all-projects=true") == [url] and admin.get(f"{ZONES}?all-projects=true") == [url, ZONE]
    assert admin.get(f"{ZONES}?project=sharing") == [f"{ZONE}?project=sharing"]
    assert tenant.get(f"{ZONES}?project=sharing&recursion=1") == []
    refused(403, "features.networks.zones", tenant.post, f"{ZONES}?project=sharing", {"name": "s.test"})
    for method, path in (("GET", ZONE), ("PUT", ZONE), ("DELETE", ZONE), ("GET", f"{ZONE}/records"),
                         ("POST", f"{ZONE}/records"), ("PUT", f"{ZONE}/records/@"), ("DELETE", f"{ZONE}/records/@")):
        body = {"name": "new"} if method == "POST" else {} if method == "PUT" else None
        refused(403, "not authorized", tenant.call, method, path, body)
        for project in ("own", "sharing"):
            refused(404, "Network zone not found", tenant.call, method, f"{path}?project={project}", body)
    assert url in admin.get("/1.0/projects/own")["used_by"]
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda number: admin.post(f"{ZONES}?project=own", {"name": f"{number}.x.test"}), range(255)))
    refused(403, "at most 256 zones", tenant.post, f"{ZONES}?project=own", {"name": "x.test"})
    refused(400, "empty", admin.delete, "/1.0/projects/own")
    admin.delete("/1.0/projects/own?force=1")
    assert admin.get(f"{ZONES}?all-projects=true") == [ZONE]


def check_clients(member):
    def incus(*arguments, stdin="", **options):
        return member.run(["incus", *arguments], stdin=stdin, **options, env={
            "INCUS_SOCKET": os.path.join(member.dir, "unix.socket"), "INCUS_CONF": f"{member.test.dir}/incus"})

    def covey(*arguments, stdin="", **options):
        return member.covey(*arguments, stdin=stdin, **options)
    script = ("create z.test user.a=1", "set z.test user.b=2", "unset z.test user.a", "get z.test user.b",
              "list -f csv", "record create z.test r user.a=1", "record set z.test r user.b=2",
              "record unset z.test r user.a", "record get z.test r user.b",
              "record entry add z.test r A 192.0.2.1 --ttl 60",
              "record entry add z.test r TXT t", "record entry add z.test r TXT u",
              "record entry remove z.test r TXT t", "record list z.test -f csv", "record show z.test r",
              "record delete z.test r", "delete z.test")
    outputs = {client: [client("network", "zone", *line.split()).stdout for line in script]
               for client in (member.lxc, incus, covey)}
    assert "ttl: 60" in outputs[covey][-3]
    assert outputs[covey] == outputs[member.lxc] == outputs[incus], outputs
    covey("network", "zone", "record", "edit", "c.test", "@", stdin="entries:\n- {type: TXT, value: hi}\n")
    assert member.rest.get(f"{ZONE}/records/@")["entries"] == [{"type": "TXT", "value": "hi"}]
    result = covey("network", "zone", "record", "entry", "remove", "c.test", "@", "TXT", "no", check=False)
    assert "Couldn't find a matching entry" in result.stderr, result.stderr


@test(seconds=240)
def dns_zones_api():
    member = HostCluster(1)[1]
    events = member.events("lifecycle")
    check_zones(member.rest)
    check_records(member.rest)
    check_networks(member.rest)
    with inside(member):
        check_projects(member)
    check_clients(member)
    member.rest.delete(ZONE)
    for action, source in (("network-zone", ZONE), ("network-zone-record", f"{ZONE}/records/www")):
        for verb in ("created", "updated", "deleted"):
            expected = (f"{action}-{verb}", source)
            events.wait_for(lambda event, expected=expected: (event["metadata"]["action"],
                                                              event["metadata"]["source"]) == expected, 60, expected)


main()
