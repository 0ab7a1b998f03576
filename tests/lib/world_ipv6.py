"""The world "ipv6": hosts have IPv6 addresses only, apart from 127.0.0.1, which every Linux host has. Instances keep
the networks that a scenario gives them."""
import ipaddress
import json
import subprocess

import user_host
import worlds

OUTSIDE = "10.77.0.254"  # the host on a NetworkCluster's link that is not a member


def _ip(*words: str) -> str:
    return subprocess.run(["ip", *words], check=True, capture_output=True, text=True).stdout


def _translate(address: str) -> str:
    """10.77.0.2 becomes fd00:10:77::2, so that each /24 becomes a /64."""
    return str(ipaddress.IPv6Address("fd00:{}:{}:{}::{}".format(*address.split("."))))


def _replace_addresses(interface: str, *namespace: str) -> None:
    for link in json.loads(_ip(*namespace, "-j", "-4", "address", "show", "dev", interface)):
        for one in link["addr_info"]:
            _ip(*namespace, "address", "add", f"{_translate(one['local'])}/64", "dev", interface, "nodad")
    _ip(*namespace, "-4", "address", "flush", "dev", interface)


class Ipv6Only(worlds.World):
    def entered(self) -> None:
        import harness
        if subprocess.run(["ip", "link", "show", "host0"], capture_output=True, check=False).returncode:
            raise harness.Skip("this world changes the addresses of the test host, so it needs a private network")
        _replace_addresses("host0")
        _ip("-6", "route", "add", "default", "via", _translate(user_host.ROUTER))

    def host_address(self, address: str) -> str:
        if ":" in address:
            return address
        if address == "127.0.0.1":
            return "::1"
        if address.startswith("127."):  # IPv6 has only one loopback address, so the others are added as needed
            _ip("address", "replace", f"{_translate(address)}/128", "dev", "lo", "nodad")
        return _translate(address)

    def host_created(self, cluster, index: int, namespace: str) -> None:
        _replace_addresses("eth0", "-n", namespace)
        _ip("-n", cluster.switch, "address", "replace", f"{_translate(OUTSIDE)}/64", "dev", "bridge0", "nodad")


WORLD = Ipv6Only()
