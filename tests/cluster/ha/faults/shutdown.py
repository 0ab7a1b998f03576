"""A shutdown that cannot evacuate its member."""
import signal

from faults import Finding, fault, run_fix

SECONDS = 120


@fault("shutdown")
def no_member_takes_the_instance(cluster):
    first, member = cluster[1], cluster[3]
    first.covey("config", "set", "cluster.shutdown_action=evacuate")
    first.covey("launch", "busybox", "web", "--target", member.name, "-c", "boot.host_shutdown_timeout=1")
    for other in (cluster[1], cluster[2]):
        first.covey("cluster", "set", other.name, "scheduler.instance=manual")
    member.stop(signal.SIGPWR, SECONDS)
    member.start()
    first.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
    problem = yield Finding("shutdown", '"web" in project "default" cannot move', member=member)
    run_fix(first, problem, ends="shutdown")
    yield
    for other in (cluster[1], cluster[2]):
        first.covey("cluster", "unset", other.name, "scheduler.instance")
    first.covey("config", "unset", "cluster.shutdown_action")
    first.covey("delete", "--force", "web")
