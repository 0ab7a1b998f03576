"""A host that has lost power has forgotten its connections, which still look open to the other members."""
import os
import sys

import harness
from harness import ROOT, main, test


@test(240, cost="long")
def first_call_after_a_power_loss():
    sys.path.insert(0, os.path.join(ROOT, "tests", "soak"))
    from data_walk.hosts import Hosts
    cluster, backup = Hosts(3), f"{harness.CURRENT.dir}/backup"
    cluster.create_pools(512)
    leader = cluster.leader()
    asked, victim = [one for one in cluster if one is not leader]
    asked.covey("init", "--empty", "c1", stdin="")
    asked.covey("export", "c1", backup)
    asked.covey("import", backup, "before", "--target", victim.name)
    cluster.power_off(victim)
    cluster.boot(victim)
    victim.wait_ready()
    asked.covey("import", backup, "after", "--target", victim.name)


main()
