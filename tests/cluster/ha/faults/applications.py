"""Applications whose health check fails, and options that await a restart."""
from faults import Finding, fault, run_fix
from oci_images import application_file


@fault("application")
def unhealthy_application(cluster):
    member = cluster[2]
    member.covey("image", "import", application_file(["sleep", "1000"]), "--alias", "application")
    member.covey("launch", "application", "app", "--target", member.name, "-c", "healthcheck.command=cat /tmp/well",
                 "-c", "healthcheck.interval=200ms")
    yield Finding("application", "health check fails", member=member, url="/1.0/instances/app")
    member.covey("exec", "app", "--", "touch", "/tmp/well")
    yield
    member.covey("delete", "--force", "app")
    member.covey("image", "delete", "application")


@fault("pending-option")
def root_becomes_read_only(cluster):
    member = cluster[2]
    member.covey("launch", "busybox", "sealed", "--target", member.name)
    member.covey("stop", "--force", "sealed")
    member.covey("config", "device", "override", "sealed", "root", "readonly=true")
    problem = yield Finding("pending-option", "readonly=true", "covey start", url="/1.0/instances/sealed")
    run_fix(member, problem, ends="pending-option")
    yield
    member.covey("delete", "--force", "sealed")
