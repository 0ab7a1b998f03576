"""No decision or promise names a member that lacks what a device needs. The kinds of devices come from the server's
own tables, so a new kind fails these scenarios until it has a row here."""
import contextlib
import dataclasses
import json
import os
import re
import shutil
import stat

import leftovers
import machines
import replicated
from background import speed_up
from harness import main, test, wait_until
from hidden_files import hidden
from host_cluster import HostCluster
from rest import RestError

SECONDS = 90
SOURCES = "/mnt"  # each member has its own
ADDRESS = "198.51.100.7"
CARD = {"vendorid": "1234", "productid": "5678"}
PCI = "0000:7f:00.0"


@dataclasses.dataclass
class Kind:
    """`failure` is in the error of a start on a host that lacks the source."""
    device: dict[str, str]
    failure: str
    pins: bool = True


def nic(nictype: str, parent: str, failure: str = "doesn't exist", pins: bool = True) -> Kind:
    return Kind({"type": "nic", "nictype": nictype, "parent": parent}, failure, pins)


NEEDS_NOTHING = {"none", "nic-p2p"}
CONTAINER_KINDS = {
    "disk": Kind({"type": "disk", "source": f"{SOURCES}/data", "path": "/data"}, "Missing source path"),
    "nic-bridged": nic("bridged", "srcbr", pins=False),
    "nic-macvlan": nic("macvlan", "srceth", pins=False),
    "nic-ipvlan": nic("ipvlan", "srceth"),
    "nic-physical": nic("physical", "srcown"),
    "nic-routed": nic("routed", "srceth"),
    "nic-sriov": nic("sriov", "srccard"),
    "nic": Kind({"type": "nic", "network": "outside"}, "doesn't exist", pins=False),
    "proxy": Kind({"type": "proxy", "listen": f"tcp:{ADDRESS}:80", "connect": "tcp:127.0.0.1:80"}, ADDRESS),
    "unix-char": Kind({"type": "unix-char", "source": f"{SOURCES}/char", "path": "/dev/x"}, "doesn't exist"),
    "unix-block": Kind({"type": "unix-block", "source": f"{SOURCES}/block", "path": "/dev/x"}, "doesn't exist"),
    "unix-hotplug": Kind({"type": "unix-hotplug", "required": "true"} | CARD, "no such device"),
    "usb": Kind({"type": "usb", "required": "true"} | CARD, "no such device"),
    "gpu": Kind({"type": "gpu"} | CARD, "no such GPU"),
    "infiniband": Kind({"type": "infiniband", "nictype": "physical", "parent": "srccard"}, "doesn't exist"),
    "tpm": Kind({"type": "tpm", "path": "/dev/tpm0"}, "swtpm", pins=False),
}
MACHINE_KINDS = {
    "pci": Kind({"type": "pci", "address": PCI}, "no PCI device"),
    "gpu": Kind({"type": "gpu"} | CARD, "No GPU"),
    "tpm": Kind({"type": "tpm"}, "swtpm", pins=False),
}


def listed_choices(member, device: dict[str, str]) -> set[str]:
    """The values that the server offers instead of an invalid one."""
    try:
        member.rest.post("/1.0/profiles", {"name": "invalid", "devices": {"d": device}})
    except RestError as error:
        return set(re.split(r", | or ", re.search(r"(?:use|one of) ([a-z0-9, -]+)", error.text)[1]))
    raise AssertionError(f"{device} was accepted")


def check_rows(member) -> None:
    kinds = listed_choices(member, {"type": "?"})
    kinds |= {f"nic-{one}" for one in listed_choices(member, {"type": "nic", "nictype": "?"})}
    rows = CONTAINER_KINDS.keys() | MACHINE_KINDS.keys() | NEEDS_NOTHING
    assert kinds == rows, kinds ^ rows


def write_tree(root: str, files: dict[str, str]) -> None:
    """A value that begins with "->" is the target of a link."""
    for name, text in files.items():
        os.makedirs(os.path.dirname(f"{root}/{name}"), exist_ok=True)
        if text.startswith("->"):
            os.symlink(text[2:], f"{root}/{name}")
        else:
            with open(f"{root}/{name}", "w", encoding="ascii") as file:
                file.write(text)


def make_hardware(root: str) -> None:
    """Files that show a member one piece of hardware of each kind."""
    usb, card = f"{root}/bus/usb/devices/1-1", f"{root}/bus/pci/devices/{PCI}"
    write_tree(usb, {"idVendor": "1234", "idProduct": "5678", "dev": "189:1", "tty/uevent": "DEVNAME=ttyUSB0"})
    write_tree(card, {"vendor": "0x1234", "device": "0x5678", "class": "0x030000", "iommu_group": "->groups/7"})
    write_tree(root, {"dev/char/188:0": f"->{usb}/tty", "class/drm/card0/dev": "226:0",
                      "class/drm/card0/device": f"->{card}", "class/infiniband_verbs/uverbs0/ibdev": "mlx0",
                      "class/infiniband_verbs/uverbs0/dev": "231:192", "card/device/infiniband/mlx0/node": "",
                      "card/device/sriov_numvfs": "4", "module/tpm_vtpm_proxy/refcnt": "0", "files/data/file": ""})
    os.mknod(f"{root}/files/char", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.mknod(f"{root}/files/block", stat.S_IFBLK | 0o600, os.makedev(7, 250))
    os.mkdir(f"{root}/class/net")


class Sources:
    """All sources on one member, until remove()."""

    def __init__(self, member):
        self.member, self.stack = member, contextlib.ExitStack()
        self.root = f"{member.test.dir}/hardware-{member.name}"
        make_hardware(self.root)
        self.add()

    def add(self) -> None:
        self.stack.close()
        for name, kind in (("srcbr", "bridge"), ("srceth", "veth"), ("srcown", "veth"), ("srccard", "veth")):
            self.member.shell("ip", "link", "add", name, "type", kind)
            self.stack.callback(self.member.shell, "ip", "link", "del", name)
        self.member.shell("ip", "address", "add", f"{ADDRESS}/32", "dev", "srcbr")
        for source, place in (("/sys/class/net", f"{self.root}/class/net"), (f"{self.root}/files", SOURCES),
                              (f"{self.root}/card", "/sys/devices/virtual/net/srccard"),
                              *((f"{self.root}/{name}", f"/sys/{name}") for name in ("bus", "class", "dev", "module"))):
            self.stack.enter_context(hidden(self.member, place, source=source, options="rbind"))

    def remove(self) -> None:
        self.stack.close()
        if shutil.which("swtpm"):
            self.stack.enter_context(hidden(self.member, shutil.which("swtpm")))


class Lab:
    """node1 has one instance of each kind. Every rule but the sources prefers node3 to node2."""

    def __init__(self, kinds: dict[str, Kind], instance_type: str):
        speed_up(4)
        self.kinds, self.type = kinds, instance_type
        self.cluster = HostCluster(3, config=replicated.HEALING)
        self.home, self.having, self.lacking = self.cluster
        self.rest = self.having.rest
        if instance_type != "container":
            machines.allow_emulation(*self.cluster)
        self.sources = {member.name: Sources(member) for member in self.cluster}
        for member in self.cluster:
            self.rest.post(f"/1.0/networks?target={member.name}",
                           {"name": "outside", "type": "macvlan", "config": {"parent": "srceth"}})
        self.rest.post("/1.0/networks", {"name": "outside", "type": "macvlan"})
        for number in range(3):
            self.rest.post("/1.0/instances?target=node2", {
                "name": f"ballast{number}", "source": {"type": "none"}, "config": {"cluster.evacuate": "stop"}})

    def request(self, kind: str, name: str, config: dict[str, str] | None = None) -> dict:
        sizes = {} if self.type == "container" else machines.BIOS | {"limits.memory": "64MiB"}
        devices = {f"needs-{kind}": self.kinds[kind].device}
        if self.type != "container":
            devices["root"] = self.rest.get("/1.0/profiles/default")["devices"]["root"] | {"size": "8MiB"}
        return {"name": name, "type": self.type, "source": {"type": "none"}, "devices": devices,
                "config": sizes | {"replica.schedule": "0 0 1 1 *"} | (config or {})}

    def create_all(self, prefix: str, config: dict[str, str]) -> None:
        for kind in self.kinds:
            self.rest.post("/1.0/instances?target=node1", self.request(kind, f"{prefix}-{kind}", config))

    def delete_all(self, prefix: str) -> None:
        for kind in self.kinds:
            self.rest.delete(f"/1.0/instances/{prefix}-{kind}")

    def verdicts(self, kind: str) -> dict[str, dict]:
        plan = self.rest.post("/1.0/instances?dry-run=1", self.request(kind, "new") | {"start": True})
        return {one["member"]: one for one in plan["members"]}

    def wait_for_suitable(self, *names: str) -> None:
        for kind in self.kinds:
            wait_until(lambda kind=kind: [name for name, one in self.verdicts(kind).items() if one["suitable"]]
                       == list(names), SECONDS, f"{names} for {kind}", every=1)

    def replica_members(self, prefix: str, count: int) -> dict[str, list[str]]:
        found = {}
        for kind in self.kinds:
            wait_until(lambda kind=kind: len(replicated.replicas(self.having, f"{prefix}-{kind}")) == count, SECONDS,
                       f"the replicas of {kind}", every=0.5)
            found[kind] = sorted(replicated.replicas(self.having, f"{prefix}-{kind}"))
        return found

    def each(self, value) -> dict:
        return dict.fromkeys(self.kinds, value)


def check_starts_fail(lab: Lab) -> None:
    """An explicit target is still obeyed."""
    lab.cluster.import_image()
    for kind, row in lab.kinds.items():
        request = lab.request(kind, "forced")
        if kind == "proxy":  # its process starts after the container's
            request["source"] = {"type": "image", "alias": "busybox"}
        try:
            lab.rest.post("/1.0/instances?target=node3", request)
            lab.rest.put("/1.0/instances/forced/state", {"action": "start"})
        except RestError as error:
            assert row.failure in error.text, (kind, error.text)
        else:
            raise AssertionError(f"{kind} has started without its source")
        if "forced" in replicated.locations(lab.having):
            lab.rest.delete("/1.0/instances/forced")


def check_placement(lab: Lab) -> None:
    for kind in lab.kinds:
        assert f'"needs-{kind}"' in lab.verdicts(kind)["node3"]["why"], lab.verdicts(kind)
        lab.rest.post("/1.0/instances", lab.request(kind, "new"))
        assert lab.rest.get("/1.0/instances/new")["location"] != "node3", kind
        lab.rest.delete("/1.0/instances/new")


def check_moves(lab: Lab) -> None:
    """Rebalancing and evacuation, with and without cluster.evacuate."""
    def evacuation() -> dict[str, str]:
        plan = lab.rest.get("/1.0/cluster/members/node1/state/plan?action=evacuate")["instances"]
        return {one["name"].removeprefix("moves-"): one["to"] for one in plan}

    lab.create_all("moves", {})
    assert evacuation() == {kind: "node1" if row.pins else "node2" for kind, row in lab.kinds.items()}, evacuation()
    for kind in lab.kinds:
        lab.rest.patch(f"/1.0/instances/moves-{kind}", {"config": {"cluster.evacuate": "migrate"}})
    assert evacuation() == lab.each("node2"), evacuation()
    moves = json.loads(lab.having.covey("cluster", "rebalance", "--dry-run", "-f", "json").stdout)
    assert "node3" not in {one["to"] for one in (moves["moves"] if isinstance(moves, dict) else moves)}, moves
    lab.having.covey("cluster", "evacuate", "node1", "--force", "--allow-stop")
    assert {replicated.locations(lab.having)[f"moves-{kind}"] for kind in lab.kinds} == {"node2"}


def check_choices(lab: Lab) -> None:
    check_rows(lab.home)
    lab.wait_for_suitable("node1", "node2", "node3")
    lab.sources["node3"].remove()
    lab.wait_for_suitable("node1", "node2")
    check_starts_fail(lab)
    check_placement(lab)
    check_moves(lab)


def check_promises(lab: Lab) -> None:
    def forecast() -> dict[str, str]:
        fates = replicated.forecast(lab.having, lab.home)
        return {kind: fates[f"kept-{kind}"]["fails_over"] and fates[f"kept-{kind}"]["target"] for kind in lab.kinds}

    def unmentioned(text: str) -> list[str]:
        return [kind for kind in lab.kinds if f"kept-{kind}" not in text]

    lab.create_all("kept", {"replica.members": "2"})
    assert lab.replica_members("kept", 2) == lab.each(["node2", "node3"])
    wait_until(lambda: "node3" in forecast().values() and all(forecast().values()), SECONDS, "promises", every=1)
    lab.sources["node3"].remove()
    lab.wait_for_suitable("node1", "node2")
    assert forecast() == lab.each("node2"), forecast()
    lab.create_all("late", {"replica.members": "1"})
    assert lab.replica_members("late", 1) == lab.each(["node2"])
    lab.delete_all("late")

    lab.sources["node2"].remove()
    lab.wait_for_suitable("node1")
    assert forecast() == lab.each(False), forecast()
    wait_until(lambda: not unmentioned(json.dumps(lab.rest.get("/1.0/cluster/problems"))), SECONDS, "conditions",
               every=2)
    for kind in lab.kinds:
        result = lab.having.covey("protect", f"kept-{kind}", "--no-backups", "--dry-run", check=False)
        assert f"needs-{kind}" in result.stdout + result.stderr, result

    lab.sources["node2"].add()
    wait_until(lambda: forecast() == lab.each("node2"), SECONDS, "promises again", every=1)
    lab.sources["node1"].stack.close()
    leftovers.power_off(lab.home)
    wait_until(lambda: "node1" not in {replicated.locations(lab.having)[f"kept-{kind}"] for kind in lab.kinds},
               2 * SECONDS, "the failover", every=1)
    assert {replicated.locations(lab.having)[f"kept-{kind}"] for kind in lab.kinds} == {"node2"}


@test(400, cost="costly")
def device_kinds_decide_members():
    check_choices(Lab(CONTAINER_KINDS, "container"))


@test(600, cost="long")
def device_kinds_decide_promises():
    check_promises(Lab(CONTAINER_KINDS, "container"))


@test(400, cost="long", needs="machine")
def device_kinds_of_machines_decide_members():
    check_choices(Lab(MACHINE_KINDS, "virtual-machine"))


@test(600, cost="long", needs="machine")
def device_kinds_of_machines_decide_promises():
    check_promises(Lab(MACHINE_KINDS, "virtual-machine"))


main()
