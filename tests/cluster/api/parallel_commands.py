"""`covey` commands that change different parts of one object at the same time all succeed, and none undoes another."""
import concurrent.futures
import json
import os
import pty
import subprocess

from harness import Cluster, client_certificate, main, needs_covey, program, test

NUMBERS = range(1, 7)


def run_together(member, command, stdin=None):
    """Runs the command once for each number, which replaces the # in it and in its input."""
    def run(number):
        given = stdin and stdin.replace("#", str(number))
        return member.covey(*command.replace("#", str(number)).split(), stdin=given or "")
    with concurrent.futures.ThreadPoolExecutor(len(NUMBERS)) as pool:
        list(pool.map(run, NUMBERS))


def check_keys(member, noun, name, url):
    """The values come from standard input, which a repeated attempt cannot read again."""
    def stored():
        return {key: value for key, value in member.rest.get(url)["config"].items() if key.startswith("user.")}
    run_together(member, f"{noun} set {name} user.k#=-", stdin="v#")
    assert stored() == {f"user.k{number}": f"v{number}" for number in NUMBERS}, noun
    run_together(member, f"{noun} unset {name} user.k#")
    assert stored() == {}, noun


def check_parts(member, add, remove, url, field, others=0):
    run_together(member, add)
    assert len(member.rest.get(url)[field]) == others + len(NUMBERS), add
    run_together(member, remove)
    assert len(member.rest.get(url)[field]) == others, remove


def single_member():
    needs_covey("its client does not retry")
    return Cluster(1)[1]


@test(120, cost="costly")
def parallel_commands_change_one_instance():
    member = single_member()
    url = "/1.0/instances/c1"
    member.covey("init", "--empty", "c1")
    run_together(member, "storage volume create default v#")
    run_together(member, "profile create p#")
    check_keys(member, "config", "c1", url)
    check_parts(member, "storage volume attach default v# c1 /m#", "config device remove c1 v#", url, "devices")
    check_parts(member, "profile add c1 p#", "profile remove c1 p#", url, "profiles", others=1)


@test(240, cost="slow")
def parallel_commands_change_other_objects():
    member = single_member()
    member.covey("storage", "volume", "create", "default", "v")
    member.covey("network", "acl", "create", "acl")
    member.covey("network", "zone", "create", "example.org")
    member.covey("network", "zone", "record", "create", "example.org", "www")
    network = f"pc{os.getpid()}"
    member.covey("network", "create", network, "ipv4.address=none", "ipv6.address=none")
    url = f"/1.0/cluster/members/{member.name}"
    check_keys(member, "network", network, f"/1.0/networks/{network}")
    member.covey("network", "delete", network)
    check_keys(member, "profile", "default", "/1.0/profiles/default")
    check_keys(member, "project", "default", "/1.0/projects/default")
    check_keys(member, "storage", "default", "/1.0/storage-pools/default")
    check_keys(member, "storage volume", "default v", "/1.0/storage-pools/default/volumes/custom/v")
    check_keys(member, "cluster", member.name, url)
    check_keys(member, "cluster group", "default", "/1.0/cluster/groups/default")
    run_together(member, "cluster group create g#")
    check_parts(member, f"cluster group add {member.name} g#", f"cluster group remove {member.name} g#", url, "groups",
                others=1)
    check_parts(member, "network acl rule add acl ingress action=allow source=192.0.2.#",
                "network acl rule remove acl ingress source=192.0.2.#", "/1.0/network-acls/acl", "ingress")
    check_parts(member, "network zone record entry add example.org www A 192.0.2.#",
                "network zone record entry remove example.org www A 192.0.2.#",
                "/1.0/network-zones/example.org/records/www", "entries")

    member.covey("config", "trust", "add", client_certificate("alice") + ".crt", "--name", "alice", "--restricted")
    run_together(member, "auth group create g#")
    check_parts(member, "auth identity group add tls/alice g#", "auth identity group remove tls/alice g#",
                "/1.0/auth/identities/tls/alice", "groups")

    preseed = json.dumps({"profiles": [{"name": "default", "config": {"user.k#": "v"}}]})
    run_together(member, "admin init --preseed", stdin=preseed)
    assert len(member.rest.get("/1.0/profiles/default")["config"]) == len(NUMBERS)


@test(60)
def edit_keeps_its_conflict():
    """The user has decided on what the editor showed, so `edit` must not overwrite a later change."""
    member = single_member()
    editor = f"{program('covey')} profile set default user.other=1; true"
    master, terminal = pty.openpty()
    result = subprocess.run([program("covey"), "profile", "edit", "default"], stdin=terminal, capture_output=True,
                            text=True, env=dict(member.environment(), VISUAL=editor), timeout=30, check=False)
    os.close(master)
    os.close(terminal)
    assert result.returncode == 1 and "ETag doesn't match" in result.stderr, result
    assert member.rest.get("/1.0/profiles/default")["config"] == {"user.other": "1"}


@test(120)
def parallel_commands_change_the_configuration_of_the_client():
    member = single_member()

    def aliases():
        return [line for line in member.covey("alias", "list", "-f", "csv").stdout.splitlines() if "list" in line]
    run_together(member, "alias add short# list")
    assert len(aliases()) == len(NUMBERS)
    run_together(member, "alias remove short#")
    assert not aliases()


main()
