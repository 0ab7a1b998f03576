"""`covey cluster form` encrypts a new overlay where the hosts can, and the doctor offers that for an existing one.

An `ip` that pretends to install keys and policies, or refuses to, stands in for the kernel. The probes are real.
tests/vm/overlay-encryption tests the encryption itself."""
import os
import shutil
import subprocess

import harness
from forming import Form, unattended, write_file, write_preseed
from harness import main, test, wait_until
from host_cluster import HostCluster

QUESTION = "Continue? (yes/no) [default=no]: "
FIRST_IN_PATH = "/usr/local/sbin"
IP = """#!/bin/sh
case " $* " in
*" xfrm "*) exit 0 ;;
*" -batch - "*)
  lines=$(cat)
  case $lines in xfrm*) exec test ! -e {refusal} ;; esac
  printf '%s\\n' "$lines" | {ip} "$@"
  exit ;;
esac
exec {ip} "$@"
"""


@test(300, cost="costly")
def form_encrypts_where_the_hosts_can():
    refusal = write_file("no-esp", "")
    directory = os.path.join(harness.CURRENT.dir, "bin")
    os.mkdir(directory)
    os.chmod(write_file("bin/ip", IP.format(refusal=refusal, ip=shutil.which("ip"))), 0o755)
    subprocess.run(["mount", "--bind", directory, FIRST_IN_PATH], check=True)  # in the test's mount namespace
    try:
        check_forming(refusal)
    finally:
        subprocess.run(["umount", "--lazy", FIRST_IN_PATH], check=True)


def check_forming(refusal):
    one, two = HostCluster(2, formed=False)

    def decline(*texts):
        first, other = unattended(one, "--expect", "2"), unattended(two, "--join")
        first.expect(QUESTION).type("no").ends(1, "Encryption:      none", "can then read and forge", *texts)
        other.ends(1)
    decline("node1: overlay.encryption requires a kernel with IPsec ESP")
    path = write_preseed([one, two], network={"config": {"overlay.encryption": "true"}})
    for command in [Form(member, "--preseed", path) for member in (one, two)]:
        command.ends(1, "nothing was changed", "requires a kernel with IPsec ESP")
    os.remove(refusal)
    two.shell("nft", "add table ip path; add chain ip path input { type filter hook input priority 0; }; "
                     "add rule ip path input ip protocol 50 drop")
    decline(f"node2: no ESP packets (IP protocol 50) reach it from {one.host}")
    two.shell("nft", "delete table ip path")

    path = write_preseed([one, two])
    first, other = (Form(member, "--preseed", path) for member in (one, two))
    first.ends(0, "Encryption:      IPsec")
    other.ends(0)
    assert two.rest.get("/1.0/networks/coveynet0")["config"]["overlay.encryption"] == "true"

    def is_offered():
        result = one.covey("doctor", check=False)
        assert "encrypted, so" not in result.stdout, "the offer is no incident"
        return "covey network set coveynet0 overlay.encryption=true" in result.stderr
    assert not is_offered()
    one.covey("network", "unset", "coveynet0", "overlay.encryption")
    wait_until(is_offered, 60, "the doctor's offer")
    one.covey("network", "set", "coveynet0", "overlay.encryption=false")
    assert not is_offered()


main()
