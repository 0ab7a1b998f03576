"""A single server with the image "app", an application that runs the script in its key oci.cmd."""
import shlex
import urllib.request

from harness import Cluster, needs_covey, wait_until
from oci_images import application_file

SECONDS = 60
IDLE = "exec sleep 1000"


def application_host(*entries):
    needs_covey("LXD has no applications")
    member = Cluster(1)[1]
    member.covey("image", "import", application_file(["sh"], entries=entries), "--alias", "app")
    return member


def command(script: str) -> tuple[str, str]:
    return "-c", f"oci.cmd=-c {shlex.quote(script)}"


def fetch(url: str, headers: dict[str, str] | None = None) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return opener.open(urllib.request.Request(url, headers=headers or {}), timeout=SECONDS).read().decode()


def log(member, name: str) -> str:
    return member.rest.request("GET", f"/1.0/instances/{name}/console").body.decode().replace("\r", "")


def wait_for_log(member, name: str, text: str, count: int = 1) -> str:
    wait_until(lambda: log(member, name).count(text) >= count, SECONDS, f"{text!r} in the log of {name}")
    return log(member, name)


def output_of(member, name: str, script: str, *options: str) -> str:
    """Launches an application, and returns what the script prints. The application keeps running."""
    member.covey("launch", "app", name, *command(f"{script}; echo finished; {IDLE}"), *options)
    return wait_for_log(member, name, "finished\n").removesuffix("finished\n")
