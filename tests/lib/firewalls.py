"""Other programs' firewalls in the network namespace of a test's host, and the commands that open them.

ufw and Docker are represented by iptables rules with the effect of their defaults, in chains with their names."""
import os
import re
import shlex
import subprocess

SECONDS = 60
HAS_BR_NETFILTER = os.path.exists("/proc/sys/net/bridge")
FAMILIES = {"iptables": "ufw", "ip6tables": "ufw6"}
REPLIES = "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"
DOCKER_BRIDGES = {"docker0": "172.17.0.1/16", "br-5f3c1d2e9a7b": "172.18.0.1/16"}  # the second is a Compose project's


class HostFirewall:
    """Changes only the named network namespace."""

    def __init__(self, namespace: str) -> None:
        self.enter = ("nsenter", f"--net=/run/netns/{namespace}", "--")

    def run(self, *command: str, stdin: str = "") -> None:
        result = subprocess.run([*self.enter, *command], input=stdin, text=True, capture_output=True, check=False,
                                timeout=SECONDS)
        assert result.returncode == 0, (command, stdin, result.stderr)

    def _load(self, program: str, lines: list[str]) -> None:
        self.run(f"{program}-restore", "--noflush", stdin="\n".join(["*filter", *lines, "COMMIT", ""]))

    def set_br_netfilter(self, on: bool) -> None:
        """A host without the module behaves like one with its switches off."""
        if on or HAS_BR_NETFILTER:
            self.run("tee", *(f"/proc/sys/net/bridge/bridge-nf-call-{name}" for name in FAMILIES), stdin=f"{int(on)}\n")

    def enable_ufw(self) -> None:
        """Drops incoming and routed packets, except replies, ICMP and SSH."""
        for program, ufw in FAMILIES.items():
            icmp = "icmp" if ufw == "ufw" else "ipv6-icmp"
            before, local = f"{ufw}-before-input", f"{ufw}-not-local"
            chains = [before, local, f"{ufw}-user-input", f"{ufw}-before-forward", f"{ufw}-user-forward"]
            only_ipv4 = [f"-A {before} -p udp --sport 67 --dport 68 -j ACCEPT", f"-A {before} -j {local}",
                         *(f"-A {local} -m addrtype --dst-type {kind} -j RETURN"
                           for kind in ("LOCAL", "MULTICAST", "BROADCAST")), f"-A {local} -j DROP"]
            self._load(program, [
                ":INPUT DROP [0:0]", ":FORWARD DROP [0:0]", *(f":{chain} - [0:0]" for chain in chains),
                f"-A INPUT -j {before}", f"-A {before} -i lo -j ACCEPT", f"-A {before} {REPLIES}",
                f"-A {before} -m conntrack --ctstate INVALID -j DROP", f"-A {before} -p {icmp} -j ACCEPT",
                *(only_ipv4 if ufw == "ufw" else []), f"-A {before} -j {ufw}-user-input",
                f"-A {ufw}-user-input -p tcp --dport 22 -j ACCEPT",
                "-A INPUT -m limit --limit 3/min --limit-burst 10",  # stands for its log
                f"-A FORWARD -j {ufw}-before-forward", f"-A {ufw}-before-forward {REPLIES}",
                f"-A {ufw}-before-forward -p {icmp} -j ACCEPT", f"-A {ufw}-before-forward -j {ufw}-user-forward"])

    def start_docker(self, program: str = "iptables", with_bridges: bool = True) -> None:
        """Drops the forwarded packets of everything but Docker's bridges."""
        lines = [":FORWARD DROP [0:0]", ":DOCKER - [0:0]", ":DOCKER-USER - [0:0]", "-A DOCKER-USER -j RETURN"]
        for bridge, address in DOCKER_BRIDGES.items():
            lines += [f"-I FORWARD -i {bridge} -o {bridge} -j ACCEPT",
                      f"-I FORWARD -i {bridge} ! -o {bridge} -j ACCEPT",
                      f"-I FORWARD -o {bridge} -j DOCKER", f"-I FORWARD -o {bridge} {REPLIES}"]
            if with_bridges:
                self.run("sh", "-ec", f"[ -z \"$(ip -o link | grep ' {bridge}:')\" ] || exit 0; "
                                      f"ip link add {bridge} up type bridge; ip addr add {address} dev {bridge}")
        self._load(program, [*lines, "-I FORWARD -j DOCKER-USER"])

    def ufw(self, *commands: str) -> None:
        """Adds the rules that these commands of ufw add."""
        forms = ((r"allow in on (\S+)", "input -i {0}"), (r"route allow in on (\S+)", "forward -i {0}"),
                 (r"route allow out on (\S+)", "forward -o {0}"), (r"allow proto (esp) from any", "input -p {0}"),
                 (r"allow ([\d:]+)/(tcp|udp)", "input -p {1} --dport {0}"))
        rules = []
        for command in commands:
            rule, = [form.format(*found.groups()) for pattern, form in forms
                     if (found := re.fullmatch(f"ufw {pattern}", command))]
            rules.append(rule)
        for program, ufw in FAMILIES.items():
            self._load(program, [f"-A {ufw}-user-{rule} -j ACCEPT" for rule in rules])

    def follow(self, advice: str) -> list[str]:
        """Runs the commands that a text of covey names, as a shell would, and returns them."""
        commands: list[str] = re.findall(r'"((?:ufw|nft|ip6?tables\S*) (?:[^"\\]|\\.)+)"', advice)
        assert commands, advice
        for command in commands:
            if command.startswith("ufw "):
                self.ufw(command)
            else:
                self.run(*shlex.split(command))
        return commands
