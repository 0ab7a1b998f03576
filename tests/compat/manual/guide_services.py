"""The guide's pages on networks, access and monitoring. guide_blocks.py assigns them to the scenarios."""
import shutil
import socket
import ssl
import subprocess

import alert_receivers
import maas_server
from acme_authority import Authority
from guide_blocks import follows_guide
from guide_reader import NETWORK, ROUTER, Reader
from harness import PORT, main, test, wait_until
from namespaces import inside

SECONDS = 120


def add_lan_bridges(hosts):
    """Gives each host a bridge br0, whose port is on the hosts' link."""
    for member in hosts:
        port = f"lan{member.index}"
        member.shell("ip", "link", "add", "br0", "up", "type", "bridge")
        member.shell("ip", "link", "add", "eth1", "up", "master", "br0", "type", "veth", "peer", "name", port, "netns",
                     hosts.switch)
        hosts.outside.run("ip", "link", "set", port, "master", "bridge0", "up")


def check_lan(reader):
    """The instance reaches the LAN, also after an evacuation."""
    home = reader.instance("printer")["location"]
    reader.covey("cluster", "evacuate", home, "--force", "--allow-stop")
    assert reader.instance("printer")["location"] != home
    reader.covey("exec", "printer", "--", "sh", "-c",
                 f"ip address add {NETWORK}.99/24 dev eth0; ping -c 1 -w 30 {ROUTER}")
    reader.covey("cluster", "restore", home, "--force", "--action", "skip")


def check_fixed_addresses(reader):
    for name, address in ("web", "10.20.0.10/"), ("db", "10.20.0.11/"):
        wait_until(lambda name=name, address=address: address in reader.covey("exec", name, "--", "ip", "address"),
                   SECONDS, f"the fixed address of {name}", 0.5)


def check_published(reader):
    for name in "web1", "web2":
        reader.covey("exec", name, "--", "sh", "-c", "cd /tmp; echo up >index.html; httpd -p 8080; httpd -p 22")
    for address in f"{NETWORK}.50", f"{NETWORK}.51:2222", f"{NETWORK}.52":
        fetch = f"curl --noproxy '*' -sm2 {address} || true"
        wait_until(lambda fetch=fetch: reader.hosts.outside.run("sh", "-c", fetch) == "up\n", SECONDS, address, 0.5)


@test(400, cost="long")
@follows_guide
def guide_networks():
    reader = Reader()
    add_lan_bridges(reader.hosts)
    reader.follow("networks.md")
    check_fixed_addresses(reader)
    check_lan(reader)
    for member in reader.hosts:
        reader.hosts.add_address(member, f"192.168.50.{member.index}")
    reader.follow("overlay.md")
    reader.follow("publishing.md")
    check_published(reader)


@test(300, cost="long")
@follows_guide
def guide_bgp():
    reader = Reader(2)
    config, control = reader.home / "router.conf", str(reader.home / "router.ctl")
    config.write_text(f"router id {ROUTER}; protocol device {{}} protocol bgp {{ local as 65000; multihop; passive;"
                      f" neighbor {reader.first.host} as 65536; ipv4 {{ import all; export none; }}; }}")
    reader.hosts.outside.run("bird", "-c", str(config), "-s", control)
    reader.follow("bgp.md", until="Troubleshoot")
    wait_until(lambda: "198.51.100.5/32" in reader.hosts.outside.run("birdc", "-s", control, "show route"), SECONDS,
               "the route", every=0.5)
    assert "Established" in reader.follow("bgp.md")


@test(300, cost="long")
@follows_guide
def guide_dns_zones():
    reader = Reader(2, image=False)
    reader.follow("dns-zones.md", until="Troubleshooting")
    reader.first = reader.hosts[2]
    reader.hosts.add_address(reader.first, f"{NETWORK}.53")
    reader.words |= {"dig ": f"dig -b {NETWORK}.53 ",
                     "THE KEY": "$(covey network zone get c.example.net peers.ns1.key)"}
    assert "status: NOERROR" in reader.follow("dns-zones.md")


@test(300, cost="long")
@follows_guide
def guide_maas():
    reader = Reader(2)
    add_lan_bridges(reader.hosts)
    with inside(reader.hosts.outside):
        server = maas_server.MaasServer(ROUTER, [socket.gethostname().split(".")[0], "rack1-host2"])
    server.maas.add_subnet(f"{NETWORK}.0/24", f"{NETWORK}.0/24", maas_server.DEFAULT_VLAN)
    reader.words |= {"https://maas.example:5443/MAAS": server.url, "CONSUMER:TOKEN:SECRET": maas_server.KEY}
    reader.follow("maas.md")
    assert "web.maas" in str(server.records()), server.records()


@test(300, cost="long")
@follows_guide
def guide_clients():
    reader = Reader()
    assert '"/1.0/instances/web"' in reader.follow("clients.md")


def check_colleagues(reader):
    """The administrator works on node2, and the viewer on node3."""
    admin, viewer = reader.hosts[2], reader.hosts[3]
    reader.shell(admin, "covey init office:debian office:shared")
    assert "shared" in reader.shell(viewer, "covey list office:")
    assert "operator" in reader.shell(viewer, "covey delete office:shared || true")
    reader.shell(admin, "covey delete office:shared")


@test(300, cost="long")
@follows_guide
def guide_access():
    reader = Reader()
    reader.follow("access.md")
    check_colleagues(reader)
    for member in reader.hosts:  # the next page's user has a certificate of her own
        shutil.rmtree(reader.home / f"{member.name}.conf", ignore_errors=True)
    reader.follow("projects.md")
    assert reader.first.rest.get("/1.0/instances?project=team") == ["/1.0/instances/first?project=team"]
    reader.follow("roles.md")
    assert "CreateProject" in reader.follow("audit.md")
    assert "/ui/" in reader.follow("web-ui.md")


@test(300, cost="long")
@follows_guide
def guide_acme():
    reader, domain = Reader(1, image=False), "cloud.example.net"
    with inside(reader.first), Authority() as authority:
        authority.resolve_all_to(reader.first.host)
        reader.first.rest.patch("/1.0", {"config": authority.settings("")})
        reader.follow("acme.md")

        def is_trusted():
            context = ssl.create_default_context(cafile=authority.roots)
            with socket.create_connection((reader.first.host, PORT), SECONDS) as connection:
                return context.wrap_socket(connection, server_hostname=domain).getpeercert()
        wait_until(is_trusted, SECONDS, "the certificate", every=0.5)


@test(300, cost="long")
@follows_guide
def guide_alerts():
    reader = Reader(1, image=False)
    with inside(reader.first):
        server = alert_receivers.MailServer()
    keys = server.keys()
    (reader.home / "mail.crt").write_text(keys["ca_cert"])
    reader.words |= {"mail.example.net": f"{keys['server']} ca_cert=\"$(cat mail.crt)\" password=-",
                     "username=covey": f"username={keys['username']}"}
    (reader.home / "password").write_text(keys["password"])
    reader.words["covey alert add"] = "<password covey alert add"
    reader.follow("alerts.md")
    assert server.mails[0].recipients == ["ops@example.net"]


@test(300, cost="long")
@follows_guide
def guide_monitoring():
    reader = Reader(image=False)
    assert "covey_has_leader" in reader.follow("monitoring.md", until="Query Prometheus")
    shutil.copy(reader.prefix / "share/covey/monitoring/alerts.yml", reader.home)
    command = [*reader.first.inside, "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data",
               "--web.listen-address=localhost:9090"]
    environment = reader.first.environment()
    with subprocess.Popen(command, cwd=reader.home, env=environment, stderr=subprocess.DEVNULL) as server:
        try:
            query = "curl -s localhost:9090/api/v1/query?query=covey_has_leader || true"
            wait_until(lambda: reader.shell(reader.first, query).count('"instance"') == 3, SECONDS, "three scrapes", 2)
            assert reader.follow("monitoring.md").count("=> 1 ") == 3
        finally:
            server.kill()


main()
