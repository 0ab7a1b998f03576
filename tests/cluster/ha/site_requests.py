"""The parts of `cluster shutdown` and `cluster reboot` that need no confirmation. These daemons run on the machine
itself, so this file must never send one; tests/compat/systemd/whole_site.py does, on nested hosts."""
import leftovers
from faults import follow_step
from harness import main, needs_covey, refused, test, wait_until
from replicated import HEALING, SECONDS, create, fails, forecast, locations, settle, start_cluster


@test(300)
def site_requests_without_confirmation():
    needs_covey("covey's own methods")
    first, _, late = start_cluster(HEALING)
    for action in ("shutdown", "reboot"):
        for body in ({}, {"confirm": "yes"}):
            refused(400, '"confirm" must be', first.rest.post, f"/1.0/cluster/{action}", body)
        refused(400, "Invalid timeout", first.rest.post, f"/1.0/cluster/{action}", {"timeout": -1})
        fails(first, "only as the main process", "cluster", action, "--dry-run")
    fails(first, "between 1 and 1200", "cluster", "shutdown", "--timeout", "1201", "--dry-run")
    fails(first, "must be a remote", "cluster", "shutdown", late.name, "--dry-run")
    for name in ("absent", ""):
        fails(first, "is not a cluster member", "cluster", "reboot", name, "--dry-run")
    fails(first, "not found", "cluster", "resume-failover", "absent")
    fails(first, "is online", "cluster", "resume-failover", late.name)

    create(late, "db")
    late.covey("start", "db")
    late.covey("replica", "update", "db")
    settle(first)
    leftovers.power_off(late)
    first.covey("admin", "sql", "global", "INSERT INTO nodes_suspensions SELECT node_id, '', 0 FROM instances")
    wait_until(lambda: "resume-failover" in first.covey("doctor", "--details", check=False).stdout, SECONDS,
               "the advice", every=1)
    assert "resume-failover" in forecast(first, late)["db"]["reason"]
    follow_step(first, ends="instance-down", does="cluster resume-failover", about="db", naming=late.name)
    wait_until(lambda: locations(first, "Running").get("db", late.name) != late.name, SECONDS, "the failover")
    fails(first, "No shutdown", "cluster", "resume-failover", late.name)


main()
