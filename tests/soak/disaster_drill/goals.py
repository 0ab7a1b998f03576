"""The goals that an operator has after any kind of fault."""
from harness import to_yaml

from . import manual
from .advice import begins
from .world import POOL_MIB


class Goals:
    def __init__(self, world, operator):
        self.world, self.plan, self.operator = world, world.plan, operator

    def advised(self, name, *prefixes):
        """The doctor's commands of these kinds that have this word."""
        return [words for words in self.operator.advice(self.operator.incidents())
                if begins(words, *prefixes) and name in words]

    def about(self, disk, instruction, **more):
        path = f"{disk.pool}/{disk.name}"
        names = {"offsite": self.world.target.name, "web": disk.name, "data": disk.name, "fast": disk.pool,
                 "local/data": path, "fast/data": path}
        return instruction.fill(names | more) + ["--project", disk.project]

    def wait_for_leader(self):
        """Until it also knows which members are absent."""
        def differences():
            listed = self.world.rest.get("/1.0/status")
            return not listed["leader"] or [one for one in listed["members"] if one["state"] == "silent"
                                            or (one["state"] == "offline") != (one["name"] in self.world.away)]
        self.world.eventually("the status of the members", differences)
        for name in self.world.members:
            self.world.hosts.named(name).wait_ready()

    def remove(self, name):
        self.operator.pursue(f"a cluster without {name}",
                             lambda: f"/1.0/cluster/members/{name}" in self.world.rest.get("/1.0/cluster/members"),
                             lambda: self.advised(name, "cluster remove"))
        self.world.taken.append("removal")

    def replace(self, name):
        """A new host gets the name and the address. Its pools need values of its own, so it joins with a token."""
        world, host = self.world, self.world.hosts.named(name)
        host.erase()
        world.ledger.destroy(name, self.plan.pools)
        world.hosts.boot(host)
        host.create_dir_disk(POOL_MIB)
        host.wait_ready()
        token = world.covey("", *manual.ADD_MEMBER.fill({"node2": name})).split()[-1]
        keys = [{"entity": "storage-pool", "name": pool, "key": key, "value": value}
                for pool in host.disks for key, value in host.pool_config(pool, POOL_MIB).items()]
        host.covey(*manual.JOIN.words, stdin=to_yaml({"cluster": {
            "enabled": True, "server_address": host.address, "cluster_token": token, "member_config": keys}}))
        world.away.discard(name)

    def recreate_pool(self, name, pool):
        host = self.world.hosts.named(name)
        if pool == "dir":
            host.create_dir_disk(POOL_MIB)
        key, value = next(iter(host.pool_config(pool, POOL_MIB).items()))
        driver = self.world.rest.get(f"/1.0/storage-pools/{pool}")["driver"]
        self.operator.insist(manual.RECREATE_POOL.fill({
            "fast": pool, "btrfs": driver, "source=/dev/disk/by-id/NEW-DISK": f"{key}={value}", "node2": name}))
        self.world.ledger.unplugged.discard((name, pool))

    def satisfy_doctor(self):
        """No host is missing any more, and no instance is meant to stay down."""
        operator, incidents = self.operator, []

        def problems():
            incidents[:] = operator.new_incidents()
            return [f"[{one['check']}] {one['description']}" for incident in incidents
                    for one in incident["problems"] if operator.is_new(one)]
        operator.pursue("a doctor without findings", problems, lambda: [
            words for words in operator.advice(incidents)
            if not begins(words, "cluster remove", "cluster form", "admin cluster rescue", "stop")])
