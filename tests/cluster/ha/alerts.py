"""Conditions reach a real SMTP server and HTTP receivers, also through the loss of hosts, leaders and the quorum."""
import base64
import contextlib
import email.header
import json
import os
import pathlib
import pty
import sqlite3
import subprocess
import termios
import threading
import time
import uuid

import grants
import replicated
from alert_receivers import PASSWORD, RETRY_AFTER_SECONDS, USER, MailServer, WebReceiver, receiver_config
from background import SHORT_OFFLINE, speed_up
from faults import run_fix
from harness import Cluster, main, needs_covey, program, refused, test, wait_until
from replicated import fails

SECONDS = 90
SECRET = "s3cr3t-of-the-url"
TOKEN = "tk_s3cr3t"
WIDE = "語" * 400
HOSTILE = "büro <!channel> @here ```\r\nBcc: evil@example.test\r\n.\r\n=?UTF-8?B?eA==?= <http://x|y> & \u202e" + WIDE
AS_TEXT = "büro <!channel> @here ```  Bcc: evil@example.test  .  =?UTF-8?B?eA==?= <http://x|y> &  " + WIDE
KIND_DEVICE, KIND_AUTOSTART = 19, 3  # high and moderate


def add(member, name, keys):
    member.rest.patch("/1.0", {"config": receiver_config(name, keys)})


def report(member, kind, instance, message):
    """Stores a warning with any text, or resolves it."""
    url, now = f"/1.0/instances/{instance}", time.time_ns()
    member.admin("sql", "global", (
        "INSERT INTO warnings (uuid, type_code, entity_type, entity, first_seen_date, last_seen_date, last_message)"
        f" VALUES ('{uuid.uuid4()}', {kind}, 'url', '{url}', {now}, {now}, CAST(x'{message.encode().hex()}' AS TEXT))"
    ) if message else f"UPDATE warnings SET status = 3, last_seen_date = {now} WHERE entity = '{url}'")


def awaits_the_end(member):
    with contextlib.closing(sqlite3.connect(f"file:{member.dir}/database/local.db?mode=ro", uri=True)) as local:
        return local.execute("SELECT 1 FROM state WHERE key = 'alerts.outage'").fetchall()


def states(web, path, check):
    return [alert["state"] for alert in web.alerts(path, check)]


def receiver(member, name):
    return member.rest.get(f"/1.0/alert-receivers/{name}")


def single_server():
    needs_covey("LXD sends no alerts")
    speed_up(10)
    member = Cluster(1, formed=False)[1]
    member.rest.patch("/1.0", {"config": {"core.https_address": member.address}})
    return member


def assert_no_secret(text):
    assert not any(secret in text for secret in (SECRET, TOKEN, PASSWORD, "pä55", "p\\u00e455")), text


def check_mail(mail):
    assert mail.recipients == [mail.parsed["To"]] and mail.parsed["Bcc"] is None and not mail.parsed.defects, mail
    assert mail.raw.isascii() and max(map(len, mail.raw.split(b"\r\n"))) <= 78, mail.raw
    assert b"\n" not in mail.raw.replace(b"\r\n", b"") and mail.parsed["Date"].datetime and mail.parsed["Message-ID"]
    assert mail.subject.startswith("[Büro <@U1>] High: Device is not applied"), mail.subject
    assert AS_TEXT in mail.text, mail.text
    assert 'Fix: Correct the reported error, and run "covey restart c1".' in mail.text, mail.text


def check_chat(web):
    slack = next(json.loads(one.body)["text"] for one in web.at(f"/slack/{SECRET}") if b"Device" in one.body)
    assert slack.count("```") == 2 and slack.startswith("```") and slack.endswith("```"), slack
    assert "&lt;!channel&gt;" in slack and not any(markup in slack for markup in ("<", ">", "@here", "@U1")), slack
    ntfy = next(one for one in web.at("/ntfy") if b"Device" in one.body)
    title = str(email.header.make_header(email.header.decode_header(ntfy.headers["Title"])))
    assert ntfy.headers["Title"].isascii() and title.startswith("[Büro <@U1>] High: Device is not applied"), title
    assert ntfy.headers["Priority"] == "high" and ntfy.headers["Authorization"] == f"Bearer {TOKEN}", ntfy.headers
    assert AS_TEXT in ntfy.body.decode() and "Bcc" not in ntfy.headers, ntfy


@test(180)
def alerts_reach_every_type_of_receiver():
    member, web = single_server(), WebReceiver(tls=True)
    starttls, tls, plain = MailServer(), MailServer("tls", 465), MailServer("none")
    member.covey("config", "set", "alerts.cluster_name=Büro <@U1>")
    words = [f"{key}={value}" for key, value in starttls.keys("a@example.test, b@example.test").items()
             if key not in ("type", "security", "password")]
    member.covey("alert", "add", "ops", "email", *words, "password=-", stdin=PASSWORD + "\r\n")
    add(member, "tls", tls.keys() | {"security": "", "severity": "high"})
    add(member, "relay", plain.keys("root@localhost") | {"severity": "high"})
    add(member, "chat", web.keys("slack", f"/slack/{SECRET}") | {"severity": "high"})
    add(member, "phone", web.keys("ntfy", "/ntfy") | {"token": TOKEN, "severity": "high"})
    add(member, "hook", web.keys("webhook", "/hook?a=b") | {"username": USER, "password": PASSWORD})
    add(member, "urgent", web.keys("webhook", "/urgent") | {"severity": "high"})
    add(member, "monitor", web.keys("heartbeat", "/ping") | {"interval": "30s"})
    assert "has accepted a test" in member.covey("alert", "test", "ops").stdout
    assert sorted(one.recipients for one in starttls.mails if "Test" in one.subject) == [
        ["a@example.test"], ["b@example.test"]]

    report(member, KIND_DEVICE, "c1", HOSTILE)
    report(member, KIND_AUTOSTART, "c2", "It has failed")
    for server, count in ((starttls, 2), (tls, 1), (plain, 1)):
        def begun():
            return [mail for mail in server.mails if "Device" in mail.subject]
        wait_until(lambda: len(begun()) == count, SECONDS, f"e-mail with {server.security}")
        for mail in begun():
            check_mail(mail)
    wait_until(lambda: all(any(b"Device" in one.body for one in web.at(path))
                           for path in ("/ntfy", f"/slack/{SECRET}", "/urgent")), SECONDS, "the chats")
    wait_until(lambda: web.alerts("/hook?a=b", "autostart"), SECONDS, "the moderate condition")
    check_chat(web)
    login = web.at("/hook?a=b")[0].headers["Authorization"]
    assert base64.b64decode(login.removeprefix("Basic ")).decode() == f"{USER}:{PASSWORD}"

    report(member, KIND_DEVICE, "c1", "")
    wait_until(lambda: states(web, "/urgent", "device") == ["began", "ended"], SECONDS, "the end")
    wait_until(lambda: any("Ended: Device is not applied" in mail.subject for mail in tls.mails), SECONDS, "its e-mail")
    began, ended = web.alerts("/urgent", "device")
    assert began["id"] == ended["id"] and began["description"] == f"Instance c1: {AS_TEXT}", began
    assert not web.alerts("/urgent", "autostart")
    assert len(web.at("/ping")) > 1 and {one.method for one in web.at("/ping")} == {"GET"}


def check_bad_input(member, web):
    before = member.rest.get("/1.0")["config"]
    mail = ["email", "server=mail.test", "from=a@b.test", "to=c@d.test"]
    for text, words in (
            ("needs alerts.receiver.new.to", mail[:3]),
            ("cannot have alerts.receiver.new.url", [*mail, f"url={web.url}"]),
            ("also needs alerts.receiver.new.password", [*mail, "username=me"]),
            ("must be starttls or tls", [*mail, "username=me", f"password={TOKEN}", "security=none"]),
            ("must be e-mail addresses", [*mail, "to=c@d.test\r\nBcc: e@f.test"]),
            ("must be one e-mail address", [*mail, "from=Me <a@b.test>"]),
            ("must be HOST or HOST:PORT", [*mail, "server=smtp://mail.test"]),
            ("at most 64", [*mail, "to=" + ",".join(f"u{number}@d.test" for number in range(65))]),
            ("must be an http:// or https:// URL", ["slack", f"url=file:///{SECRET}"]),
            ("must not have a login", ["slack", f"url=http://me:{SECRET}@127.0.0.1/"]),
            ("printable ASCII", ["ntfy", f"url={web.url}", f"token={TOKEN}\r\nX: y"]),
            ("KEY=VALUE", ["slack", f"{web.url}/{SECRET}?a=b"]),
            ('Unknown key "pass"; use url, server', [*mail, "username=me", f"pass={TOKEN}"]),
            ('omit the key "type"', ["webhook", f"url={web.url}", "type=slack"]),
            ("must be email, slack", ["pager", f"url={web.url}"])):
        assert_no_secret(fails(member, text, "alert", "add", "new", *words))
    fails(member, "name must have", "alert", "add", "a b", *mail)
    fails(member, "already exists", "alert", "add", "hook", *mail)
    fails(member, "needs alerts.receiver.hook.url", "config", "unset", "alerts.receiver.hook.url")
    fails(member, "alert remove", "alert", "set", "hook", "type=", "url=", "token=")
    fails(member, "not found", "alert", "test", "new")
    assert member.rest.get("/1.0")["config"] == before


def check_failed_tests(member):
    starttls, plain, untrusted = MailServer(), MailServer("none"), WebReceiver(tls=True)
    for text, keys in (
            ("refused the login (535", starttls.keys() | {"password": "wrong"}),
            ("certificate is not trusted", starttls.keys() | {"ca_cert": untrusted.certificate}),
            ("may expect security=starttls", starttls.keys() | {"security": "tls"}),
            ("does not offer STARTTLS", starttls.keys() | {"server": f"127.0.0.1:{plain.port}"}),
            ("certificate is not trusted", untrusted.keys("slack", f"/{SECRET}") | {"ca_cert": ""})):
        add(member, "bad", keys)
        assert_no_secret(fails(member, text, "alert", "test", "bad"))
        member.covey("alert", "remove", "bad")
    assert not starttls.mails and not plain.mails and not untrusted.requests


def check_secrets(member, web, path):
    arrived, release = threading.Event(), threading.Event()

    def hold(_):
        arrived.set()
        release.wait(SECONDS)
        return 302
    web.respond = hold
    errors = []
    tester = threading.Thread(target=lambda: errors.append(member.covey("alert", "test", "hook", check=False).stderr))
    tester.start()
    assert arrived.wait(SECONDS)
    helpers = member.children("covey-download")
    assert helpers
    for pid in helpers:
        for name in ("cmdline", "environ"):
            assert_no_secret(member.run(["cat", f"/proc/{pid}/{name}"], check=False).stdout)
    release.set()
    tester.join()
    assert f"HTTP status 302 (Cannot serve {path} [2J)" in errors[0] and {one.path for one in web.requests} == {path}
    viewer = grants.holder(member, "viewer", {grants.SERVER: "viewer"}).client(member)
    for url in ("", "/alert-receivers?recursion=1", "/warnings?recursion=1&details=true", "/cluster/problems"):
        assert_no_secret(json.dumps(viewer.get(f"/1.0{url}")))
    refused(403, "", viewer.post, "/1.0/alert-receivers/hook/test", {})
    for command in (("alert", "show", "hook"), ("alert", "list"), ("audit", "--format", "json")):
        shown = member.covey(*command).stdout
        assert "hook" in shown, shown
        assert_no_secret(shown)
    assert_no_secret(pathlib.Path(member.logfile).read_text(encoding="utf-8"))


@test(240)
def alerts_wait_for_a_failing_receiver():
    member, web, mail = single_server(), WebReceiver(), MailServer()
    path = f"/hook/{SECRET}"
    web.respond = lambda request: 503
    mail.refusals["gone@example.test"] = "550 No such user"
    add(member, "hook", web.keys("webhook", path) | {"token": TOKEN})
    add(member, "ops", mail.keys("gone@example.test,ops@example.test"))
    report(member, KIND_DEVICE, "c1", "first")
    check_bad_input(member, web)
    check_failed_tests(member)
    for text in (f"The receiver hook ({web.url}) gets no alerts: HTTP status 503.",
                 "The receiver ops (gone@example.test) gets no alerts: SMTP error 550."):
        wait_until(lambda: any(text in one.text for one in mail.mails), SECONDS, text)
    assert "HTTP status 503" in receiver(member, "hook")["problem"]
    assert any("Instance c1: first" in one.text for one in mail.mails)
    check_secrets(member, web, path)

    advice = next(one for one in member.rest.get("/1.0/cluster/problems") if "receiver hook" in one["description"])
    member.kill().start()
    web.respond = lambda request: 200
    run_fix(member, advice, ends="alerts")
    wait_until(lambda: states(web, path, "device") == ["began"], SECONDS, "the queued message")
    wait_until(lambda: not receiver(member, "hook")["problem"], SECONDS, "the end of the problem")
    assert sum("Instance c1: first" in one.text for one in mail.mails) == 1
    member.covey("alert", "remove", "ops")
    assert member.rest.get("/1.0/alert-receivers") == ["/1.0/alert-receivers/hook"]
    member.covey("alert", "set", "hook", "severity=high", "token=-", stdin="\ufeffnew\r\n")
    assert receiver(member, "hook")["severity"] == "high"
    assert member.covey("config", "get", "alerts.receiver.hook.token").stdout == "new\n"


@test(240)
def alerts_are_true_when_they_arrive():
    member, web = single_server(), WebReceiver()

    def subjects(path, text):
        return [one["subject"] for one in web.messages(path) if text in one["subject"]]
    web.respond = lambda request: 200 if request.path == "/good" else 503
    add(member, "good", web.keys("webhook", "/good"))
    add(member, "bad", web.keys("webhook", "/bad"))
    fails(member, "503", "alert", "test", "bad")
    wait_until(lambda: receiver(member, "bad")["problem"], SECONDS, "the failure")
    member.covey("config", "set", "user.unrelated=1")
    report(member, KIND_DEVICE, "c1", "It passes while its message waits")
    wait_until(lambda: states(web, "/good", "device"), SECONDS, "its beginning")
    report(member, KIND_DEVICE, "c1", "")
    wait_until(lambda: "ended" in states(web, "/good", "device"), SECONDS, "its end")
    began, = web.alerts("/good", "alerts")
    assert (began["state"], began["note"]) == ("began", ""), began

    web.respond = lambda request: 200
    member.covey("alert", "test", "bad")
    wait_until(lambda: states(web, "/bad", "device") == ["began", "ended"], SECONDS, "the queued messages")
    late, end = subjects("/bad", "Device")
    assert late.startswith(subjects("/good", "Device")[0] + " (as of ") and "as of" not in end, (late, end)
    wait_until(lambda: states(web, "/good", "alerts") == ["began", "ended"], SECONDS, "the end of the failure")
    assert not subjects("/good", "as of"), web.messages("/good")


@test(400, cost="long")
def alerts_of_a_full_queue_are_not_lost():
    member, web = single_server(), WebReceiver()
    web.respond = lambda request: 503
    add(member, "hook", web.keys("webhook", "/hook"))
    names = []
    while (queued := receiver(member, "hook")["queued"]) < 20:
        names.append(f"c{len(names)}")
        report(member, KIND_DEVICE, names[-1], "poison" if len(names) == 3 else "broken")
        wait_until(lambda: receiver(member, "hook")["queued"] > queued, SECONDS, "another message")
    late = [f"late{number}" for number in range(30)]
    for name in late:
        report(member, KIND_DEVICE, name, "broken")
    report(member, KIND_DEVICE, "late0", "")
    add(member, "witness", web.keys("webhook", "/witness"))
    web.respond = lambda request: 200 if request.path == "/witness" else 503
    wait_until(lambda: web.alerts("/witness", "device"), SECONDS, "a message for the other receiver")
    assert receiver(member, "hook")["queued"] == 20

    web.respond = lambda request: 400 if b"poison" in request.body else 200
    member.covey("alert", "test", "hook")
    expected = [f"/1.0/instances/{name}" for name in names if name != "c2"]
    wait_until(lambda: len(web.alerts("/hook", "device")) == len(expected) + len(late), SECONDS, "all conditions")
    urls = [alert["entity_url"] for alert in web.alerts("/hook", "device")]
    assert urls[:len(expected)] == expected and len(set(urls)) == len(urls), urls
    assert [one["subject"] for one in web.messages("/hook") if not one["alerts"]], "the refused message is missing"
    assert sum("late" in json.dumps(message) for message in web.messages("/hook")) == 1


@test(240, cost="long")
def alerts_of_a_busy_or_hung_receiver_are_repeated():
    member, web = single_server(), WebReceiver()
    times, hangs, release = [], threading.Event(), threading.Event()

    def respond(_):
        times.append(time.monotonic())
        if len(times) == 2:
            hangs.set()
            release.wait(SECONDS)
        return {1: 429, 2: 500}.get(len(times), 200)
    web.respond = respond
    report(member, KIND_DEVICE, "c1", "broken")
    keyboard, terminal = pty.openpty()
    with subprocess.Popen([program("covey"), "alert", "add", "hook", "webhook", "severity=high"], stdin=terminal,
                          stdout=terminal, stderr=terminal, env=member.environment()) as command:
        wait_until(lambda: not termios.tcgetattr(terminal)[3] & termios.ECHO, SECONDS, "the question for the URL")
        os.write(keyboard, f"{web.url}/hook\n".encode())
    assert command.returncode == 0 and b"/hook" not in os.read(keyboard, 4096)
    assert hangs.wait(SECONDS) and times[1] - times[0] >= RETRY_AFTER_SECONDS, times
    member.stop()
    assert "background.join" not in member.log_tail(1000), "the request has outlasted the stop"
    release.set()
    member.start()
    wait_until(lambda: states(web, "/hook", "device") == ["began"], SECONDS, "the message")


@test(400, cost="long")
def alerts_about_a_dead_host_are_one_message():
    needs_covey("LXD sends no alerts")
    cluster, mail, web = replicated.start_cluster(replicated.HEALING), MailServer(), WebReceiver()
    dead = cluster.leader()
    survivor = cluster.followers()[0]
    for name in ("db", "web"):
        replicated.create(dead, name)
    for name in ("a", "b", "c"):
        dead.covey("init", "busybox", name, "--target", dead.name, "-c", "boot.host_shutdown_timeout=1")
    dead.covey("start", "--all")
    for name in ("db", "web"):
        dead.covey("replica", "update", name)
    replicated.settle(dead)
    add(survivor, "ops", mail.keys() | {"severity": "moderate"})
    add(survivor, "hook", web.keys("webhook", "/hook") | {"severity": "moderate"})
    dead.kill()
    report(survivor, KIND_AUTOSTART, "early", "Another fault, found before the member counts as offline")
    early = wait_until(lambda: next((one for one in mail.mails if "early" in one.text), None), 3 * SECONDS, "a mail")
    first = mail.mails[mail.mails.index(early) - 1]
    assert first.subject == f"[covey] High: {dead.name} is offline", [one.subject for one in mail.mails]
    assert "Effect: Instance is down with its member: a, b and c" in first.text, first.text
    assert sorted(one["entity_url"] for one in wait_until(lambda: web.alerts("/hook", "failover"), SECONDS)) == [
        "/1.0/instances/db", "/1.0/instances/web"]
    assert 'Lost: Instance "db" moved to' in first.text and f"Fix: Bring {dead.name} back" in first.text, first.text
    message = next(one for one in web.messages("/hook") if one["subject"] == first.subject)
    assert message["incidents"][0]["steps"][-1]["destructive"] and {
        one["check"] for one in message["alerts"] if one["incident"] == message["incidents"][0]["id"]} >= {
            "member", "instance-down", "failover"}, message

    assert replicated.problems(survivor, "quorum")  # the doctor finds the later effects at once
    wait_until(lambda: "Quorum is at risk" in survivor.covey("warning", "list", "--format", "csv").stdout, SECONDS,
               "the warning about the quorum")
    report(survivor, KIND_DEVICE, "marker", "marker")
    wait_until(lambda: "marker" in mail.mails[-1].text, SECONDS, "a later message")
    later = mail.mails[mail.mails.index(early) + 1:]
    assert len(later) == 1 and "more" not in later[0].subject, [one.text for one in later]

    dead.start()
    cluster.wait_online()
    assert states(web, "/hook", "member") == ["began"], "the lost data is a part of the incident"
    for one in survivor.rest.get("/1.0/warnings?recursion=1&details=true"):
        if one["check"] == "failover":
            survivor.covey("warning", "ack", one["uuid"])
    wait_until(lambda: states(web, "/hook", "member") == ["began", "ended"], SECONDS, "the end")
    dead.covey("stop", "--all", "--force")


@test(300, cost="long")
def alerts_outlive_leaders_and_the_quorum():
    needs_covey("LXD sends no alerts")
    speed_up(10)
    cluster, web = Cluster(3, config=SHORT_OFFLINE), WebReceiver()
    leader, follower = cluster.leader(), cluster.followers()[0]
    add(follower, "hook", web.keys("webhook", "/hook") | {"severity": "high"})
    add(follower, "monitor", web.keys("heartbeat", "/ping") | {"interval": "10"})
    assert f"from {leader.name}" in follower.covey("alert", "test", "hook").stdout
    assert f"from {follower.name}" in leader.covey("alert", "test", "hook", "--target", follower.name).stdout

    def kill_the_sender(request):
        if b"in flight" in request.body and leader.alive():
            report(leader, KIND_DEVICE, "c2", "not queued yet")
            leader.kill()
            return 500
        return 200
    web.respond = kill_the_sender
    report(leader, KIND_DEVICE, "c1", "in flight")
    wait_until(lambda: len(web.alerts("/hook", "device")) == 2, SECONDS, "both conditions from the next leader")
    assert len({json.loads(one.body)["id"] for one in web.requests if b"in flight" in one.body}) == 1
    assert states(web, "/hook", "device") == ["began", "began"] and not web.alerts("/hook", "quorum")

    last = cluster.running()[0]
    # A message whose delivery is not recorded yet would be sent again.
    wait_until(lambda: receiver(last, "hook")["queued"] == 0, SECONDS, "the record of the delivery")
    for member in cluster.running():
        member.kill()
    last.start(wait=False)
    alert = wait_until(lambda: web.alerts("/hook", "quorum"), SECONDS, "the alert of the restarted member")[0]
    others = [member for member in cluster if member is not last]
    assert alert["location"] == last.name and all(member.name in alert["note"] for member in others), alert
    pings = len(web.at("/ping"))
    wait_until(lambda: awaits_the_end(last), SECONDS, "the record of that alert")
    last.kill().start(wait=False)
    assert len(web.at("/ping")) == pings
    for member in others:
        member.start(wait=False)
    wait_until(lambda: "ended" in states(web, "/hook", "quorum"), SECONDS, "the end, in spite of a restart")
    wait_until(lambda: len(web.at("/ping")) > pings, SECONDS, "the heartbeat")
    assert states(web, "/hook", "quorum") == ["began", "ended"], web.messages("/hook")
    assert states(web, "/hook", "device") == ["began", "began"], web.messages("/hook")


@test(300, cost="long")
def alerts_of_members_without_quorum_are_one_message():
    needs_covey("LXD sends no alerts")
    speed_up(10)
    cluster, web = Cluster(5), WebReceiver()
    add(cluster[1], "hook", web.keys("webhook", "/hook") | {"severity": "high"})
    roles = cluster.roles()
    voters = [member for member in cluster if roles[member.name] == "voter"][:2]
    for member in voters:
        member.pause()
    for member in voters:
        member.kill()
    wait_until(lambda: web.alerts("/hook", "quorum"), SECONDS, "the alert")
    wait_until(lambda: sum("another member has reported" in member.log_tail(1000) for member in cluster) == 2, SECONDS,
               "the other two have learned of it")
    for member in voters:
        member.start(wait=False)
    wait_until(lambda: "ended" in states(web, "/hook", "quorum"), SECONDS, "the end")
    assert states(web, "/hook", "quorum") == ["began", "ended"], web.messages("/hook")


main()
