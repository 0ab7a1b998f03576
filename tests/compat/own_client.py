"""Features of covey's own client that need other programs or a second server."""
import glob
import os
import re
import subprocess

import harness
from harness import PASSWORD, Cluster, client_certificate, main, needs_covey, program, test, wait_until

ROOT_DISK = {"root": {"path": "/", "pool": "default", "type": "disk"}}


def check_relay(near, far):
    """`near` does not listen on the network, so `far` cannot connect to it."""
    near.covey("exec", "c1", "--", "sh", "-c", "head -c 9000000 /dev/urandom >/root/big")
    digest = near.covey("exec", "c1", "--", "md5sum", "/root/big").stdout
    assert near.covey("shell", "c1", "--env", "A=1", "echo").stdout == "su -l\n"
    near.covey("snapshot", "c1", "s0")
    assert "not listening" in near.covey("copy", "c1", "far:c1", check=False).stderr
    assert "pull, push or relay" in near.covey("copy", "c1", "far:c1", "--mode", "mail", check=False).stderr
    near.covey("copy", "c1", "far:c1", "--mode", "relay")
    near.covey("snapshot", "c1", "s1")
    near.covey("copy", "c1", "far:c1", "--mode", "relay", "--refresh")
    assert len(far.rest.get("/1.0/instances/c1/snapshots")) == 2
    assert "already exists" in near.covey("copy", "c1", "far:c1", "--mode", "relay", check=False).stderr
    near.covey("move", "far:c1", "local:back", "--mode", "relay")
    assert far.rest.get("/1.0/instances") == []
    near.covey("start", "back")
    assert near.covey("exec", "back", "--", "md5sum", "/root/big").stdout == digest

    near.covey("storage", "volume", "create", "default", "v")
    near.covey("storage", "volume", "attach", "default", "v", "back", "/v")
    near.covey("exec", "back", "--", "cp", "/root/big", "/v")
    near.covey("storage", "volume", "snapshot", "default", "v", "s0")
    near.covey("storage", "volume", "copy", "default/v", "far:default/v", "--mode", "relay")
    near.covey("storage", "volume", "move", "far:default/v", "local:default/w", "--mode", "relay")
    assert far.rest.get("/1.0/storage-pools/default/volumes/custom") == []
    assert len(near.rest.get("/1.0/storage-pools/default/volumes/custom/w/snapshots")) == 1
    near.covey("storage", "volume", "attach", "default", "w", "back", "/w")
    near.covey("exec", "back", "--", "cmp", "/root/big", "/w/big")


def run_sftp(port, user, password, commands):
    helper = os.path.join(harness.CURRENT.dir, "askpass")
    with open(helper, "w", encoding="ascii") as file:
        file.write(f"#!/bin/sh\necho {password}\n")
    os.chmod(helper, 0o755)
    options = ["-F", "/dev/null", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-oBatchMode=no",
               "-oPubkeyAuthentication=no", "-oIdentityAgent=none", "-oNumberOfPasswordPrompts=1"]
    return subprocess.run(["sftp", *options, "-b", "-", "-P", port, f"{user}@127.0.0.1"], input=commands, text=True,
                          env=dict(os.environ, SSH_ASKPASS=helper, SSH_ASKPASS_REQUIRE="force"), capture_output=True,
                          timeout=120, check=False, cwd=harness.CURRENT.dir)


def check_listener(member):
    for arguments, text in ((["c1/root"], "Instance path"), (["c1", "/mnt", "--listen", ":0"], "together"),
                            (["c1", "/mnt", "--no-auth"], "target path"), (["none"], "not found"),
                            (["c1", "--listen", "127.0.0.1"], "ADDRESS:PORT")):
        assert text in member.covey("file", "mount", *arguments, check=False).stderr, arguments
    for flags in (["--listen", "127.0.0.1:0", "--auth-user", "ann"], ["--no-auth"]):
        with subprocess.Popen([program("covey"), "file", "mount", "c1", *flags], env=member.environment(), text=True,
                              stdout=subprocess.PIPE) as server:
            try:
                port = re.fullmatch(r"SSH SFTP listening on 127\.0\.0\.1:(\d+)\n", server.stdout.readline())[1]
                password = "".join(re.findall(r'"ann" and password "(\w+)"', server.stdout.readline()))
                if "--no-auth" not in flags:
                    assert "Permission denied" in run_sftp(port, "ann", "wrong", "ls /\n").stderr
                    assert "Permission denied" in run_sftp(port, "bob", password, "ls /\n").stderr
                result = run_sftp(port, "ann", password, "get /root/big big\nput big /root/again\n")
                assert result.returncode == 0, result
                member.covey("exec", "c1", "--", "sh", "-ec", "cmp /root/big /root/again; rm /root/again")
            finally:
                server.terminate()


def check_stop_with_console(member):
    assert "forcing" in member.covey("stop", "c1", "--console", "--force", check=False).stderr
    assert "--all" in member.covey("stop", "--all", "--console", check=False).stderr
    member.covey("exec", "c1", "--", "tee", "-a", "/etc/inittab",
                 stdin="::once:/bin/touch /root/up\n::shutdown:/bin/echo farewell\n")
    member.covey("config", "set", "c1", "raw.lxc=lxc.signal.halt=SIGUSR2")
    member.covey("restart", "c1", "--force")
    wait_until(lambda: member.covey("exec", "c1", "--", "test", "-e", "/root/up", check=False).returncode == 0, 60)
    keyboard, unused = os.pipe()  # the end of input would detach from the console
    result = subprocess.run([program("covey"), "stop", "c1", "--console"], env=member.environment(), stdin=keyboard,
                            capture_output=True, text=True, timeout=120, check=False)
    os.close(keyboard)
    os.close(unused)
    assert result.returncode == 0 and "farewell" in result.stdout, result
    assert member.rest.get("/1.0/instances/c1")["status"] == "Stopped"


def check_incus_image_source(near, far):
    """The stock incus client names the protocol "incus" in the source of an image."""
    def incus(*arguments):
        environment = {"INCUS_DIR": far.dir, "INCUS_CONF": os.path.join(harness.CURRENT.dir, "incus-conf")}
        return far.run(["incus", *arguments], stdin="", env=environment)
    near.covey("config", "set", f"core.https_address={near.address}")
    incus("remote", "add", "near", near.covey("config", "trust", "add", "--name", "incus", "-q").stdout.split()[-1])
    incus("image", "copy", "near:busybox", "local:", "--alias", "private")
    incus("image", "delete", "private")
    image = near.rest.get("/1.0/images")[0]
    near.rest.patch(image, {"public": True})
    incus("launch", "near:busybox", "launched")
    assert far.rest.get(image)["update_source"]["server"] == f"https://{near.address}"
    assert far.rest.get("/1.0/instances/launched")["status"] == "Running"


def check_pinned_certificate(near):
    """A certificate that the host's authorities accept does not replace the pinned one."""
    authorities = os.path.join(harness.CURRENT.dir, "authorities")
    pinned = os.path.join(near.environment()["COVEY_CONF"], "servercerts", "far.crt")
    os.mkdir(authorities)
    near.covey("query", "far:/1.0")
    os.rename(pinned, f"{authorities}/far.crt")
    os.rename(client_certificate("other") + ".crt", pinned)
    subprocess.run(["openssl", "rehash", authorities], check=True)
    script = 'mount --bind "$1" /etc/ssl/certs && exec "$2" query far:/1.0'
    result = near.run(["unshare", "--mount", "sh", "-c", script, "sh", authorities, program("covey")], check=False)
    assert result.returncode == 1 and "certificate" in result.stderr, result


@test(240, cost="slow")
def own_client():
    needs_covey("it tests covey's client")
    cluster = Cluster(2, formed=False)
    near, far = cluster
    for member in cluster:
        member.preseed({"storage_pools": [{"name": "default", "driver": "dir"}],
                        "profiles": [{"name": "default", "devices": ROOT_DISK}]})
    far.covey("config", "set", f"core.https_address={far.address}", f"core.trust_password={PASSWORD}")
    near.covey("remote", "add", "far", far.address, "--accept-certificate", "--password", PASSWORD)
    cluster.import_image()
    near.covey("launch", "busybox", "c1")
    check_relay(near, far)
    check_listener(near)
    check_stop_with_console(near)
    check_incus_image_source(near, far)
    check_pinned_certificate(near)


@test(60)
def manual_pages():
    """Every command that the help lists has an installed page, and groff has no warning for any of them."""
    needs_covey("it tests covey's client")
    directory = os.path.join(os.path.dirname(os.path.dirname(program("covey"))), "share", "man", "man1")
    pages = sorted(glob.glob(f"{directory}/covey*.1"))
    referenced = {"covey"}
    for page in pages:
        with open(page, encoding="utf-8") as file:
            referenced |= {name.replace("\\-", "-") for name in re.findall(r"^\.BR (\S+) \(1\)", file.read(), re.M)}
    assert {f"{directory}/{name}.1" for name in referenced} == set(pages) and len(pages) > 200
    result = subprocess.run(["groff", "-man", "-ww", "-z", "-Tutf8", *pages], capture_output=True, check=True)
    assert not result.stderr, result.stderr
    shown = subprocess.run(["groff", "-man", "-Tascii", "-P-cbou", f"{directory}/covey-storage-volume-attach.1"],
                           capture_output=True, text=True, check=True).stdout
    assert "covey storage volume attach default data web /srv/data" in shown, shown


main()
