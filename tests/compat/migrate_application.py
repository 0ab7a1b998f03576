"""`covey admin migrate-from` moves a working application from real LXD and Incus servers into a formed cluster."""
import concurrent.futures
import os
import pathlib
import signal
import struct
import subprocess
from datetime import datetime

from crashes import waiting_at
from forming import Form, assert_formed, write_preseed
from harness import main, needs_covey, program, refused, test, wait_until
from host_cluster import HostCluster
from peer_daemons import PeerDaemon

POOL = ("--pool", "default=local")
# Every name with its number of links, owner, mode and content.
FILES = "cd /; for f in $(find srv data -type f | sort); do echo $(stat -c '%n %h %u:%g %a' $f) $(cat $f); done"
BOOT = "::sysinit:/bin/busybox httpd -p 80 -h /srv"
ACL, NO_ID = "system.posix_acl_access", 0xFFFFFFFF


class Site:
    """A source whose application is `web`, which fetches pages from `db`, and a forward that leads to `web`."""

    def __init__(self, kind, number, host, member):
        self.source, self.host, self.member = PeerDaemon(kind, beside=host).start(wait=False), host, member
        self.kind, self.bridge = kind, f"{kind}br0"
        self.web, self.db = f"{kind}-web", f"{kind}-db"
        self.subnet, self.public = f"10.55.{number}", f"198.51.100.{number}"

    def prepare(self):
        old = self.source.wait_ready().listen().import_image(f"{self.kind}-image").client
        old("network", "create", self.bridge, f"ipv4.address={self.subnet}.1/24", "ipv4.nat=true",
            f"ipv6.address=fd55:{self.subnet[-1]}::1/64")
        old("profile", "device", "add", "default", "eth0", "nic", f"network={self.bridge}", "name=eth0")
        old("profile", "set", "default", "environment.SITE", self.kind)
        arguments = ["--name", "covey"] if self.kind == "lxd" else ["covey"]
        self.member.covey("remote", "add", self.kind, old("config", "trust", "add", *arguments).stdout.split()[-1])

    def create(self, name, hwaddr, *flags):
        """The MAC address decides which address DHCP assigns."""
        self.source.client("init", "-q", f"{self.kind}-image", name, "-c", "raw.lxc=lxc.signal.halt=SIGUSR2",
                           "-c", f"volatile.eth0.hwaddr=00:16:3e:{hwaddr}", *flags)

    def install(self):
        old, volume = self.source.client, f"{self.kind}-data"
        self.create(self.web, f"77:0{self.subnet[-1]}:01")
        self.create(self.db, f"77:0{self.subnet[-1]}:02", "-c", "boot.autostart.priority=1")
        old("storage", "volume", "create", "default", volume, "snapshots.expiry=2d")
        old("storage", "volume", "attach", "default", volume, self.db, "data", "/data")
        old("start", self.web, self.db)
        for name in (self.web, self.db):
            shell(old, name, f"""mkdir -p /srv /data; cd /srv; echo {name} >index.html; echo '{BOOT}' >>/etc/inittab
                httpd -p 80 -h /srv; echo one >a; ln a b; ln a grüße; chown 33:34 a; cp -p a twin
                echo row >/data/x; ln /data/x /data/y; chown 70:70 /data/x
                for d in /srv /data; do dd of=$d/hole bs=1 seek=1M count=0; touch $d/shared; done""")
        root = root_of(self.source, self.db)
        for directory in ("srv", "data"):
            os.setxattr(f"{root}/{directory}/shared", ACL, acl_in(root))
        self.at_snapshot = shell(old, self.db, FILES)
        self.source.rest.post(f"/1.0/instances/{self.db}/snapshots", {"name": "first"})
        self.source.rest.post(f"/1.0/storage-pools/default/volumes/custom/{volume}/snapshots", {"name": "first"})
        shell(old, self.db, "cd /srv; cp -p b copy; mv copy b; ln twin new; echo more >>/data/x; ln /data/x /data/z")
        self.addresses = wait_until(lambda: addresses(self.source, self.web, self.db), 60, "addresses at the source")
        old("network", "forward", "create", self.bridge, self.public, f"target_address={self.addresses[self.web][0]}")

    def probe(self, run, server, router, client):
        """What users of the application see. `client` reaches the forward through `router`."""
        client.shell("ip", "route", "replace", self.public, "via", router.host)
        assert wait_until(lambda: addresses(server, self.web, self.db), 60, "addresses") == self.addresses
        ipv4, ipv6 = self.addresses[self.db]
        for target in (self.db, f"{self.db}.{self.kind}", ipv4, f"[{ipv6}]"):
            # A connection that starts while the IPv6 address is tentative has the source ::1, and gets no answer.
            fetch = f"timeout 3 wget -qO- http://{target}/ || true"
            wait_until(lambda: shell(run, self.web, fetch) == self.db, 60, target)
        assert client.shell("busybox", "wget", "-Y", "off", "-qO-", f"http://{self.public}/").strip() == self.web
        root = root_of(server, self.db)
        assert [os.getxattr(f"{root}/{directory}/shared", ACL) for directory in ("srv", "data")] == [acl_in(root)] * 2
        shell(run, self.web, f"test -S /dev/{self.kind}/sock")
        return {name: shell(run, name, f"echo $SITE; ls /sys/class/net; {FILES}") for name in (self.web, self.db)}

    def migrate(self, *flags, **options):
        return self.member.admin("migrate-from", self.kind, "--yes", *flags, seconds=240, **options)

    def original(self, name):
        return self.source.rest.get(f"/1.0/instances/{name}")

    def copy(self, name):
        return self.member.rest.get(f"/1.0/instances/{name}")


def shell(run, name, script):
    return run("exec", name, "--", "sh", "-ec", script).stdout.strip()


def root_of(server, name):
    return f"/proc/{server.rest.get(f'/1.0/instances/{name}/state')['pid']}/root"


def acl_in(root):
    """An ACL that lets the container's user 33 and its group 44 read, as the host sees it."""
    etc = os.stat(f"{root}/etc")
    entries = (1, 6, NO_ID), (2, 4, etc.st_uid + 33), (4, 4, NO_ID), (8, 4, etc.st_gid + 44), (16, 4, NO_ID)
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in (*entries, (32, 0, NO_ID)))


def addresses(server, *names):
    """The IPv4 and the IPv6 address of each instance, or None until all have both."""
    found = {}
    for name in names:
        listed = server.rest.get(f"/1.0/instances/{name}/state")["network"]["eth0"]["addresses"]
        found[name] = sorted(one["address"] for one in listed if one["scope"] == "global")
    return found if all(len(both) == 2 for both in found.values()) else None


def check_application(site, members, client):
    member = site.member
    before = site.probe(site.source.client, site.source, site.host, client)
    assert "srv/a 2 33:34 644 one\nsrv/b 1 " in before[site.db] and "data/z 3 70:70" in before[site.db], before
    plan = site.migrate(check=False)
    assert plan.returncode == 1 and plan.stdout.count("add --pool default=local") == 1, plan
    output = site.migrate(*POOL).stdout
    assert "found no difference" in output and "Its MTU becomes" in output, output
    old, new = (server.rest.get(f"/1.0/storage-pools/{pool}/volumes/custom/{site.kind}-data/snapshots?recursion=1")[0]
                for server, pool in ((site.source, "default"), (member, "local")))
    for field in ("expires_at", "created_at") if site.kind == "incus" else ("expires_at",):  # LXD has no creation date
        assert datetime.fromisoformat(old[field]) == datetime.fromisoformat(new[field]), (old, new)
    if site.copy(site.web)["location"] == site.copy(site.db)["location"]:  # any placement must work
        other = next(one.name for one in members if one.name != site.copy(site.db)["location"])
        member.covey("stop", site.web, "--force")
        member.covey("move", site.web, "--target", other)
        member.covey("start", site.web)
    for router in members:
        assert site.probe(member.covey, member, router, client) == before
    assert_formed(members, "dir")
    for server in (site.source, member):
        assert not server.rest.get(f"/1.0/instances/{site.db}/backups")

    member.covey("stop", site.db, "--force")
    assert "nothing left to migrate" in site.migrate(*POOL).stdout
    member.covey("restore", site.db, "first")
    member.covey("storage", "volume", "restore", "local", f"{site.kind}-data", "first")
    member.covey("start", site.db)
    assert shell(member.covey, site.db, FILES) == site.at_snapshot, site.at_snapshot
    site.probe(member.covey, member, member, client)
    for name in (site.web, site.db):
        site.source.client("delete", name)
    site.source.client("storage", "volume", "delete", "default", f"{site.kind}-data")


def check_damaged_copy(site, members):
    """A file that differs after the last pass is found, and the migration works again after the copy's deletion."""
    site.create("app", "77:1a:be")
    site.source.client("start", "app")
    shell(site.source.client, "app", "echo good >/root/file")
    assert site.migrate(*POOL, env={"COVEY_TEST_CRASH_AT": "migrate-from:instance-stopping"},
                        check=False).returncode == -9
    holder = next(one.dir for one in members if one.name == site.copy("app")["location"])
    roles = {one["server_name"]: one["roles"] for one in site.member.rest.get("/1.0/cluster/members?recursion=1")}
    leader = next(one for one in members if "database-leader" in roles[one.name])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with waiting_at(leader, "refresh:copied", lambda: pool.submit(site.migrate, *POOL, check=False)) as migration:
            for path in pathlib.Path(holder).glob("storage-pools/local/containers/*/rootfs/root/file"):
                was = os.stat(path)
                path.write_text("evil\n", encoding="ascii")
                os.utime(path, ns=(was.st_atime_ns, was.st_mtime_ns))
        result = migration.result()
    assert result.returncode == 1 and "Difference: instance/app: /root/file has other content" in result.stdout, result
    assert (site.original("app")["status"], site.copy("app")["status"]) == ("Running", "Stopped")

    site.member.covey("delete", "app")
    leased = wait_until(lambda: addresses(site.source, "app"), 60, "the address")["app"][0]
    shell(site.source.client, "app", "killall -USR2 udhcpc")  # it releases the lease
    wait_until(lambda: leased not in str(site.source.rest.get(f"/1.0/networks/{site.bridge}/leases")), 60, "release")
    site.source.client("stop", "app", "--force")
    site.migrate(*POOL)
    copy = site.copy("app")
    assert copy["config"]["volatile.uuid"] == site.original("app")["config"]["volatile.uuid"], copy
    assert copy["devices"]["eth0"]["ipv4.address"] == leased, (leased, copy)


def check_mappings(site):
    """An address that must change is announced, and a bridge that cannot be an overlay keeps its instances together."""
    old = site.source.client
    old("network", "create", "lab0", "ipv4.address=10.56.0.1/24", "ipv6.address=none", "dns.mode=dynamic")
    old("network", "create", "jumbo0", "ipv4.address=none", "ipv6.address=none", "bridge.mtu=1500")
    for name in ("left", "right"):
        old("init", "--empty", name, "--network", "lab0")
    old("network", "forward", "create", "lab0", "198.51.100.9", "target_address=10.56.0.9")
    old("config", "device", "set", "left", "eth0", "ipv4.address=10.56.0.9")
    plan = site.migrate(*POOL, "--network", "lab0=eth0", check=False)
    assert plan.returncode == 1 and 'The address 10.56.0.9 of "eth0" changes' in plan.stdout, plan
    assert "It names 10.56.0.9, which instance/left cannot keep" in plan.stdout, plan
    output = site.migrate(*POOL).stdout
    assert output.count("cannot become an overlay") == 2 and "network/jumbo0 sets the MTU 1500" in output, output
    forward = site.member.rest.get("/1.0/networks/lab0/forwards/198.51.100.9")
    assert site.copy("left")["location"] == site.copy("right")["location"] == forward["location"]


def check_privileged_attributes(site):
    """A privileged container keeps Samba's attribute. Another one moves without it, which is a difference."""
    name = b"/root/\xff"
    for instance, hwaddr, privileged in (("samba", "77:00:04", "true"), ("guest", "77:00:05", "false")):
        site.create(instance, hwaddr, "-c", f"security.privileged={privileged}")
        path = os.fsencode(f"{site.source.dir}/storage-pools/default/containers/{instance}/rootfs") + name
        os.mknod(path)
        os.setxattr(path, "security.NTACL", b"rights")
    output = site.migrate(*POOL, check=False).stdout
    assert output.count("Difference:") == 1 and "has lost the attribute security.NTACL" in output, output
    site.member.covey("config", "unset", "guest", "user.migrate-from.difference")
    site.member.covey("start", "samba")
    assert os.getxattr(os.fsencode(root_of(site.member, "samba")) + name, "security.NTACL") == b"rights"


def check_dead_member(site, dead):
    """The plan notices a member that is still listed as online."""
    site.source.client("init", "--empty", "late")
    dead.kill()
    create = (site.member.rest.post, f"/1.0/instances?target={dead.name}", {"name": "lost", "source": {"type": "none"}})
    refused((400, 500, 503), dead.name, *create)
    host = site.source.rest.get("/1.0")["environment"]["server_name"]
    plan = site.migrate(*POOL, "--member", f"{host}={dead.name}", check=False)
    assert "nothing was changed" in plan.stderr and f'member "{dead.name}"' in plan.stdout, plan


def check_stubborn_original(site):
    """Incus refuses changes after a shutdown has timed out. The copy then never asks for its address."""
    site.create("slow", "77:00:03", "-c", "boot.autostart=true", "-c", "raw.lxc=lxc.signal.halt=SIGWINCH")
    site.source.client("start", "slow")
    address = wait_until(lambda: addresses(site.source, "slow"), 60, "the address")["slow"][0]
    shell(site.source.client, "slow", "sed -i s/udhcpc/true/ /etc/rc")
    assert "did not shut down" in site.migrate(*POOL, "--timeout", "1", check=False).stderr
    original = site.original("slow")
    assert (original["status"], original["config"]["boot.autostart"]) == ("Running", "true"), original
    command = [*site.member.launcher, program("covey"), "admin", "migrate-from", site.kind, "--yes", *POOL, "--force",
               "--timeout", "1"]
    with subprocess.Popen(command, env=site.member.environment(), text=True, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT) as process:
        wait_until(lambda: process.poll() is not None or site.copy("slow")["status"] == "Running", 120, "the start")
        process.send_signal(signal.SIGINT)  # ends the wait for the address
        output = process.stdout.read()
    assert process.returncode == 1 and f"has not received the original's address {address}" in output, output
    assert "complete" not in output and site.copy("slow")["config"]["boot.autostart"] == "true", output

    difference = site.copy("slow")["config"]["user.migrate-from.difference"]
    assert address in difference and f"Difference: instance/slow: {difference}" in output, (difference, output)
    unresolved = site.migrate(*POOL, check=False)
    assert unresolved.returncode == 1 and f"An earlier run found: {difference}" in unresolved.stdout, unresolved
    site.member.covey("config", "unset", "slow", "user.migrate-from.difference")
    assert "nothing left to migrate" in site.migrate(*POOL).stdout


@test(600, cost="long")
def migrate_application():
    """The application answers as before, with --pool as the only option. What goes wrong is reported."""
    needs_covey("the other servers are the sources")
    hosts = HostCluster(2, formed=False)
    members = list(hosts.members)
    lxd, incus = (Site(kind, number, hosts.add(start=False), members[0]) for number, kind in ((1, "lxd"), (2, "incus")))
    client = hosts.add(start=False)
    preseed = write_preseed(members)
    for command in [Form(member, "--preseed", preseed) for member in members]:
        command.ends(0)
    for site in (lxd, incus):
        site.prepare()
        site.install()
    for site in (lxd, incus):
        check_application(site, members, client)
    check_damaged_copy(lxd, members)
    check_mappings(lxd)
    check_privileged_attributes(lxd)
    check_stubborn_original(incus)
    check_dead_member(lxd, members[1])


main()
