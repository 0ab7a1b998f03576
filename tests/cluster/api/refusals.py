"""A refusal has remedies as data. Each one that it offers lets the request pass."""
import json
import os
import pathlib
import re
import shlex

import harness
from detailed_api import DetailedApi
from harness import ROOT, Cluster, certificate_body, client_certificate, main, needs_covey, test, wait_until

SECONDS = 90
WEB = "/1.0/instances/web"


def run(member, *lines):
    for line in lines:
        member.covey(*line.split(), stdin="")


def attempt(client, method, path, body):
    """Returns the text and the refusal of the call or of its operation."""
    answer = client.request(method, path, body, timeout=SECONDS).json
    if answer["type"] != "async":
        return answer["error"], answer.get("refusal")
    operation = client.get(f"{answer['operation']}/wait?timeout={SECONDS}", timeout=2 * SECONDS)
    return operation["err"], operation.get("refusal")


def refusal_of(client, *request):
    text, refusal = attempt(client, *request)
    assert refusal, (request, text)
    assert not re.search(r' --\w|"covey ', refusal["reason"]) and len(refusal["reason"]) < len(text), refusal
    assert all(remedy["advice"] in text for remedy in refusal["remedies"]), (text, refusal)
    return refusal


def with_field(message, path, value):
    name, _, rest = path.partition(".")
    return message | {name: with_field(message[name], rest, value) if rest else value}


def repeat(client, names, method, path, body=None):
    """The request is refused once for each name, and passes with the options that those refusals offer."""
    for name in names.split():
        refusal = refusal_of(client, method, path, body)
        offered = [option for remedy in refusal["remedies"] for option in remedy.get("options", [])]
        (option,) = [one for one in offered if one["name"] == name]
        value = json.loads(option["value"])
        if body is None:
            path += f"{'&' if '?' in path else '?'}{option['field']}={int(value)}"
        else:
            body = with_field(body, option["field"], value)
    result = attempt(client, method, path, body)
    assert result == ("", None), (path, body, result)


def actions_of(refusal):
    return [remedy["action"] for remedy in refusal["remedies"] if "action" in remedy]


def check_reference_page():
    source = pathlib.Path(ROOT, "proto/rpc/refusal.c").read_text(encoding="utf-8")
    page = pathlib.Path(ROOT, "docs/reference/errors.md").read_text(encoding="utf-8")
    assert set(re.findall(r'\{OPTION_\w+, "(\w+)"', source)) < set(re.findall(r"^\| `([a-z_]+)` \|", page, re.M))


def check_snapshots(member):
    run(member, "storage volume create default data", "storage volume attach default data web /data",
        "snapshot web monday", "storage volume delete default data/snap0")
    repeat(member.rest, "root_only", "PUT", WEB, {"restore": "monday"})

    run(member, "config set web limits.memory=2GiB", "snapshot web tuesday", "config set web limits.memory=1GiB",
        "project set default limits.memory=1GiB")
    repeat(member.rest, "disk_only", "PUT", WEB, {"restore": "tuesday"})
    assert member.rest.get(WEB)["config"]["limits.memory"] == "1GiB"
    run(member, "project unset default limits.memory")

    run(member, "init --empty plain", "snapshot plain first",
        "project create team -c restricted=true",
        "profile device add default root disk path=/ pool=default --project team")
    source = {"type": "copy", "source": "plain", "project": "default"}
    repeat(member.rest, "without_snapshots", "POST", "/1.0/instances?project=team", {"name": "copy", "source": source})


def check_backups(member):
    alone = refusal_of(member.rest, "POST", "/1.0/protection", {"instances": ["web"], "dry_run": True})
    assert not any("options" in remedy for remedy in alone["remedies"]), "a single server has only backups"
    os.mkdir(directory := f"{harness.CURRENT.dir}/target")
    run(member, f"backup target add off {directory} format=archive", "backup create off web")
    recover = "/1.0/backup-targets/off/recover"
    repeat(member.rest, "in_place", "POST", recover, {"source": "web"})
    run(member, "delete web")
    repeat(member.rest, "keep_volumes", "POST", recover, {"source": "web"})

    absent = {"config": {"directory": f"{directory}-absent/below"}}
    text, refusal = attempt(member.rest, "POST", "/1.0/backup-targets", absent | {"name": "new"})
    assert "test of the target failed" in text and refusal is None, "not even force adds a target that nobody reads"
    os.rename(directory, f"{directory}-unmounted")
    change = {"config": {"path": "other"}}
    failure = DetailedApi(member).failure("UpdateBackupTarget", change | {"name": "off"}, mask=["config"])
    assert [option.name for option in failure.refusal.remedies[0].options] == ["save_untested"], failure.refusal
    repeat(member.rest, "save_untested", "PATCH", "/1.0/backup-targets/off", change)


@test(200)
def refusals_offer_options():
    needs_covey("covey's own remedies")
    check_reference_page()
    (member,) = cluster = Cluster(1)
    cluster.import_image()
    run(member, "launch busybox web", "pause web")
    repeat(member.rest, "kill", "PUT", f"{WEB}/state", {"action": "stop", "timeout": 30})
    check_snapshots(member)
    check_backups(member)
    assert attempt(member.rest, "GET", "/1.0/instances/absent", None) == ("Instance not found", None)


def check_maintenance(asked, other):
    move = ("POST", f"{WEB}?target={other.name}", {"migration": True, "live": True})
    run(asked, f"launch busybox web --target {asked.name}", f"cluster evacuate {other.name} --force")
    refusal = refusal_of(asked.rest, *move)
    assert refusal["culprit_url"] == f"/1.0/cluster/members/{other.name}", refusal
    (action,) = actions_of(refusal)
    asked.covey(*shlex.split(action["command_line"])[1:], "--force")
    repeat(asked.rest, "restart_to_move", *move)

    run(asked, "config device add web host proxy listen=tcp:127.0.0.1:18080 connect=tcp:127.0.0.1:80")
    state = f"/1.0/cluster/members/{other.name}/state"
    repeat(asked.rest, "allow_stop", "POST", state, {"action": "evacuate"})
    run(asked, f"cluster restore {other.name} --force", "config device remove web host")
    repeat(asked.rest, "no_backups", "POST", "/1.0/protection", {"instances": ["web"], "dry_run": True})


def check_lost_member(asked, lost):
    cert = client_certificate()
    asked.rest.post("/1.0/certificates", {"type": "client", "certificate": certificate_body(cert), "restricted": True,
                                          "projects": ["default"]})
    run(asked, "stop --force web")
    lost.kill()
    wait_until(lambda: asked.members()[lost.name]["status"] == "Offline", SECONDS, "the offline member")
    assert not actions_of(refusal_of(asked.tls(cert), "DELETE", WEB, None))
    (action,) = actions_of(refusal_of(asked.rest, "DELETE", WEB, None))
    assert (action["command"], action["member"], action["instance"]) == ("cluster give-up", lost.name, "web"), action
    repeat(asked.rest, "host_is_off", "POST", f"/1.0/cluster/members/{lost.name}/give-up", {"object": "web"})
    repeat(asked.rest, "remove_by_force", "DELETE", f"/1.0/cluster/members/{lost.name}")


@test(300, cost="long")
def refusals_travel_between_members():
    needs_covey("covey's own remedies")
    cluster = Cluster(3, config={"cluster.offline_threshold": "11"})
    cluster.import_image()
    asked, other = cluster.followers()
    check_maintenance(asked, other)
    check_lost_member(asked, other)


main()
