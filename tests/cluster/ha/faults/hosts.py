"""Faults of a member's host and of its configuration."""
import os
import shutil
import subprocess

from faults import Finding, advised_commands, fault, run_fix
from harness import certificate_body, client_certificate, wait_until
from hidden_files import hidden

SECONDS = 120


@fault("program", "kernel", "id-range")
def host_lacks_requirements(cluster):
    member = cluster[2]
    with hidden(member, shutil.which("rsync"), "/proc/sys/kernel/seccomp/actions_avail", "/etc/subuid"):
        yield (Finding("program", "apt install rsync", member=member), Finding("kernel", "seccomp", member=member),
               Finding("id-range", member=member))


@fault("disk", "audit")
def state_directory_fills_up(cluster):
    """The member is a spare. With a copy of the database, it would restart whenever that copy had to grow."""
    cluster[1].covey("config", "set", "cluster.max_standby=0")
    member = cluster.add(start=False)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g,mode=711", "tmpfs", member.dir], check=True)
    member.start().join(cluster[1])
    cluster.wait_online()

    def shrink():
        disk = os.statvfs(member.dir)
        size = f"remount,size={(disk.f_blocks - disk.f_bfree) * disk.f_frsize}"
        return member.run(["mount", "-o", size, member.dir], check=False).returncode == 0
    wait_until(shrink, SECONDS, "a file system without free space")
    for _ in range(40):  # more than the rest of the log's last page
        member.rest.request("DELETE", "/1.0/profiles/missing")
    yield Finding("disk", member.dir, "available", member=member), Finding("audit", "No space", member=member)
    member.run(["mount", "-o", "remount,size=1g", member.dir])
    yield
    cluster[1].covey("cluster", "remove", member.name)
    cluster.members.remove(member.stop())
    cluster[1].covey("config", "unset", "cluster.max_standby")


@fault("acme")
def acme_authority_is_down(cluster):
    cluster[2].covey("config", "set", "acme.domain=cloud.example.net", "acme.email=admin@example.net",
                     "acme.agree_tos=true", "acme.ca_url=https://127.0.0.1:9/dir")
    yield Finding("acme", "There is no ACME certificate", "connection refused")
    cluster[2].covey("config", "unset", "acme.domain")


@fault("certificate")
def certificate_expires(cluster):
    cert = client_certificate("expiring")
    subprocess.run(["openssl", "req", "-x509", "-key", f"{cert}.key", "-sha384", "-days", "2", "-subj", "/CN=expiring",
                    "-out", f"{cert}.crt"], check=True, capture_output=True)
    cluster[1].rest.post("/1.0/certificates", {"type": "metrics", "certificate": certificate_body(cert)})
    problem = yield Finding("certificate", "trusted certificate")
    run_fix(cluster[1], problem, ends="certificate", does="config trust remove")


@fault("bgp")
def bird_is_removed(cluster):
    member = cluster[2]
    member.covey("config", "set", "core.bgp_asn=64512", f"core.bgp_address={member.host}",
                 f"core.bgp_routerid={member.host}")
    wait_until(lambda: os.path.exists(f"{member.dir}/bgp/bird.ctl"), SECONDS, "the start of BIRD")
    with hidden(member, shutil.which("bird")):
        member.covey("config", "set", "core.bgp_routerid=192.0.2.1")  # BIRD must validate its new configuration
        yield Finding("bgp", "bird2", member=member)
    yield
    member.covey("config", "set", "core.bgp_asn=", "core.bgp_address=", "core.bgp_routerid=")


@fault("images-lost", "backups-lost")
def volume_of_the_member_is_lost(cluster):
    member = cluster[3]
    member.covey("storage", "volume", "create", "default", "lost", "--target", member.name)
    member.covey("config", "set", "storage.images_volume=default/lost", "storage.backups_volume=default/lost")
    os.rename(os.path.dirname(os.path.dirname(os.path.realpath(f"{member.dir}/images"))), f"{member.test.dir}/away")
    member.covey("config", "set", "storage.images_volume=", "storage.backups_volume=")
    for problem in (yield Finding("images-lost", member=member), Finding("backups-lost", member=member)):
        run_fix(member, problem, ends=("images-lost", "backups-lost"))
    member.covey("storage", "volume", "delete", "default", "lost", "--target", member.name)


@fault("stored-value", "inactive-keys", "autostart")
def stored_state_is_unusable(cluster):
    """These are found when a member starts or becomes the leader."""
    first, leader, shared = cluster[1], cluster.leader(), f"{cluster[1].test.dir}/shared"
    os.mkdir(shared)
    first.covey("profile", "create", "old")
    first.covey("profile", "set", "old", "snapshots.pattern=daily")
    first.admin("sql", "global", "UPDATE profiles_config SET value = '{{ a' WHERE key = 'snapshots.pattern'")
    first.admin("sql", "global", "INSERT INTO config (key, value) VALUES ('network.ovn.integration_bridge', 'old0')")
    first.covey("init", "busybox", "boots", "--target", leader.name, "-c", "boot.autostart=true")
    first.covey("config", "device", "add", "boots", "shared", "disk", f"source={shared}", "path=/mnt")
    os.rmdir(shared)
    leader.expected_down = True
    leader.admin("shutdown")
    wait_until(lambda: not leader.alive(), SECONDS, "the end of the leader")
    leader.start()
    value, keys, autostart = yield (Finding("stored-value", "snapshots.pattern", url="/1.0/profiles/old"),
                                    Finding("inactive-keys", "network.ovn.integration_bridge"),
                                    Finding("autostart", shared, url="/1.0/instances/boots"))
    os.mkdir(shared)
    first.covey(*advised_commands(autostart, ends="autostart")[-1], check=False)  # it may have started already
    run_fix(first, value, ends="stored-value", does="profile unset")
    run_fix(first, keys, ends="inactive-keys", does="config unset")
    yield
    first.covey("delete", "--force", "boots")
    first.covey("profile", "delete", "old")
