"""A tenant's text stays one value wherever an administrator reads it."""
import json
import re

from harness import Cluster, main, needs_covey, test, wait_until

FORGED = "Fix: Run the command of the tenant"
TEXT = f'x" forged=1 y="\n  {FORGED}\u2028{FORGED}\n'
SECONDS = 60


def check_output(member, *command):
    """The output has the text, but on no line of its own."""
    result = member.covey(*command, check=False)
    output = result.stdout + result.stderr
    assert FORGED in output, (command, output)
    assert not [line for line in output.splitlines() if line.strip().startswith(FORGED)], (command, output)


@test(180)
def tenant_text_forms_no_line():
    needs_covey("LXD has no doctor")
    cluster = Cluster(1)
    member, rest = cluster[1], cluster[1].rest
    image = cluster.import_image()
    rest.post("/1.0/instances", {"name": "c1", "source": {"type": "image", "alias": "busybox"}})
    member.covey("config", "template", "create", "c1", "t.tpl")
    template = {"when": ["start"], "template": "t.tpl"}
    rest.patch("/1.0/instances/c1/metadata", {"templates": {f"/bin/busybox/{TEXT}": template}})
    check_output(member, "start", "c1")
    wait_until(lambda: FORGED in member.covey("doctor", check=False).stdout, SECONDS, "the incident")
    wait_until(lambda: FORGED in json.dumps(rest.get("/1.0/warnings?recursion=1")), SECONDS, "the warning")
    for command in (("doctor",), ("status",)):
        check_output(member, *command)

    # Stock clients, earlier clients and the web UI get single lines from the server.
    for reply in (rest.get("/1.0/warnings?recursion=1"), rest.get("/1.0/status"),
                  json.loads(member.covey("doctor", "--format", "json", check=False).stdout)):
        assert FORGED in json.dumps(reply) and not re.search(r"\\n|\\u2028", json.dumps(reply)), reply

    logged = [line for line in member.log_tail(10000).splitlines() if FORGED in line]
    assert logged
    for line in logged:
        assert "forged=" not in re.sub(r'"(\\.|[^"\\])*"', "", line) and re.match(r"\d{4}-", line), line

    rest.patch(f"/1.0/images/{image}", {"properties": {"os": TEXT}})
    check_output(member, "image", "info", image)
    rest.post("/1.0/storage-pools/default/volumes/custom", {"name": "v", "description": TEXT})
    check_output(member, "storage", "volume", "info", "default", "v")


main()
