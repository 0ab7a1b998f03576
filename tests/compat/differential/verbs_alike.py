"""Every verb that `lxc` 5.0.2 and `covey` both have, typed to both: the same output, the same refusals, the same exit code."""
import os
import re

import harness
from harness import Cluster, client_certificate, main, needs_covey, test, wait_until

# Each line is run by lxc with X = qa, then by covey with X = qb; what follows `<` stands on standard input.
COMMANDS = """
network create netX --type macvlan parent=lo
profile create pX
profile create qX
config device add cX eth5 nic network=netX
config device add cX eth5 nic network=netX
config device add cX eth6 nonsense
config device get cX eth5 network
config device get cX eth5 none
config device get cX none network
config device get cX root path
config device list cX
config device set cX eth5 user.x=1
config device set cX eth5 hwaddr=00:16:3e:00:00:01
config device set cX eth5 hwaddr 00:16:3e:00:00:02
config device set cX none name=x
config device set cX root size=1GiB
config device unset cX root size
config device unset cX eth5 hwaddr
config device unset cX eth5 hwaddr
config device unset cX none hwaddr
config device override cX root size=1GiB
config device override cX root size=1GiB
config device override cX none size=1GiB
config device show cX
config device remove cX none
config device remove cX eth5 root
config device remove cX root
config device list none
config edit cX < description: edited
config edit none < description: edited
config show nothere
config edit < config: {user.both: "1"}
config get user.both
config edit < config: {user.both: "2", no.key: "1"}
config get user.both
config edit < config: {}
config get user.both
config set cX user.x=1 user.y=2
config set cX user.x 3
config get cX user.x
config unset cX user.x
config unset cX user.x
config unset user.none
network attach netX cX
network attach netX cX
network attach netX cX eth7 eth8
network attach none cX
network attach netX none
network detach netX cX
network detach netX cX eth7
network detach netX cX none
network detach netX cX
network detach netX cX
network attach-profile netX pX
network attach-profile netX pX
network detach-profile netX pX
network detach-profile netX pX
network get netX parent
network get netX none
network set netX user.x=1 user.y=2
network unset netX user.x
network unset netX user.x
network show netX
network edit netX < config: {parent: lo}
network edit netX < nonsense: [
profile assign cX default,pX
profile assign cX default,none
profile add cX qX
profile add cX qX
profile add cX none
profile remove cX qX
profile remove cX qX
profile remove cX default
config device add cX root disk path=/ pool=default
profile assign cX <
profile show pX
profile copy pX rX
profile copy pX rX
profile copy none rX
profile device add pX eth0 nic network=netX
profile device add pX eth0 nic network=netX
profile device get pX eth0 network
profile device get pX none network
profile device set pX eth0 name=eth9
profile device set pX none name=eth9
profile device unset pX eth0 name
profile device unset pX none name
profile device list pX
profile device show pX
profile device remove pX none
profile device remove pX eth0
profile get pX user.x
profile set pX user.x=1 user.y=2
profile set pX user.x 3
profile set pX nonsense
profile get pX user.x
profile unset pX user.x
profile unset pX user.x
profile edit pX < description: edited
profile show pX
profile rename rX sX
profile rename sX pX
profile delete sX
profile delete sX
network acl create aX user.x=1 < description: typed
network acl create aX <
network acl create bX < {ingress: [{action: nonsense}]}
network acl rule add aX ingress action=allow protocol=tcp destination_port=22
network acl rule add aX ingress action=drop state=logged
network acl rule add aX egress action=nonsense
network acl rule add aX egress nonsense=1
network acl rule add aX up action=drop
network acl rule add none egress action=drop
network acl show aX
network acl list
network acl list -f csv
network acl get aX user.x
network acl set aX user.y=2
network acl unset aX user.x
network acl rule remove aX ingress
network acl rule remove aX ingress action=drop
network acl rule remove aX ingress action=drop
network acl rule remove aX ingress --force
network acl edit aX < {description: edited, egress: [], ingress: [], config: {}}
network acl rename aX bX
network acl show bX
network acl delete bX
network acl delete bX
storage get default source
storage get default none
storage get none source
storage set default user.X=1
storage set default user.X 2
storage set default none=1
storage get default user.X
storage unset default user.X
storage unset default user.X
storage edit default < description: edited
storage info default
storage info default --bytes
storage info none
storage volume create default volX
storage volume list default -f csv -c tdcu
storage volume list default -c x
storage volume list default type=custom name=volX -f csv -c tdcu
storage volume info default volX
storage volume info default container/cX
storage volume info default volX/none
storage volume show default container/cX
storage volume get default container/none size
storage info default
storage volume attach-profile default volX pX /mnt
storage volume attach-profile default volX pX disk /mnt
storage volume detach-profile default volX pX disk
storage volume detach-profile default volX pX
storage volume detach-profile default volX pX
storage volume delete default volX
storage create X none
storage create X dir
storage delete X
storage delete X
image show none
image edit none < public: true
image info none
warning list
warning list -a -c utSscplf
warning list -c x
warning show none
warning acknowledge none
operation show none
operation delete none
delete -i cX < no
delete -i cX < yes
cluster list
config trust list
config trust show none
network show none
profile show local:
network show local:
storage show local:
config trust show local:
info cqa
config show cqa
config show cqa --expanded
config show
list
list -f csv
list -f json
info cqa --show-log
info none --show-log
list -c nsPtaed
list --fast
info
list -c x
list cq
list status=running
profile list
profile list -f csv
profile list -f yaml
network list
network list -f json
storage list
storage list -f csv
storage list -f yaml
network list-leases netqa
network info netqa
query /1.0/profiles
query --request POST --data {"name":"tX"} /1.0/profiles
query /1.0/profiles/tX
query --request DELETE /1.0/profiles/tX
query /1.0/profiles/none
query --raw /1.0/projects
query nothing
config metadata show none
config template list none
pause none
delete none
exec cqa -- true
init none
launch none cqz
"""

IMAGE = """
image show F
image get-property F name
image set-property F colour red
image get-property F colour
image unset-property F colour
image get-property F colour
image list
image list -f csv
image list -f json
image list local: colour=red
image list -c lLfFpdatsu -f csv
image list -c x
image alias list
image alias list -f csv
image edit F < {public: true, profiles: [default]}
image show F
image alias create alX F
image alias create alX F
image alias create amX none
image alias rename alX anX
image show anX
image set-property anX colour blue
image alias delete anX
image alias delete anX
"""

# One network cannot have an address twice: each client has it after the other.
FORWARDS = """
network create brfwd ipv4.address=10.213.8.1/24 ipv6.address=none
network forward create brfwd 192.0.2.1 target_address=10.213.8.5 < description: typed
network forward create brfwd 192.0.2.1 <
network forward create brfwd nonsense <
network forward create none 192.0.2.1 <
network forward port add brfwd 192.0.2.1 tcp 80,90-92 10.213.8.6 8080
network forward port add brfwd 192.0.2.1 udp 53 10.213.8.6
network forward port add brfwd 192.0.2.1 udp 53 192.0.2.9
network forward list brfwd
network forward list brfwd -f csv
network forward show brfwd 192.0.2.1
network forward get brfwd 192.0.2.1 target_address
network forward port remove brfwd 192.0.2.1
network forward port remove brfwd 192.0.2.1 udp 54
network forward port remove brfwd 192.0.2.1 udp 53
network forward unset brfwd 192.0.2.1 target_address
network forward set brfwd 192.0.2.1 user.x=1
network forward edit brfwd 192.0.2.1 < {description: edited, ports: []}
network forward show brfwd 192.0.2.1
network forward delete brfwd 192.0.2.1
network forward delete brfwd 192.0.2.1
network delete brfwd
"""

RUNNING = """
info rX
config show rX
list rX
pause rX
start rX
start rX
file push /etc/hostname rX/srv/a/b
file push -p /etc/hostname rX/srv/a/b
file push --uid 5 --gid 6 --mode 0640 /etc/hostname /etc/passwd rX/srv/
file push /etc/hostname /etc/passwd rX/srv/one
file push - rX/etc/typed < typed
file push /etc rX/srv
file push -r /etc/apt rX/srv
file push -r --uid 1 /etc/apt rX/srv
file push none rX/srv/
file push /etc/hostname none/srv
file push /etc/hostname rX
exec rX -- find /srv -exec stat -c %n:%u:%g:%a:%F {} ;
file pull rX/etc/typed -
file pull rX/etc -
file pull rX/none -
file pull -r rX/srv PULLED-X/
file pull rX/etc/typed PULLED-X/a/b
file pull -p rX/etc/typed PULLED-X/a/b
file pull rX/etc/typed rX/srv/hostname PULLED-X
file edit rX/etc/typed < edited
file pull rX/etc/typed -
file delete rX/etc/typed rX/srv/hostname
file delete rX/etc/typed
file delete rX/srv
config metadata show rX
config metadata edit rX < {architecture: x86_64, properties: {a: b}}
config metadata show rX
config template create rX one
config template edit rX one < text
config template show rX one
config template list rX
config template delete rX one
config template show rX one
restart rX --force
stop rX --force
stop rX
info rX
"""

VOLATILE = re.compile(r"(hwaddr|uuid|created_at|instance-id|line|space used|total space|Bytes \w+|Packets \w+|PID|Memory \(\w+\)|Created|Last Used):? \S+( \d\d:\d\d)?")

LXC_TIME, COVEY_TIME = r"\w{3} \d+, \d{4} at \d+:\d\d[ap]m \(UTC\)", r"\d{4}/\d\d/\d\d \d\d:\d\d \S+"


def without_times(result, pattern):
    """Under its own name, covey has one format for the times in tables, which also changes the columns' widths."""
    code, text = result
    if text.startswith("+-") and re.search(pattern, text):
        text = re.sub(r"([ -])\1+", r"\1", re.sub(pattern, "TIME", text))
    return code, text


def result_of(run, line, name, names):
    """What a client makes of the line, without what differs by design."""
    words, _, given = line.partition(" <")
    words = re.sub(r"X\b", name, words)
    for placeholder, value in names.items():
        words = re.sub(rf"\b{placeholder}\b", value, words)
    arguments = words.split()
    if line.endswith(" <") and not line.startswith("network "):
        arguments.append("")
    said = run(*arguments, stdin=re.sub(r"X\b", name, given).lstrip(), check=False)
    text = "\n".join(one.rstrip() for one in (said.stdout + said.stderr).strip().splitlines())
    text = text.replace("`lxc ", "`covey ")
    text = re.sub(r'([A-Z][a-zACL ]+) "[^"]*" not found', r"\1 not found", text)  # covey says which one
    text = re.sub(r"(Error: [^;\n]*); .*", r"\1", text)  # and the next step
    text = re.sub(r"\n\nProtection:(\n  .*)+", "", text)  # only covey's `info` has this section
    text = re.sub(r"\n\nResources:\n  Disk usage:(\n    .*)+$", "", text)  # and this one, for a stopped instance
    if words.startswith("storage info"):
        text = re.sub(r"\n(health|usage):(\n  .*)+", "", text)
    if words.startswith("network acl show"):
        text = text.removesuffix("\nproject: default")  # lxc 5.0.2 does not know this field
    if " -- find " in words:
        text = "\n".join(sorted(text.splitlines()))  # btrfs lists files in the order of their creation
    if words.startswith("file push") or (words.startswith("file ") and said.returncode):
        text = "in words of its own"
    return said.returncode, VOLATILE.sub(r"\1: ...", re.sub(r"q[ab]\b", "X", text))


def compare(member, commands, in_turn=False, own=None, **names):
    """Runs all lines, returns those whose results differ. in_turn: by one client first, then by the other.
    own: runs covey's client instead of member.covey."""
    lines = commands.strip().splitlines()
    clients = ((member.lxc, "qa"), (own or member.covey, "qb"))
    if in_turn:
        results = zip(*[[result_of(run, line, name, names) for line in lines] for run, name in clients])
    else:
        results = ([result_of(run, line, name, names) for run, name in clients] for line in lines)
    if own is None:
        results = ((without_times(by_lxc, LXC_TIME), without_times(by_covey, COVEY_TIME)) for by_lxc, by_covey in results)
    return [f"{line}\n  lxc:   {by_lxc}\n  covey: {by_covey}"
            for line, (by_lxc, by_covey) in zip(lines, results) if by_lxc != by_covey]


def tree(folder):
    """Every file below a folder with its permissions and size."""
    found = set()
    for path, _, files in os.walk(folder):
        for name in [".", *files]:
            info = os.lstat(os.path.join(path, name))
            found.add((os.path.relpath(os.path.join(path, name), folder), info.st_mode, info.st_size if name != "." else 0))
    return found


def unknown_verbs(member):
    """What `lxc` has, by its own manual, and `covey` neither has nor calls `not implemented`."""
    folder = os.path.join(harness.CURRENT.dir, "manual")
    os.mkdir(folder)
    member.lxc("manpage", "--format", "md", folder)
    groups, unknown = set(), []
    for page in sorted(os.listdir(folder)):
        words = page.removesuffix(".md").split("_")[1:]
        if not words or any(tuple(words[:length]) in groups for length in range(len(words))):
            continue  # the program itself; a group of which nothing is built
        with open(os.path.join(folder, page), encoding="utf-8") as file:
            options = file.read().partition("### Options\n")[2].partition("###")[0]
        said = member.covey(*words, "--help", check=False)
        if "is not implemented" in said.stderr:
            groups.add(tuple(words))
            continue
        if said.returncode:
            unknown.append(f"{' '.join(words)}: {said.stderr}")
        for letter, flag in re.findall(r"^ +(?:-(\w), )?\s*--([\w-]+)", options, re.M):
            if re.search(rf"-{letter}, --{flag}\b" if letter else rf" --{flag}\b", said.stdout):
                continue
            if "is not implemented" not in member.covey(*words, f"--{flag}", check=False).stderr:
                unknown.append(f"{' '.join(words)} --{flag}")
    return unknown


def has_booted(member, name):
    """Whether init has collected the boot script and is alone, so that `info` shows steady figures."""
    path = f"/1.0/instances/{name}/state"
    with open(f"/proc/{member.rest.get(path)['pid']}/stat", encoding="ascii") as file:
        faults_of_children = int(file.read().rpartition(")")[2].split()[8])
    return faults_of_children > 0 and member.rest.get(path)["processes"] == 1


@test(480, cost="long")
def verbs_alike():
    needs_covey("it compares two clients")
    cluster = Cluster(1, formed=False)
    member = cluster[1]
    member.preseed({"storage_pools": [{"name": "default", "driver": "btrfs"}],
                    "profiles": [{"name": "default", "devices": {"root": {"path": "/", "pool": "default", "type": "disk"}}}]})
    for name in ("cqa", "cqb"):
        member.rest.post("/1.0/instances", {"name": name, "source": {"type": "none"}})
    base = client_certificate("listed")
    member.lxc("config", "trust", "add", base + ".crt")
    unknown = unknown_verbs(member)
    assert not unknown, "\n" + "\n".join(unknown)
    different = compare(member, COMMANDS) + compare(member, IMAGE, F=cluster.import_image("bb", member))
    different += compare(member, FORWARDS, in_turn=True)
    for name in ("rqa", "rqb"):
        member.covey("launch", "bb", name)
        wait_until(lambda: has_booted(member, name), 60, f"the boot of {name}")
    pulled = os.path.join(harness.CURRENT.dir, "pulled")
    different += compare(member, RUNNING.replace("PULLED", pulled))
    by_lxc, by_covey = (tree(f"{pulled}-{name}") for name in ("qa", "qb"))
    assert len(by_lxc) > 5, by_lxc
    different += [f"pulled by one of them only: {one}" for one in sorted(by_lxc ^ by_covey)]
    assert not different, "\n" + "\n".join(different)


if __name__ == "__main__":
    main()
