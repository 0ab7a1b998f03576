"""The API still offers everything that the preceding release did. unit/client/released checks the command line."""
import pathlib
import shutil

import harness
from api_facts import ROOT, definition_facts, extension_facts
from harness import Cluster, main, needs_covey, test

# File in proto/covey/v1, its text, a replacement that breaks clients, and how the lost fact begins.
BREAKS = [
    ("profile.proto", "rpc DeleteProfile(", "rpc RemoveProfile(", "method Profiles.DeleteProfile("),
    ("profile.proto", 'get: "/1.0/profiles"', 'get: "/1.0/all-profiles"', "route GET /1.0/profiles "),
    ("network.proto", "NetworkStateVlan vlan = 9", "NetworkStateVlan vlan = 99", "field NetworkInterfaceState.vlan="),
    ("network.proto", "NetworkStateBridge bridge = 8", "string bridge = 8", "field NetworkInterfaceState.bridge="),
    ("network.proto", "NetworkStateOvn ovn = 10", "string ovn = 10", "field NetworkInterfaceState.ovn="),
    ("instance.proto", "InstanceState state = 2;", 'InstanceState state = 2 [json_name = "now"];',
     "field InstanceFull.state="),
    ("backup.proto", "rpc ListVolumeBackups(", "rpc ListOthers(", "method Backups.ListVolumeBackups("),
]


def lost_facts(facts):
    """Returns the released facts that are not among these."""
    path, = (ROOT / "tests" / "data").glob("release-*/api.txt")
    return sorted(set(path.read_text(encoding="utf-8").splitlines()) - set(facts))


@test(60)
def released_api():
    needs_covey("its own releases")
    extensions = Cluster(1, formed=False)[1].rest.get("/1.0")["api_extensions"]
    lost = lost_facts(definition_facts(ROOT) + extension_facts(extensions))
    assert not lost, "released programs rely on:\n" + "\n".join(lost)

    tree = pathlib.Path(harness.CURRENT.dir)
    shutil.copytree(ROOT / "proto", tree / "proto")
    for name, old, new, _ in BREAKS:
        path = tree / "proto" / "covey" / "v1" / name
        text = path.read_text(encoding="utf-8")
        assert old in text, f"{name} no longer contains {old}"
        path.write_text(text.replace(old, new), encoding="utf-8")
    extensions.remove("clustering")
    lost = lost_facts(definition_facts(tree) + extension_facts(extensions))
    for start in ["extension clustering", *(start for *_, start in BREAKS)]:
        assert any(fact.startswith(start) for fact in lost), f"the planted break of {start} was not noticed"


main()
