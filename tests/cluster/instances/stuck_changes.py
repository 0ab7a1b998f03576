"""A stored limit or device that a host cannot apply holds up no other change, and keeps no instance down."""
import os
import pathlib
import socket

import harness
import machines
from applied import MIB, SECONDS, change_conditions, in_effect, pending_items
from background import speed_up
from harness import Cluster, main, needs_covey, refused, test, wait_until

URL, PROFILE = "/1.0/instances/c1", "/1.0/profiles/default"
TAKEN, FREE = 18473, 18474


def proxy(port):
    return {"type": "proxy", "listen": f"tcp:127.0.0.1:{port}", "connect": "tcp:127.0.0.1:80"}


def mount(name):
    return {"type": "disk", "source": "tmpfs:", "path": f"/mnt/{name}"}


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def start_member():
    needs_covey("pending changes")
    speed_up(10)
    cluster = Cluster(1)
    cluster.import_image()
    return cluster[1]


def effective(member):
    return in_effect(member.rest.get(f"{URL}/state")["pid"])


def expect_failed(member, items):
    """Waits until exactly these items are not in effect, each with an error."""
    def reported():
        record = member.rest.get(URL)
        return pending_items(record) == items and all(one.get("error") for one in record["pending_items"])
    wait_until(reported, SECONDS, f"the failure of {items}")


def expect_nothing_pending(member):
    wait_until(lambda: "pending_changes" not in member.rest.get(URL), SECONDS, "the pending changes")
    assert not pending_items(member.rest.get(URL))


@test(300, cost="costly")
def stuck_device_holds_up_no_other():
    member = start_member()
    share = pathlib.Path(harness.CURRENT.dir, "share")
    share.mkdir()
    member.rest.patch(PROFILE, {"devices": {"old": mount("old")}})
    member.covey("launch", "busybox", "c1")
    member.covey("config", "device", "add", "c1", "eth9", "nic", "nictype=p2p", "name=eth9")
    member.covey("config", "device", "add", "c1", "share", "disk", f"source={share}", "path=/srv")
    share.rmdir()  # a device whose source is gone is still in effect
    with socket.create_server(("127.0.0.1", TAKEN)):
        refused(400, "still saved", member.rest.patch, PROFILE, {"devices": {"web": proxy(TAKEN), "new": mount("new")}})
        assert effective(member).mounts == ["new", "old"]
        assert pending_items(member.rest.get(URL)) == {"web": "none"}

        member.covey("config", "device", "add", "c1", "own", "disk", "source=tmpfs:", "path=/mnt/own")
        member.covey("config", "device", "set", "c1", "eth9", "connected=false")
        assert member.covey("exec", "c1", "--", "sh", "-c", "cat /sys/class/net/eth9/carrier || echo 0").stdout == "0\n"
        member.lxc("config", "device", "override", "c1", "root", "size=1GiB")
        assert "An earlier change" in member.covey("profile", "device", "remove", "default", "old").stderr
        assert effective(member).mounts == ["new", "own"]

        # A request's own failure still withdraws all of it.
        refused((400, 500), str(TAKEN), member.rest.patch, URL, {"devices": {"b": proxy(TAKEN), "a": mount("a")}})
        assert effective(member).mounts == ["new", "own"]
        expect_failed(member, {"web": "none"})
        assert "  device web (in effect: none)\n" in member.covey("info", "c1").stdout
        wait_until(lambda: any("devices (web) is" in text for text in change_conditions(member, "c1")), SECONDS,
                   "the condition", every=0.5)
    expect_nothing_pending(member)
    assert is_listening(TAKEN)


@test(300, cost="costly")
def stuck_device_keeps_no_instance_down():
    member = start_member()
    member.rest.patch(PROFILE, {"devices": {"web": proxy(FREE)}})
    member.covey("launch", "busybox", "c1")
    with socket.create_server(("127.0.0.1", TAKEN)):
        change = {"devices": {"web": proxy(TAKEN), "more": proxy(TAKEN)}}
        refused(400, "still saved", member.rest.patch, PROFILE, change)
        items = pending_items(member.rest.get(URL))
        assert items["more"] == "none" and str(FREE) in items["web"], items
        assert "started without the change of device more, device web" in member.covey("restart", "-f", "c1").stderr
        expect_failed(member, items)
        wait_until(lambda: is_listening(FREE), SECONDS, "the former proxy")

        member.covey("stop", "-f", "c1")
        expect_nothing_pending(member)
        member.covey("start", "c1")
        expect_failed(member, items)

        # A device that is changed while the instance is stopped has no former self.
        member.covey("stop", "-f", "c1")
        member.covey("config", "device", "add", "c1", "own", "proxy", f"listen=tcp:127.0.0.1:{TAKEN}",
                     "connect=tcp:127.0.0.1:80")
        assert str(TAKEN) in member.covey("start", "c1", check=False).stderr
        assert member.rest.get(URL)["status"] == "Stopped"
        member.covey("config", "device", "remove", "c1", "own")
    member.covey("profile", "device", "remove", "default", "more")
    member.covey("start", "c1")
    expect_nothing_pending(member)

    # A start does not undo a restriction.
    member.rest.patch(PROFILE, {"devices": {"web": proxy(FREE) | {"listen": f"tcp:0.0.0.0:{FREE}"}}})
    with socket.create_server(("127.0.0.1", TAKEN)):
        refused(400, "still saved", member.rest.patch, PROFILE, {"devices": {"web": proxy(TAKEN)}})
        member.covey("stop", "-f", "c1")
        assert str(TAKEN) in member.covey("start", "c1", check=False).stderr
        assert member.rest.get(URL)["status"] == "Stopped" and not is_listening(FREE)
    member.covey("start", "c1")
    assert is_listening(TAKEN) and not is_listening(FREE)


def change_while_down(cluster, change):
    """No host checks such a change."""
    leader, host = cluster
    host.stop()
    leader.rest.patch(PROFILE, change)
    host.start()
    cluster.wait_online(SECONDS)


def start_pair():
    needs_covey("pending changes")
    speed_up(10)
    return Cluster(2, config={"cluster.offline_threshold": "300"})


@test(300, cost="costly")
def stuck_limit_holds_up_no_other():
    leader, host = cluster = start_pair()
    cluster.import_image()
    leader.rest.patch(PROFILE, {"config": {"limits.cpu": "0-0"}})
    leader.covey("launch", "busybox", "c1", "--target", host.name)
    change_while_down(cluster, {"config": {"limits.cpu": f"{os.cpu_count()}-1000", "limits.processes": "101"}})
    expect_failed(leader, {"limits.cpu": "0-0"})
    assert effective(leader).processes == "101"

    leader.covey("config", "set", "c1", "limits.processes=102")
    leader.covey("config", "device", "add", "c1", "own", "disk", "source=tmpfs:", "path=/mnt/own")
    leader.rest.patch(PROFILE, {"config": {"limits.memory": "200MiB"}})
    assert effective(leader)[:2] == ("102", ["own"])
    expect_failed(leader, {"limits.cpu": "0-0"})

    leader.covey("restart", "-f", "c1")
    leader.covey("move", "c1", "--target", leader.name, "--stateless", seconds=SECONDS)
    assert "Cpus_allowed_list:\t0\n" in leader.covey("exec", "c1", "--", "cat", "/proc/1/status").stdout
    expect_failed(leader, {"limits.cpu": "0-0"})
    leader.covey("config", "set", "c1", "limits.cpu=1")
    expect_nothing_pending(leader)


@test(900, cost="long", needs="machine")
def stuck_changes_of_a_machine():
    leader, host = cluster = start_pair()
    machines.prepare(cluster)
    disks = {name: {"type": "disk", "source": f"{harness.CURRENT.dir}/{name}.raw"} for name in ("good", "own", "gone")}
    disks["gone"]["readonly"] = "true"  # a writable file prevents live moves
    for name in "good", "own":
        pathlib.Path(disks[name]["source"]).write_bytes(bytes(MIB))
    machines.init(leader, "c1", "--target", host.name)
    leader.covey("config", "unset", "c1", "limits.cpu", check=False)
    leader.covey("start", "c1")
    change_while_down(cluster, {"config": {"limits.cpu": f"{os.cpu_count()}-1000"},
                                "devices": {"good": disks["good"], "gone": disks["gone"]}})
    stuck = {"limits.cpu": "none", "gone": "none"}
    expect_failed(leader, stuck)
    leader.rest.patch(URL, {"config": {"limits.memory": "640MiB"}, "devices": {"own": disks["own"]}}, timeout=SECONDS)
    leader.covey("restart", "-f", "c1", seconds=SECONDS)
    expect_failed(leader, stuck)
    machines.wait_for_agent(leader, "c1")
    serials = machines.shell(leader, "c1", "cat /sys/block/*/serial /sys/block/*/device/vpd_pg80 2>/dev/null | "
                                           "tr -cd a-z_")
    assert "lxd_good" in serials and "lxd_own" in serials, serials

    leader.covey("config", "device", "remove", "c1", "own", seconds=SECONDS)
    leader.covey("profile", "device", "remove", "default", "good", seconds=SECONDS)
    boot = machines.shell(leader, "c1", "cat /proc/sys/kernel/random/boot_id")
    leader.rest.post(f"{URL}?target={leader.name}", {"migration": True, "live": True}, timeout=3 * SECONDS)
    assert machines.shell(leader, "c1", "cat /proc/sys/kernel/random/boot_id") == boot
    expect_failed(leader, stuck)


main()
