"""The world "firewalled": each host with a network namespace of its own has ufw's default rules, Docker's forward
policy, and no br_netfilter. Its administrator has opened the manual's ports, and allows each bridge as the manual says
before the scenario creates it."""
import re
import threading
from typing import Any

import worlds
from firewalls import HostFirewall

PORTS = ("8443/tcp", "8444/tcp", "8444/udp", "9100/tcp", "4789/udp", "6081/udp", "179/tcp", "53/tcp", "53/udp",
         "3300/tcp", "6789/tcp", "6800:7568/tcp")
NAME = r"\w[\w.-]{1,14}"


def bridge_commands(name: str) -> list[str]:
    return [f"ufw allow in on {name}", f"ufw route allow in on {name}", f"ufw route allow out on {name}"]


class Firewalled(worlds.World):
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.hosts: dict[str, HostFirewall] = {}
        self.bridges = {"coveynet0", "lxdbr0"}  # the default names

    def host_created(self, cluster: Any, index: int, namespace: str) -> None:
        host = HostFirewall(namespace)
        host.set_br_netfilter(False)
        host.enable_ufw()
        host.start_docker(with_bridges=False)
        with self.lock:
            host.ufw(*(f"ufw allow {port}" for port in PORTS), "ufw allow proto esp from any",
                     *(command for name in self.bridges for command in bridge_commands(name)))
            self.hosts[namespace] = host

    def _allow(self, name: object) -> None:
        with self.lock:
            if isinstance(name, str) and re.fullmatch(NAME, name, re.ASCII) and name not in self.bridges:
                self.bridges.add(name)
                for host in self.hosts.values():
                    host.ufw(*bridge_commands(name))

    def request(self, method: str, path: str, body: Any) -> tuple[str, str, Any]:
        if method == "POST" and re.fullmatch(r"/1\.0/networks(/[^/]+)?", path.partition("?")[0]) \
                and isinstance(body, dict):
            self._allow(body.get("name"))
        return method, path, body

    def command(self, words: Any, stdin: Any) -> tuple[Any, Any]:
        if found := re.search(r" network (?:create|rename \S+) (\S+)", " ".join(map(str, words))):
            self._allow(found.group(1))
        return words, stdin

    def preseed(self, document: Any) -> Any:
        for network in document.get("networks") or ():
            self._allow(network.get("name"))
        return document


WORLD = Firewalled()
