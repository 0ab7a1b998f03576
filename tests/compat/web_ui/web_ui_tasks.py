"""Everyday tasks in the browser, and the web UI's safeguards; the scripts in gateway/ui/test have the steps."""
import boot_media
import foreign
import leftovers
import machines
from background import SHORT_OFFLINE, speed_up
from browser import Host, run_script
from harness import Cluster, main, test


@test(600, cost="long")
def web_ui_tasks():
    """Sizes, pickers, schedules, copies from snapshots, a restore in place, and actions on many instances."""
    cluster = Cluster(3, formed=False)
    cluster.form(driver="btrfs")
    cluster.import_image()
    host, member = Host(cluster), cluster[1]
    member.covey("backup", "target", "add", "nas", host.directory(), "format=archive")
    member.covey("storage", "volume", "create", "default", "logs", "--target", cluster[2].name)
    member.covey("storage", "volume", "create", "default", "elsewhere", "--target", member.name)
    for name in ("web1", "web2"):
        member.covey("init", "--empty", name, "--target", member.name)
    run_script(cluster, "tasks.js", host=host)


@test(400, cost="long")
def web_ui_volume_files():
    """The files of attached, detached and `-lost` volumes on any member, and the volumes that have none to show."""
    speed_up()
    cluster = Cluster(3, config=SHORT_OFFLINE)
    cluster.import_image()
    member = cluster[1]
    for holder in cluster:
        member.covey("storage", "volume", "create", "default", "data", "--target", holder.name)
    member.covey("storage", "volume", "create", "default", "disk", "--type=block", "size=8MiB", "--target", member.name)
    member.covey("launch", "busybox", "db", "--target", cluster[2].name)
    member.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    member.covey("storage", "volume", "import", "default", boot_media.data_cd({"a": "b"}), "cd",
                 "--target", member.name)
    member.covey("storage", "volume", "create", "default", "orders", "--target", cluster[3].name)
    member.covey("launch", "busybox", "shop", "--target", cluster[3].name, "--config", "volumes.follow=true")
    member.covey("storage", "volume", "attach", "default", "orders", "shop", "/orders")
    member.covey("config", "set", "shop", "replica.members=1", "replica.schedule=0 0 1 1 *")
    member.covey("replica", "update", "shop")
    host = Host(cluster)
    host.lose = lambda name: leftovers.kill_host_processes(host.members[name])
    run_script(cluster, "volume_files.js", host=host)


@test(300)
def web_ui_tags_and_ports():
    """Tags are edited and searched, all kinds of ports are shown with their instance, and logins get a lifetime."""
    cluster = Cluster(1)
    member = cluster[1]
    member.covey("network", "create", "br0", "ipv4.address=10.99.0.1/24", "ipv6.address=none")
    member.covey("network", "forward", "create", "br0", "198.51.100.1", "target_address=10.99.0.10")
    member.covey("profile", "create", "dns")
    member.covey("profile", "device", "add", "dns", "dns", "proxy", "listen=udp:0.0.0.0:5353",
                 "connect=udp:127.0.0.1:53")
    for name, tags in (("mail", "mail;prod"), ("shop", "production"), ("web", "")):
        member.covey("init", "--empty", name, "--config", f"user.tags={tags}")
    member.covey("profile", "add", "mail", "dns")
    member.covey("config", "device", "add", "mail", "eth0", "nic", "network=br0", "ipv4.address=10.99.0.10")
    run_script(cluster, "tags_and_ports.js")


@test(300, cost="long")
def web_ui_creates_a_pool_on_xfs():
    run_script(Cluster(2), "xfs.js")


@test(600, cost="long")
def web_ui_safety():
    """Masked secrets, remedies, screens that fail, and a silent member."""
    speed_up()
    cluster = Cluster(3)
    cluster.import_image()
    member = cluster[1]
    member.covey("storage", "volume", "create", "default", "data", "--target", member.name)
    member.covey("launch", "busybox", "db", "--target", member.name)
    member.covey("storage", "volume", "attach", "default", "data", "db", "/data")
    run_script(cluster, "safety.js")


@test(400, cost="long", needs="machine")
def web_ui_iso():
    """An ISO image and a qcow2 disk are uploaded to another member, and picked for a machine."""
    cluster = Cluster(2)
    machines.allow_emulation(*cluster)
    cluster[1].rest.patch("/1.0/profiles/default", {"config": machines.BIOS | {"limits.memory": "128MiB"}})
    disk = foreign.convert(foreign.raw_disk("data", foreign.UEFI_TABLE), "qcow2")
    host = Host(cluster)
    host.files = lambda: {"iso": boot_media.echo_cd("ready"), "disk": str(disk)}
    run_script(cluster, "iso.js", host=host)
    cluster[1].covey("delete", "--force", "v1")


main()
