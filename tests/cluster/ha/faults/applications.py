"""Applications whose health check fails, and instances that await a restart."""
import json
import pathlib

from faults import Finding, fault, run_fix
from harness import refused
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


def forget(member, instance, file, field):
    path = pathlib.Path(member.dir, "containers", instance, file)
    record = json.loads(path.read_text())
    del record[field]
    path.write_text(json.dumps(record))


@fault("outdated-start")
def started_by_an_early_release(cluster):
    """Release 0.5 recorded no version, and earlier ones did not record the options of devices either."""
    member, url = cluster[2], "/1.0/instances/early"
    for name in "early", "recent":
        member.covey("launch", "busybox", name, "--target", member.name)
        forget(member, name, "start.json", "version")
    forget(member, "early", "devices.json", "options")
    late = {"devices": {"late": {"type": "disk", "source": "tmpfs:", "path": "/late"}}}
    member.rest.patch("/1.0/instances/recent", late)
    refused(400, "until the instance is restarted", member.rest.patch, url, late)
    assert "late" not in member.rest.get(url)["devices"]
    member.covey("config", "set", "early", "limits.processes=100")
    problem = yield Finding("outdated-start", "before 0.5", member=member, url=url)
    run_fix(member, problem, "--force", ends="outdated-start")
    yield
    member.rest.patch(url, late)
    member.covey("delete", "--force", "early", "recent")
