"""What a client writes is what it reads back, whatever it calls itself. compat/terraform compares with LXD."""

from harness import PASSWORD, Cluster, client_certificate, main, needs_covey, refused, test

CLIENTS = ("Go-http-client/1.1", "Incus 6.0.4", "python-requests/2.28")


def check_descriptions(member):
    rest, certificate = member.rest, client_certificate("ci")
    member.covey("config", "trust", "add", f"{certificate}.crt", "--name", "ci", "--description", "one",
                 "--restricted", "--projects", "default")
    record, = (one for one in rest.get("/1.0/certificates?recursion=1") if one["name"] == "ci")
    path = f"/1.0/certificates/{record['fingerprint']}"
    assert record.pop("description") == "one"
    for client in (rest, member.tls(certificate)):  # as LXD's clients do, which do not know the field
        client.put(path, record)
    rest.patch(path, {"name": "ci"})
    refused(403, "Only the certificate", member.tls(certificate).patch, path, {"description": "mine"})
    refused(400, "Description is longer", rest.patch, path, {"description": "x" * (1 << 20)})
    before = rest.request("GET", path)
    assert before.metadata["description"] == "one"
    rest.patch(path, {"description": "two"})
    refused(412, "ETag", rest.put, path, record, headers={"If-Match": before.headers["ETag"]})
    assert rest.get(path)["description"] == "two"
    member.covey("rpc", "Certificates/UpdateCertificate",
                 f'{{"fingerprint": "{record["fingerprint"]}", "update_mask": "description"}}')
    assert "description" not in rest.get(path)

    token = member.covey("config", "trust", "add", "--name", "laptop", "--description", "three").stdout.split()[-1]
    member.tls(client_certificate("laptop")).post("/1.0/certificates",
                                                  {"type": "client", "password": token, "description": "mine"})
    listed = rest.get("/1.0/certificates?recursion=1")
    assert [one["description"] for one in listed if "description" in one] == ["three"], listed


def put_back(member, changes, client="Go-http-client/1.1"):
    """Incus's library turns every value into text."""
    reply = member.rest.request("GET", "/1.0", headers={"User-Agent": client})
    config = {key: "true" if value is True else value for key, value in reply.metadata["config"].items()}
    member.rest.put("/1.0", {"config": config | changes},
                    headers={"If-Match": reply.headers["ETag"], "User-Agent": client})


def check_addresses(member):
    def shown():
        return member.rest.get("/1.0")["config"].get("core.metrics_address")
    put_back(member, {"core.metrics_address": member.host, "cluster.https_address": member.host})
    put_back(member, {"user.note": "one"})
    member.restart()
    assert shown() == member.host == member.rest.get("/1.0")["config"]["cluster.https_address"]
    assert member.tls(address=f"{member.host}:9100").request("GET", "/1.0").code == 200
    assert member.members()[member.name]["url"] == f"https://{member.address}"
    for value in (f"{member.host}:9100", member.host, ""):
        member.rest.patch("/1.0", {"config": {"core.metrics_address": value}})
        assert shown() == (value or None)


def check_hidden_key(member):
    for number, client in enumerate(CLIENTS):
        put_back(member, {"user.note": client}, client)
        stranger = member.tls(client_certificate(f"stranger{number}"))
        refused(403, "not authorized", stranger.post, "/1.0/certificates", {"type": "client", "password": "true"})
        stranger.post("/1.0/certificates", {"type": "client", "password": PASSWORD})
    put_back(member, {"core.trust_password": ""})
    refused(400, "stands for a hidden value", put_back, member, {"core.trust_password": "true"})
    put_back(member, {"core.trust_password": PASSWORD})


@test(120)
def read_back():
    needs_covey("LXD 5.0 has no descriptions of certificates")
    follower = Cluster(2).followers()[0]
    check_descriptions(follower)
    check_hidden_key(follower)
    check_addresses(follower)


main()
