"""A certificate that is restricted to projects stays restricted: for metrics, in placement explanations, with very many
projects, and after a join that failed."""
import os

from harness import Cluster, certificate_body, client_certificate, main, needs_covey, refused, test

MANY_PROJECTS = 280  # their names do not fit into the headers of a call


def trust(member, base, kind, projects):
    member.rest.post("/1.0/certificates", {"type": kind, "name": os.path.basename(base), "restricted": True,
                                           "projects": projects, "certificate": certificate_body(base)})
    return base


def metrics(cluster, first, second):
    source = {"type": "image", "fingerprint": cluster.import_image()}
    for project in ("default", "tenant"):
        first.rest.post(f"/1.0/instances?project={project}&target={first.name}", {"name": project, "source": source})
        first.rest.put(f"/1.0/instances/{project}/state?project={project}", {"action": "start"})
    base = trust(first, client_certificate("scraper"), "metrics", ["tenant"])
    for member in (first, second):
        client, path = member.tls(cert=base), f"/1.0/metrics?target={first.name}"
        for query in ("", "&project=tenant"):
            text = client.request("GET", path + query).body.decode()
            assert 'project="tenant"' in text and 'project="default"' not in text, text
        refused(403, "not authorized", client.get, path + "&project=default")
        refused(403, "not authorized", client.get, "/1.0/instances?project=tenant")


def placement(member):
    tenant = member.tls(cert=trust(member, client_certificate("tenant"), "client", ["tenant"]))
    request = {"name": "placed", "source": {"type": "none"}}
    dry_run, explanation = "/1.0/instances?project=tenant&dry-run=1", "/1.0/instances/placed/placement?project=tenant"

    def shown(answer):
        return [(one["instances"], one["why"]) for one in answer["members"]]

    whole, concealed = [(2, "has more instances"), (0, "chosen")], [(0, "another member was preferred"), (0, "chosen")]
    assert shown(member.rest.post(dry_run, request)) == whole
    assert shown(tenant.post(dry_run, request)) == concealed
    tenant.post("/1.0/instances?project=tenant", request)
    assert shown(member.rest.get(explanation)) == whole
    assert shown(tenant.get(explanation)) == concealed


def many_projects(cluster):
    names = [f"p{number:03}".ljust(60, "x") for number in range(MANY_PROJECTS)]
    for name in names:
        cluster[1].rest.post("/1.0/projects", {"name": name})
    base = trust(cluster[1], client_certificate("many"), "client", names)
    for member in cluster.members:
        client = member.tls(cert=base)
        assert len(client.get("/1.0/projects")) == MANY_PROJECTS
        client.post(f"/1.0/profiles?project={names[-1]}", {"name": member.name})
        refused(403, "not authorized", client.get, "/1.0/profiles")
        refused(403, "not authorized", client.post, "/1.0/projects", {"name": "more"})


def failed_join(cluster, first):
    joiner = cluster.add()
    base = os.path.join(joiner.dir, "server")
    path = "/1.0/certificates/" + joiner.rest.get("/1.0")["environment"]["certificate_fingerprint"]
    missing = [{"entity": "storage-pool", "name": "default", "key": "source", "value": f"{joiner.dir}/missing/source"}]
    trust(first, base, "client", ["tenant"])
    for kind in ("client", "metrics"):
        first.rest.delete(path)
        trust(first, base, kind, ["tenant"])
        before = first.rest.get(path)
        assert joiner.join(first, "token", check=False, member_config=missing).returncode != 0
        assert first.rest.get(path) == before
        refused(403, "not authorized", first.tls(cert=base).post, "/1.0/projects", {"name": "more"})
    joiner.join(first, "token")
    after = first.rest.get(path)
    assert (after["type"], after["restricted"], after["projects"]) == ("server", False, []), after


@test(180, cost="quick")
def restricted_certificates():
    needs_covey("placement explanations")
    cluster = Cluster(2)
    first, second = cluster
    shared = {"features.images": "false", "features.profiles": "false"}
    first.rest.post("/1.0/projects", {"name": "tenant", "config": shared})
    metrics(cluster, first, second)
    many_projects(cluster)
    if not cluster.single:
        placement(second)
        failed_join(cluster, first)


main()
