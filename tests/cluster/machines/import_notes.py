"""An imported guest keeps its NICs, IDs and program, and the notes of its import say what differs."""
import os
import subprocess
import tarfile

import disks
import foreign
import harness
import machines
import proxmox
from application_host import wait_for_log
from foreign import path_of
from harness import Cluster, main, test
from namespaces import replaced
from proxmox import member as entry

KEY = "user.import.notes"
PLAIN = "unprivileged: 1\nswap: 0\n"
NIC = "net0: name=eth0,bridge=br0,hwaddr=BC:24:11:00:00:0A"


def server():
    member = Cluster(1)[1]
    member.covey("network", "create", "br0", "ipv4.address=10.88.9.1/24", "ipv6.address=none")
    member.covey("profile", "device", "add", "default", "eth0", "nic", "network=br0")
    return member


def saved(name, content):
    path_of(name).write_bytes(content)
    return str(path_of(name))


def imported(member, name, content, *flags):
    """Returns the notes and the instance. A text is the configuration of a container without files."""
    content = proxmox.vzdump(content) if isinstance(content, str) else content
    notes = member.covey("import", saved(name, content), name, *flags, stdin="").stdout.splitlines()
    project = flags[flags.index("--project") + 1] if "--project" in flags else "default"
    instance = member.rest.get(f"/1.0/instances/{name}?project={project}")
    assert instance["config"][KEY].splitlines() == notes, (instance, notes)
    return notes, instance


def with_busybox(config):
    with tarfile.open(harness.busybox_image()) as image:
        files = [(info, image.extractfile(info).read() if info.isreg() else b"")
                 for info in image if info.name.startswith("rootfs")]
    for info, _ in files:
        info.name = "." + info.name.removeprefix("rootfs")
        info.linkname = "." + info.linkname.removeprefix("rootfs") if info.islnk() else info.linkname
    return proxmox.vzdump(config, *files)


def says(notes, text):
    return any(text in note for note in notes)


def check_order_and_clients(member):
    backup = saved("order", proxmox.vzdump(f"{PLAIN}{NIC}\ntty: 4\nlxc.init.cmd: /opt/start\n"))
    notes = member.rest.post("/1.0/instances", path_of("order").read_bytes(), headers={
        "Content-Type": "application/octet-stream", "X-LXD-name": "rest"})["metadata"]["notes"]
    assert notes[0].startswith('Warning: The container runs /sbin/init instead of "/opt/start"'), notes
    assert notes[1:] == ["rest is an unprivileged container", "These settings of Proxmox VE were not carried over: tty"]
    quiet = member.covey("import", backup, "quiet", "--quiet", stdin="")
    assert (quiet.stdout, quiet.stderr) == ("", notes[0] + "\n"), quiet
    member.lxc("import", backup, "stock")
    assert member.lxc("config", "get", "stock", KEY).stdout.startswith(notes[0] + "\nstock is an")


def check_tolerance(member):
    """The guest has run without the lines that Proxmox VE skips."""
    text = ("\ufeffunprivileged: 1\r\nmemory: 64\r\nmemory: 2G\r\n-device secret\r\n[half a section\r\n"
            " features: nesting=1\r\nnet0: name=eth0,bridge=br0,tag=ten\r\ncores:\r\nswap: 0\r\n"
            "description: caf%C3%A9\r\nmp0: local:disk,mp=/../x,backup=1\r\nlxc.cap.drop:\r\n"
            "lxc.cap.drop = sys_time\r\ncpulimit: 0.5\r\n[pve:pending]\r\ncores: 9\r\n").encode() + b"tags: caf\xe9\n"
    notes, one = imported(member, "stray", proxmox.vzdump(text))
    assert says(notes, "were skipped: 3 (memory), 4 (-device), 5 ([half), 6 (features), 7 (net0), 8 (cores)"), notes
    assert says(notes, "mp0 was skipped") and notes.count(
        "These settings of Proxmox VE were not carried over: lxc.cap.drop") == 1, notes
    assert {key: value for key, value in one["config"].items() if key.startswith(("limits.", "security."))} == {
        "limits.memory": "64MiB", "limits.memory.swap": "false", "limits.cpu.allowance": "50ms/100ms"}, one
    assert (one["description"], one["devices"]["eth0"]) == ("café", {"type": "none"}), one
    assert says(imported(member, "many", PLAIN + "?\n" * 5000)[0], "18 (?) and 4984 more")


def check_firewall(member):
    for number, (rules, is_lost) in enumerate([
            (b"", False), (b"[OPTIONS]\n\nenable: 0\n\n[RULES]\n# none\n", False), (b"[OPTIONS]\nenable: 1\n", True),
            (b"[RULES]\nIN SSH(ACCEPT)\n", True)]):
        notes, _ = imported(member, f"rules{number}", proxmox.vzdump(PLAIN, entry("./etc/vzdump/pct.fw", rules)))
        assert says(notes, "firewall") == is_lost, (rules, notes)
    on = b"[RULES]\nIN SSH(ACCEPT)\n[OPTIONS]\nenable: 1\n"
    for number, (option, rules, is_unplugged) in enumerate([
            ("firewall=1", on, True), ("firewall=0", on, False), ("firewall=1", b"[RULES]\nIN SSH(ACCEPT)\n", False)]):
        backup = proxmox.vzdump(f"{PLAIN}{NIC},{option}\n", entry("./etc/vzdump/pct.fw", rules))
        notes, instance = imported(member, f"walled{number}", backup)
        assert (instance["expanded_devices"]["eth0"].get("connected") == "false") == is_unplugged, instance
        assert says(notes, "Warning: The NIC net0 was behind the firewall") == is_unplugged, notes
        member.covey("delete", f"walled{number}")


def check_names(member):
    backup = saved("digit", proxmox.vzdump(f"{PLAIN}hostname: 3cx-pbx\n"))
    assert '"3cx-pbx" is not allowed (Invalid instance name: Name must not start with a number)' in member.covey(
        "import", backup, stdin="").stdout
    assert "3cx" not in member.covey("import", backup, "pbx", stdin="").stdout

    names = ["user.a=b", "user.100%", "user.%3D", "user.two words"]
    for directory in "first/etc/vzdump", "tree":
        path_of(directory).mkdir(parents=True)
    path_of("first/etc/vzdump/pct.conf").write_text(PLAIN)
    path_of("tree/file").touch()
    for name in names:
        os.setxattr(path_of("tree/file"), name, b"value")
    imported(member, "marked", subprocess.run(
        ["tar", "cpf", "-", "--xattrs", "--xattrs-include=user.*", "-C", path_of("first"), "./etc/vzdump/pct.conf",
         "-C", path_of("tree"), "./"], capture_output=True, check=True).stdout)
    assert sorted(os.listxattr(disks.root_of(member, "marked") / "file")) == sorted(names)


@test(200)
def import_notes_are_true():
    member = server()
    check_order_and_clients(member)
    check_tolerance(member)
    check_firewall(member)
    check_names(member)


def check_nics(member):
    notes, one = imported(member, "alone", PLAIN)
    assert one["expanded_devices"].get("eth0", {}).get("type") != "nic", one
    member.covey(*next(note for note in notes if "had no NIC" in note).partition("run: covey ")[2].split())
    assert member.rest.get("/1.0/instances/alone")["expanded_devices"]["eth0"]["network"] == "br0"
    notes, one = imported(member, "asked", PLAIN, "-d", "eth0,ipv4.address=10.88.9.9")
    assert one["devices"]["eth0"]["network"] == "br0" and not says(notes, "NIC"), (one, notes)

    member.covey("profile", "device", "set", "default", "eth0", "hwaddr=02:00:00:00:00:99")
    notes, one = imported(member, "unplugged", with_busybox(f"{PLAIN}{NIC},link_down=1\n"))
    member.covey("profile", "device", "unset", "default", "eth0", "hwaddr")
    assert says(notes, "eth0 is unplugged; to plug it in"), notes
    member.covey("start", "unplugged")
    link = machines.shell(member, "unplugged", "ip link set eth0 up; ip link show eth0")
    assert "UP" in link and "LOWER_UP" not in link and "bc:24:11:00:00:0a" in link, link
    assert says(imported(member, "twin", f"{PLAIN}{NIC}\n")[0], "because bc:24:11:00:00:0a is in use")
    assert not says(imported(member, "chosen", f"{PLAIN}{NIC}\n", "-c", "volatile.eth0.hwaddr=02:00:00:00:00:01")[0],
                    "MAC")

    member.covey("profile", "device", "add", "default", "eth1", "nic", "nictype=p2p")
    files = {"none": foreign.archive({"a.ovf": foreign.descriptor([8], firmware="bios")}),
             "one": foreign.archive({"a.ovf": foreign.descriptor([8], ["02:00:00:00:00:02"], firmware="bios")}),
             "disk": foreign.raw_disk("raw", foreign.BIOS_TABLE).read_bytes()}
    for (name, content), wanted in zip(files.items(), [[], ["eth0"], ["eth0", "eth1"]]):
        devices = imported(member, name, content)[1]["expanded_devices"]
        assert sorted(key for key in devices if devices[key]["type"] == "nic") == wanted, (name, devices)
    member.covey("profile", "device", "remove", "default", "eth1")


def warned(notes, text):
    return says([note for note in notes if note.startswith("Warning: ")], text)


def networks_of(instance):
    return {name: device.get("network") for name, device in instance["expanded_devices"].items()
            if device["type"] == "nic" and device.get("connected") != "false"}


def check_isolated_nics(member):
    notes, one = imported(member, "loose", f"{PLAIN}net0: name=eth0\nnet1: name=eth1\n")
    assert not networks_of(one) and warned(notes, "net0 was in no bridge"), (one, notes)
    assert says(notes, "The NIC eth1 is not connected"), notes
    for name, mode, is_isolated in (("internal", '<InternalNetwork name="lab"/>', True),
                                    ("hostonly", '<HostOnlyInterface name="lab"/>', True),
                                    ("nat", "<DisabledModes><InternalNetwork/></DisabledModes><NAT/>", False)):
        text = foreign.descriptor([8], [""], firmware="bios").replace("</VirtualSystem>", (
            '<Machine><ExtraData><ExtraDataItem name="VBoxInternal/Devices/pcbios/0/Config/DmiSystemSerial"/>'
            f'</ExtraData><Hardware><Network><Adapter enabled="true">{mode}</Adapter></Network></Hardware></Machine>'
            "</VirtualSystem>"))
        notes, one = imported(member, name, foreign.archive({"a.ovf": text}))
        assert warned(notes, '"lab" had no way out') == is_isolated == (not networks_of(one)), (one, notes)
        assert says(notes, "eth0 is connected to br0 instead of net0") != is_isolated, notes
        assert says(notes, "eth0 has a new MAC address") and says(notes, "not carried over: DmiSystemSerial"), notes


def check_nic_conflicts(member):
    """The NIC that was in the network stays there, and the note's command adds the other one."""
    member.covey("network", "create", "br1", "ipv4.address=none", "ipv6.address=none")
    for name, first, kept, added in ("second", "vmbr1", "eth1", "eth0"), ("both", "br0", "eth0", "eth1"):
        text = f"{PLAIN}net0: name=eth0,bridge={first}\nnet1: name=eth1,bridge=br0\n"
        notes, one = imported(member, name, text)
        assert networks_of(one) == {kept: "br0"} and warned(notes[:1], "br0 takes only one NIC"), (one, notes)
        member.covey(*notes[0].partition("with: covey ")[2].replace("NETWORK", "br1").split())
        assert networks_of(member.rest.get(f"/1.0/instances/{name}")) == {kept: "br0", added: "br1"}
    _, one = imported(member, "parted", text, "-d", "eth0,network=br1")
    assert networks_of(one) == {"eth0": "br1", "eth1": "br0"}, one

    text = f"{PLAIN}net0: name=eth0,bridge=br0,ip=10.88.9.30/24\n"
    assert imported(member, "trial", text)[1]["devices"]["eth0"]["ipv4.address"] == "10.88.9.30"
    notes, one = imported(member, "real", text)
    assert "ipv4.address" not in one["expanded_devices"]["eth0"] and warned(notes, "another instance has"), (one, notes)


def check_profile(member):
    mount = "security.syscalls.intercept.mount"
    member.covey("profile", "set", "default", "raw.idmap=gid 4242 44", f"{mount}=true", "raw.lxc=lxc.cap.drop=")
    member.covey("profile", "device", "add", "default", "zero", "unix-char", "source=/dev/zero", "path=/dev/more")
    notes, _ = imported(member, "plain", with_busybox(PLAIN))
    assert says(notes, f"unset its own keys: raw.idmap {mount}") and warned(notes, "gets raw.lxc from its"), notes
    assert says(notes, "devices of its profiles: zero"), notes
    member.covey("profile", "device", "remove", "default", "zero")
    member.covey("profile", "unset", "default", "raw.lxc")
    member.covey("config", "edit", "plain", stdin=member.covey("config", "show", "plain").stdout)
    member.covey("start", "plain")
    assert len(machines.shell(member, "plain", "cat /proc/self/gid_map").splitlines()) == 1
    assert member.rest.get("/1.0/instances/plain")["expanded_config"][mount] == "false"
    for key in "raw.idmap", mount:
        member.covey("profile", "unset", "default", key)


def check_ids(member):
    def id_map(*lines):
        return "swap: 0\n" + "".join(f"lxc.idmap: {line}\n" for line in lines)

    def ranges(name):
        return [line.split() for line in machines.shell(member, name, "cat /proc/self/gid_map").splitlines()]

    shared = id_map("u 0 100000 65536", "g 0 100000 44", "g 44 4242 2", "g 46 100046 65490")
    notes, one = imported(member, "refused", shared)
    assert "refused is an unprivileged container" in notes and says(notes, '/etc/subgid needs the line "root:4242:2"')
    assert "raw.idmap" not in one["config"], one
    with replaced(member, {"/etc/subgid": saved("subgid", b"root:4242:2\n")}):
        _, one = imported(member, "mapped", with_busybox(shared))
        assert one["config"]["raw.idmap"] == "gid 4242-4243 44-45", one
        member.covey("start", "mapped")
        assert ["44", "4242", "2"] in ranges("mapped")
        member.covey("project", "create", "tenant", "-c", "restricted=true")
        member.covey("profile", "device", "add", "default", "root", "disk", "path=/", "pool=default", "--project",
                     "tenant")
        assert says(imported(member, "tenant", shared, "--project", "tenant")[0],
                    "44-45 was not carried over, because the project forbids low-level keys; the container has other")
    notes, one = imported(member, "root", id_map("u 0 0 1", "u 1 100001 65535", "g 0 100000"))
    assert says(notes, "has the host's root") and says(notes, '"g 0 100000" of the UID/GID map is invalid'), notes
    assert not {"raw.idmap", "security.privileged"} & one["config"].keys(), one
    _, one = imported(member, "apart", id_map("u 0 200000 65536", "g 0 200000 65536"))
    assert one["config"]["security.idmap.isolated"] == "true", one

    for number, text in enumerate(["swap: 0\nunprivileged: maybe\n", "swap: 0\ntags: a\runprivileged: 1\n", ""]):
        assert says(imported(member, f"doubt{number}", text)[0], "is an unprivileged container"), text
    member.covey("profile", "set", "default", "security.privileged=true", "security.nesting=true")
    config = imported(member, "modest", PLAIN)[1]["expanded_config"]
    assert (config["security.privileged"], config["security.nesting"]) == ("false", "false"), config


APPLICATION = f"""{PLAIN}cmode: console
entrypoint: sh -c 'echo "$GREETING from $(id -u):$(id -g) in $(pwd)"; ip -o address; trap "echo bye; exit" QUIT; \
echo ready; sleep 1000 & wait'
net0: name=eth0,bridge=br0,host-managed=1,hwaddr=BC:24:11:00:00:0B,ip=10.88.9.20/24,gw=10.88.9.1
nameserver: 192.0.2.53 192.0.2.54
lxc.environment.runtime: PATH=/bin
lxc.environment.runtime: GREETING=it's me, too
lxc.init.cwd: /tmp
lxc.init.uid: 7
lxc.init.gid: 8
lxc.signal.halt: SIGQUIT
"""


def check_application(member):
    notes, one = imported(member, "app", with_busybox(APPLICATION))
    assert notes == ["app is an unprivileged container"], notes
    assert one["config"]["oci.dns.nameservers"] == "192.0.2.53,192.0.2.54", one
    member.covey("start", "app")
    text = wait_for_log(member, "app", "ready")
    assert "it's me, too from 7:8 in /tmp" in text and "inet 10.88.9.20/24" in text, text
    member.covey("stop", "app")
    wait_for_log(member, "app", "bye")
    notes, one = imported(member, "moved", APPLICATION.replace("10.88.9.", "10.88.8."))
    assert says(notes, "gets another address instead of 10.88.8.20/24"), notes
    assert not {"ipv4.address", "ipv4.gateway"} & one["expanded_devices"]["eth0"].keys(), one
    notes, one = imported(member, "system", f"{PLAIN}entrypoint: /sbin/init\n{NIC},host-managed=1,ip=dhcp\n")
    assert "volatile.container.oci" not in one["config"] and notes[0].startswith("Warning: The host no longer"), notes


@test(200)
def import_keeps_nics_and_ids():
    member = server()
    machines.allow_emulation(member)
    check_nics(member)
    check_isolated_nics(member)
    check_nic_conflicts(member)
    check_application(member)
    with replaced(member, {"/etc/subgid": saved("subgid", b"root:4242:1\n")}):
        check_profile(member)
    check_ids(member)


main()
