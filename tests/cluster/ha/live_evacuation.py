"""Evacuations, restores and rebalancing move machines live, and fall back to a cold move."""
import json
import signal

import guest_checker
import machines
from harness import main, test, wait_until
from overlay_cluster import OverlayCluster

SECONDS = 300
NAMES = ("server", "client")


def places(member):
    return [member.rest.get(f"/1.0/instances/{name}")["location"] for name in NAMES]


def outcomes(member, *command):
    printed = member.covey("cluster", *command, "--format=json", seconds=SECONDS).stdout
    return {one["name"]: one for one in json.loads(printed)}


def reboot(cluster, member):
    """The host's shutdown evacuates it, and its boot restores it."""
    asked = next(one for one in cluster if one is not member)
    home = places(asked)
    member.stop(signal.SIGPWR, SECONDS)
    wait_until(lambda: member.name not in places(asked), SECONDS, f"the evacuation of {member.name}")
    guest_checker.verify_connection(asked, "client")
    member.start()
    asked.covey("cluster", "wait", "--timeout", str(SECONDS), seconds=2 * SECONDS)
    assert places(asked) == home


def avoids_unfit_member(cluster):
    """The only idle member lacks a CPU flag, so the machine goes to the busier one."""
    asked = cluster[1]
    cluster[1].rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "avx2"}})
    wait_until(lambda: outcomes(asked, "evacuate", cluster[3].name, "--dry-run")["server"]["to"] == cluster[2].name,
               SECONDS, "a plan without the unfit member")
    done = outcomes(asked, "evacuate", cluster[3].name, "--force")["server"]
    assert done["live"] and done["running"] and done["to"] == cluster[2].name and not done["why"], done
    cluster[1].rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": ""}})
    asked.covey("cluster", "restore", cluster[3].name, "--force", "--action=skip")


def rebalances(cluster):
    asked = cluster[3]
    asked.covey("config", "set", "server", "placement.spread=member", "placement.spread.among=pair")
    asked.covey("config", "set", "client", "placement.spread=member", "placement.spread.among=pair")
    asked.covey("cluster", "rebalance", seconds=SECONDS)
    assert len(set(places(asked))) == 2


def falls_back(cluster):
    asked = cluster[3]
    source = next(one for one in cluster if one.name == places(asked)[0])
    for member in cluster:
        if member is not source:
            member.rest.patch("/1.0", {"config": {"vm.cpu.hidden_flags": "avx2"}})
    asked.covey("delete", "--force", "client")
    pid = asked.rest.get("/1.0/instances/server/state")["pid"]
    for stateful, action, text in ("false", "stateful-stop", "cannot be saved"), ("true", "live-migrate", "avx2"):
        asked.covey("config", "set", "server", f"migration.stateful={stateful}")
        result = asked.covey("cluster", "evacuate", source.name, "--force", "--action", action, check=False)
        assert result.returncode == 1 and text in result.stderr, result
        assert asked.rest.get("/1.0/instances/server/state")["pid"] == pid
    done = outcomes(asked, "evacuate", source.name, "--force")["server"]
    assert done["running"] and done["to"] != source.name and "live" not in done, done
    assert done["why"].startswith("cold move: ") and "avx2" in done["why"], done


@test(1200, cost="long", needs="live-move")
def hosts_reboot_under_machines():
    cluster = OverlayCluster(3)
    cluster.create_overlay()
    machines.prepare(cluster)
    asked = cluster[1]
    asked.covey("config", "set", "cluster.shutdown_action=evacuate")
    for name, member in zip(NAMES, cluster):
        machines.launch(asked, name, "--target", member.name, "-d", "root,size=256MiB", wait=False)
    for name in NAMES:
        machines.wait_for_agent(asked, name)
        guest_checker.install(asked, name)
        machines.address(asked, name)
    guest_checker.start(asked, "server")
    guest_checker.serve(asked, "server")
    guest_checker.hold(asked, "client", machines.address(asked, "server"))
    boots = [machines.boot_id(asked, name) for name in NAMES]

    reboot(cluster, cluster[1])
    reboot(cluster, cluster[2])
    asked.covey("move", "server", "--target", cluster[3].name, seconds=SECONDS)
    reboot(cluster, cluster[3])
    avoids_unfit_member(cluster)
    rebalances(cluster)

    print(guest_checker.verify_connection(asked, "client"))
    guest_checker.verify_all_memory(asked, "server")
    assert [machines.boot_id(asked, name) for name in NAMES] == boots
    falls_back(cluster)


main()
