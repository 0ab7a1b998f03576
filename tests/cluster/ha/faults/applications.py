"""Applications whose health check fails."""
from faults import Finding, fault
from oci_images import application_file


@fault("application")
def unhealthy_application(cluster):
    member = cluster[2]
    member.covey("image", "import", application_file(["sleep", "1000"]), "--alias", "application")
    member.covey("launch", "application", "app", "--target", member.name, "-c", "healthcheck.command=cat /tmp/well",
                 "-c", "healthcheck.interval=200ms")
    yield Finding("application", "No such file", member=member, url="/1.0/instances/app")
    member.covey("exec", "app", "--", "touch", "/tmp/well")
    yield
    member.covey("delete", "--force", "app")
    member.covey("image", "delete", "application")
