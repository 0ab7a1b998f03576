"""The web UI in Chromium, against three members. The scripts in gateway/ui/test drive the browser.

COVEY_SCREENSHOTS=DIRECTORY saves a picture of each screen.
"""
import os

import boot_media
import foreign
import harness
import machines
from background import SHORT_OFFLINE, speed_up
from browser import run_script
from clock import Clock
from harness import certificate_body, client_certificate, main, refused, test, wait_until
from host_cluster import HostCluster
from ovn_lab import Central

DAY_S = 24 * 3600


@test(400, cost="long", needs="machine")
def web_ui_machine_type():
    """Launches a virtual machine, and shows the types of images and instances."""
    cluster = harness.Cluster(1)
    machines.prepare(cluster)
    cluster[1].rest.patch("/1.0/profiles/default", {"config": machines.SMALL | machines.BIOS})
    run_script(cluster, "machine_type.js")
    cluster[1].covey("delete", "--force", "v1")


@test(200, cost="long", needs="machine")
def web_ui_import():
    """Imports an OVA, after the refusal of a truncated one."""
    cluster = harness.Cluster(1)
    machines.allow_emulation(cluster[1])
    disk = foreign.convert(foreign.raw_disk("root", foreign.UEFI_TABLE), "stream").read_bytes()
    whole = foreign.ova("mail", {"mail.ovf": foreign.descriptor(["root.vmdk"], nics=["00:50:56:00:00:01"]),
                                 "root.vmdk": disk})
    whole.with_name("cut.ova").write_bytes(whole.read_bytes()[:len(disk) // 2])
    run_script(cluster, "import.js")


@test(1200)
def web_ui_screens():
    """The main action of every screen, with markup in users' text, and bad input in forms."""
    speed_up(10)  # for the usage history
    cluster = HostCluster(3)
    cluster[1].rest.patch("/1.0", {"config": {"network.ovn.northbound_connection": Central().northbound}})
    # Chromium aborts its requests whenever an address of its host changes, so it gets a host without a daemon.
    desktop = cluster.add(start=False)
    desktop.shell("sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    run_script(cluster, "screens.js", desktop.inside)


@test(400, cost="long")
def web_ui_faults():
    """An open page while the leader, an instance's member and the page's own member are killed."""
    cluster = harness.Cluster(3, config={"cluster.offline_threshold": "300"})
    cluster.import_image()
    run_script(cluster, "faults.js")


@test(400, cost="long")
def web_ui_access():
    """Login links, restricted users, revocation, client certificates, other origins, and `incus webui`."""
    cluster = harness.Cluster(3)
    cluster.import_image()
    run_script(cluster, "access.js")


@test(400, cost="long", needs="machine")
def web_ui_machine():
    """The screen and keyboard of a virtual machine on another member, its saved state, and a live move."""
    os.environ["COVEY_TEST_CRASH_AT"] = f"@{harness.CURRENT.dir}/crash"
    cluster = harness.Cluster(2)
    machines.allow_emulation(*cluster)
    boot_media.init_empty(cluster[1], "v1", "--target", cluster[2].name)
    cluster[1].covey("config", "device", "add", "v1", "cd", "disk", f"source={boot_media.echo_cd('ready')}")
    cluster[1].covey("start", "v1")
    machines.wait_for_console(cluster[1], "v1", "ready")
    os.environ["COVEY_TEST_HOST_DISK"] = f"{harness.CURRENT.dir}/scratch.raw"
    with open(os.environ["COVEY_TEST_HOST_DISK"], "wb") as disk:
        disk.truncate(1 << 20)
    run_script(cluster, "machine.js")


@test(300, cost="long", needs="machine")
def web_ui_paste():
    """Pasted text arrives in a guest without an agent, also in full screen."""
    cluster = harness.Cluster(1)
    machines.allow_emulation(*cluster)
    boot_media.init_empty(cluster[1], "v1")
    cluster[1].covey("config", "device", "add", "v1", "cd", "disk", f"source={boot_media.echo_cd('ready')}")
    cluster[1].covey("start", "v1")
    machines.wait_for_console(cluster[1], "v1", "ready")
    run_script(cluster, "paste.js")


def log_in(member, secret):
    reply = member.tls().request("POST", "/1.0/auth/login", {"secret": secret})
    assert reply.code == 200, reply.body
    return {"Cookie": reply.headers["Set-Cookie"].split(";")[0]}


@test(180, cost="quick")
def logins():
    """Logins without a browser: permissions, limits, expiry, and validity on every member."""
    cluster = harness.Cluster(3)
    admin = cluster[1].rest
    admin.post("/1.0/projects", {"name": "team"})
    tenant = client_certificate("tenant")
    admin.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(tenant),
                                     "restricted": True, "projects": ["team"]})
    refused(403, "not authorized", cluster[1].tls().post, "/1.0/auth/logins", {})
    link = admin.post("/1.0/auth/logins", {})
    refused(403, "not authorized", cluster[1].tls().get, "/1.0/projects",
            headers={"Cookie": f"__Host-covey-login={link['secret']}"})
    full = log_in(cluster[2], link["secret"])
    for secret in (link["secret"], full["Cookie"].split("=")[1], "", "0" * 64):
        refused(403, "invalid, expired or already used", cluster[3].tls().post, "/1.0/auth/login", {"secret": secret})
    limited = log_in(cluster[3], cluster[2].tls(cert=tenant).post("/1.0/auth/logins", {})["secret"])
    assert full["Cookie"].split("=")[1] not in cluster[1].admin("sql", "global", ".dump").stdout

    for member in cluster:
        browser = member.tls()  # one connection, whose requests must not share a login or a cached response
        assert len(browser.get("/1.0/projects", headers=full)) == 2
        assert browser.get("/1.0/projects", headers=limited) == ["/1.0/projects/team"]
        assert browser.get("/1.0", headers=full)["auth"] == "trusted"
        assert browser.get("/1.0")["auth"] == "untrusted"
    refused(403, "requires a client certificate", browser.post, "/1.0/auth/logins", {}, headers=full)
    refused(404, "Login not found", browser.delete, f"/1.0/auth/logins/{link['id']}", headers=limited)
    (own,) = browser.get("/1.0/auth/logins?recursion=1", headers=limited)
    assert own["current"] and own["owner_name"] == "tenant" and own["status"] == "active", own

    # An origin that may call the API still cannot use the cookie.
    admin.patch("/1.0", {"config": {"core.https_allowed_origin": "*"}})
    refused(403, "not authorized", browser.get, "/1.0/projects", headers=full | {"Origin": "https://example.org"})

    # The login follows its owner's permissions, and ends with the certificate.
    admin.patch(f"/1.0/certificates/{own['owner']}", {"projects": ["default"]})
    assert browser.get("/1.0/projects", headers=limited) == ["/1.0/projects/default"]
    for _ in range(31):
        cluster[1].tls(cert=tenant).post("/1.0/auth/logins", {})
    refused(400, "Too many logins", cluster[1].tls(cert=tenant).post, "/1.0/auth/logins", {})
    admin.delete(f"/1.0/certificates/{own['owner']}")
    refused(403, "not authorized", browser.get, "/1.0/projects", headers=limited)
    assert cluster[1].covey("config", "login", "list", "--format", "csv").stdout.count("\n") == 1

    # A member knows the login without a leader. A day later the login and an unused link have expired.
    unused = admin.post("/1.0/auth/logins", {})["secret"]
    cluster[2].kill()
    cluster[3].kill()
    assert cluster[1].tls().get("/1.0/auth/identity", headers=full)["login"]
    cluster[1].kill()
    for member in cluster:
        member.extra_environment["COVEY_TEST_CLOCK_OFFSET_S"] = str(25 * 3600)
        member.start(wait=False)
    for member in cluster:
        member.wait_ready()
    refused(403, "not authorized", cluster[2].tls().get, "/1.0/projects", headers=full)
    refused(403, "invalid, expired or already used", cluster[2].tls().post, "/1.0/auth/login", {"secret": unused})
    count = ("sql", "global", "SELECT 'left: ' || count(*) FROM logins")
    wait_until(lambda: "left: 0" in cluster[1].admin(*count).stdout, 60, "the deletion of expired logins")


@test(180)
def login_expiry():
    """core.login_expiry lengthens new logins, and shortens existing ones for good."""
    clock = Clock()
    os.environ["COVEY_TEST_CLOCK_OFFSET_S"] = f"@{clock.path}"
    cluster = harness.Cluster(2)
    admin = cluster[1].rest

    def allow(value):
        admin.patch("/1.0", {"config": {"core.login_expiry": value}})

    def new_login(seconds):
        reply = cluster[2].tls().request("POST", "/1.0/auth/login", admin.post("/1.0/auth/logins", {}))
        assert f"Max-Age={seconds};" in reply.headers["Set-Cookie"], reply.headers
        return {"Cookie": reply.headers["Set-Cookie"].split(";")[0]}

    def valid(*cookies):
        (answers,) = {tuple(member.tls().get("/1.0/auth/identity", headers=one)["trusted"] for one in cookies)
                      for member in cluster}
        return list(answers)

    def pass_days(days):
        clock.hour += 24 * days
        clock.next_hour(20)
    for value in ("59M", "1y 1S", "30", "never"):
        refused(400, "from 1H to 1y", allow, value)
    daily = new_login(DAY_S)
    allow("30d")
    old, revoked = new_login(30 * DAY_S), new_login(30 * DAY_S)
    pass_days(3)
    young = new_login(30 * DAY_S)
    assert valid(daily, old, revoked, young) == [False, True, True, True]
    (login,) = [one for one in cluster[1].tls().get("/1.0/auth/logins?recursion=1", headers=revoked) if one["current"]]
    cluster[2].covey("config", "login", "revoke", login["id"])
    assert valid(old, revoked) == [True, False]

    allow("2d")
    assert valid(old, young) == [False, True]
    allow("1y")
    newest = new_login(365 * DAY_S)
    pass_days(2)
    assert valid(old, young, newest) == [False, False, True]
    allow("")
    assert valid(newest) == [False]


@test(180)
def login_handover():
    """A login moves to another member once, and only while its own member is offline."""
    speed_up()
    cluster = harness.Cluster(3, config=SHORT_OFFLINE)
    other, (serving, _) = cluster.leader(), cluster.followers()
    cookie, revoked = (log_in(serving, other.rest.post("/1.0/auth/logins", {})["secret"]) for _ in range(2))
    url = "/1.0/auth/logins?recursion=1&handover=true"
    (before,), (ended,) = (serving.tls().get(url, headers=one) for one in (cookie, revoked))
    assert not other.rest.get(url) and "handover" not in str(other.rest.get("/1.0/auth/logins?recursion=1"))
    other.rest.delete(f"/1.0/auth/logins/{ended['id']}")

    def refuse(code, text, secret):
        refused(code, text, other.tls().post, "/1.0/auth/login", {"secret": secret})

    refuse(400, f"considers {serving.name} offline", before["handover"])
    of_online_member = other.tls().get(url, headers=cookie)[0]["handover"]
    serving.kill()
    wait_until(lambda: other.rest.get(f"/1.0/cluster/members/{serving.name}")["status"] == "Offline", 60, "its status")
    refuse(400, f"considers {other.name} offline", of_online_member)
    login, member, signature = before["handover"].split(".")
    for secret in (ended["handover"], f"{login}.{member}.", f"{login}.999.{signature}", f"{login}..", "." * 5000,
                   f"{login}.{member}.{ended['handover'].split('.')[2]}"):
        refuse(403, "invalid, expired or already used", secret)

    moved = log_in(other, before["handover"])
    (after,) = other.tls().get("/1.0/auth/logins?recursion=1", headers=moved)
    assert (after["id"], after["expires_at"], after["current"]) == (before["id"], before["expires_at"], True)
    refused(403, "not authorized", other.tls().get, "/1.0/projects", headers=cookie)
    refuse(403, "invalid, expired or already used", before["handover"])


main()
