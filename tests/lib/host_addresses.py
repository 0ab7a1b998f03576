"""Makes the addresses of a member's host unreachable while it has no power, with a firewall table of the test."""
import subprocess


def _table(member):
    return f"inet {member.test.id}-off-{member.index}"


def _replace_table(member, chains):
    enter = ["nsenter", f"--net=/run/netns/{member.namespace}"] if hasattr(member, "namespace") else []
    table = _table(member)
    rules = f"add table {table}\ndelete table {table}\n" + (f"table {table} {{\n{chains}}}\n" if chains else "")
    subprocess.run([*enter, "nft", "-f", "-"], input=rules, text=True, check=True)


def _chain(member, hook, field, verdict):
    hosts = {address.rpartition(":")[0].strip("[]") for address in (member.address, member.core_address)}
    rules = "".join(f"{'ip6' if ':' in host else 'ip'} {field} {host} {verdict}\n" for host in sorted(hosts))
    return f"chain {hook} {{\ntype filter hook {hook} priority -300\n{rules}}}\n"


def take_away(member, silently):
    """Packets to the host are answered as a router would, or with `silently` not at all."""
    member.test.record_path()
    member.test.note("nft", _table(member).removeprefix("inet "))
    member.has_addresses = False
    if silently:
        _replace_table(member, _chain(member, "input", "daddr", "drop") + _chain(member, "output", "saddr", "drop"))
    else:
        _replace_table(member, _chain(member, "input", "daddr", "reject with icmpx host-unreachable"))


def give_back(member):
    if not member.has_addresses:
        _replace_table(member, "")
        member.has_addresses = True
