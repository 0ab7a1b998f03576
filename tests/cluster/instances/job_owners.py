"""Whoever meets a busy instance learns who holds it, as far as that client may know."""
from hanging_guests import SECONDS, await_end, hang_in
from harness import Cluster, certificate_body, client_certificate, main, needs_covey, test, wait_until

STOP = {"action": "stop", "timeout": 1}


def metrics(member):
    return member.rest.request("GET", "/1.0/metrics").body.decode()


def create_tenant(member, project):
    base = client_certificate("tenant")
    member.rest.post("/1.0/certificates", {"type": "client", "certificate": certificate_body(base), "name": "tenant",
                                           "restricted": True, "projects": [project]})
    return member.tls(base)


@test(200, cost="costly")
def job_names_its_owner():
    needs_covey("its jobs")
    (member,) = cluster = Cluster(1)
    cluster.import_image()
    member.covey("project", "create", "shop", "-c", "features.images=false", "-c", "features.profiles=false")
    member.covey("launch", "busybox", "c1")
    member.covey("launch", "busybox", "c2", "--project", "shop")
    tenant = create_tenant(member, "shop")
    restart = hang_in(member, "c1", "restart")
    stop = member.rest.put("/1.0/instances/c1/state", STOP, wait=False)["id"]

    holder, waiter = wait_until(lambda: len(jobs := member.rest.get("/1.0/jobs")) == 2 and jobs, SECONDS, "two jobs")
    assert (holder["operation"], holder["caller"], holder["may_cancel"]) == (restart, "root", True), holder
    assert holder["claims"] == [{"kind": "restart", "project": "default", "pool": "", "name": "c1"}], holder
    assert (waiter["operation"], waiter["waiting"], waiter["blocked_by"]) == (stop, True, holder["id"]), waiter
    assert f"operation {restart}" in member.covey("operation", "list").stdout
    assert len(member.covey("operation", "list", "-f", "csv").stdout.splitlines()[0].split(",")) == 7
    assert f"c1,restart,RUNNING,{restart},root," in member.covey("operation", "list", "--jobs", "-f", "csv").stdout
    assert tenant.get("/1.0/jobs?all-projects=true") == []

    error = await_end(member, stop)["err"]
    assert error.startswith(f'Instance is busy running a "restart" operation; operation {restart} of root'), error
    assert f'"covey operation delete {restart}"' in error, error
    assert f"holder_operation={restart}" in member.log_tail(200)
    wait_until(lambda: "covey_jobs_refused_total 1" in metrics(member), SECONDS, "the metrics", every=1)
    assert 'covey_jobs_running{object="instance",kind="restart"} 1' in metrics(member)

    # An evacuation belongs to no project, so the tenant learns only that some job waits.
    own = hang_in(member, "c2", "restart", project="shop")
    evacuation = member.rest.post(f"/1.0/cluster/members/{member.name}/state", {"action": "evacuate", "mode": "stop"},
                                  wait=False)["id"]
    holder, waiter = wait_until(lambda: len(jobs := tenant.get("/1.0/jobs?project=shop")) == 2 and jobs, SECONDS,
                                "the wait of the evacuation")
    assert holder["operation"] == own and waiter["blocked_by"] == holder["id"], (holder, waiter)
    assert (waiter["operation"], waiter["description"], waiter["caller"]) == ("", "", ""), waiter
    assert evacuation in [job["operation"] for job in member.rest.get("/1.0/jobs?project=shop")]
    for operation in (evacuation, own, restart):
        member.covey("operation", "delete", operation)
        assert await_end(member, operation)["status"] == "Cancelled"

    token = member.covey("config", "trust", "add", "--name", "cli", "--restricted", "--projects", "shop", "-q").stdout
    member.covey("remote", "add", "work", member.core_address, "--token", token.split()[-1])
    assert restart not in member.covey("operation", "list", "work:", "--project", "default").stdout


main()
