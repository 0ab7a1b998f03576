"""Clusters with a backup target, the loss of a host, and following the doctor's advice."""
import pathlib
import re
import shlex

import harness
import leftovers
from harness import needs_covey, wait_until
from replicated import SECONDS, create, locations, settle, shell, start_cluster, wait_for_updates

NO_HEALING = {"cluster.offline_threshold": "6"}


def add_target(member):
    target = pathlib.Path(harness.CURRENT.dir, "off")
    target.mkdir()
    member.covey("backup", "target", "add", "off", str(target), "format=archive", stdin="")


def start(config):
    needs_covey("LXD has neither replicas nor backup targets")
    cluster = start_cluster(config)
    add_target(cluster[1])
    return cluster


def launch(home, name, *options, count=0):
    create(home, name, *options, count=count)
    home.covey("start", name)
    shell(home, name, "mkdir -p /data; echo early | tee /mark >/data/mark")
    if count:
        settle(home)
        home.covey("replica", "update", name)
        wait_for_updates(home)


def write_late(home, name):
    shell(home, name, "echo late | tee /mark >/data/mark")


def marks(asked, name):
    return shell(asked, name, "cat /mark /data/mark").split()


def lose(asked, home):
    leftovers.power_off(home)
    wait_until(lambda: asked.members()[home.name]["status"] != "Online", SECONDS, "an offline member")


def bring_back(asked, home):
    home.start()
    wait_until(lambda: not locations(asked, "Error"), SECONDS, "the member's return")


def volumes(asked):
    return {one["name"]: one["location"]
            for one in asked.rest.get("/1.0/storage-pools/default/volumes/custom?recursion=1")}


def incidents(asked):
    return asked.rest.get("/1.0/incidents")["incidents"]


def advice(asked, words):
    return wait_until(lambda: next((step["text"] for one in incidents(asked) for step in one["steps"]
                                    if words in step["text"]), None), SECONDS, f"the advice {words!r}", every=1)


def follow(asked, text):
    """Runs the one command in the text, and returns all that it has printed."""
    command, = re.findall(r'"covey ([^"]+)"', text)
    result = asked.covey(*shlex.split(command), stdin="yes\n", seconds=2 * SECONDS)
    return result.stdout + result.stderr
