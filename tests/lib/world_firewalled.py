"""The world "firewalled": each host with a network namespace of its own has ufw's default rules, Docker's forward
policy, and no br_netfilter. Its administrator has opened the manual's ports, and allows each bridge and each overlay's
port before the scenario uses it."""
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
        self.commands = [*(f"ufw allow {port}" for port in PORTS), "ufw allow proto esp from any",
                         *bridge_commands("coveynet0"), *bridge_commands("lxdbr0")]

    def host_created(self, cluster: Any, index: int, namespace: str) -> None:
        host = HostFirewall(namespace)
        host.set_br_netfilter(False)
        host.enable_ufw()
        host.start_docker(with_bridges=False)
        with self.lock:
            host.ufw(*self.commands)
            self.hosts[namespace] = host

    def _allow(self, name: object, tunnel_port: object) -> None:
        commands = bridge_commands(name) if isinstance(name, str) and re.fullmatch(NAME, name, re.ASCII) else []
        if re.fullmatch(r"[1-9]\d{3}", str(tunnel_port)):
            commands.append(f"ufw allow {tunnel_port}/udp")
        with self.lock:
            if new := [command for command in commands if command not in self.commands]:
                self.commands += new
                for host in self.hosts.values():
                    host.ufw(*new)

    def _allow_network(self, network: Any) -> None:
        if isinstance(network, dict):
            config = network.get("config")
            self._allow(network.get("name"), config.get("overlay.port") if isinstance(config, dict) else None)

    def request(self, method: str, path: str, body: Any) -> tuple[str, str, Any]:
        if re.fullmatch(r"/1\.0/networks(/[^/]+)?", path.partition("?")[0]):
            self._allow_network(body)
        return method, path, body

    def command(self, words: Any, stdin: Any) -> tuple[Any, Any]:
        line = " ".join(map(str, words))
        name, port = re.search(r" network (?:create|rename \S+) (\S+)", line), re.search(r"overlay\.port.(\d+)", line)
        self._allow(name and name.group(1), port and port.group(1))
        return words, stdin

    def preseed(self, document: Any) -> Any:
        for network in document.get("networks") or ():
            self._allow_network(network)
        return document

    def host_text(self, text: str) -> str:
        """Scenarios expect only covey's tables in `nft list tables`."""
        return re.sub(r"^table ip6? filter\n", "", text, flags=re.MULTILINE)


WORLD = Firewalled()
