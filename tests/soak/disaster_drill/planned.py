"""The course of `drill --planned`: work that an administrator asks for, and that must send no alert."""
import signal
import time

from . import checks, disasters, manual
from .advice import Operator
from .alerts import Alerts
from .goals import Goals

WORKS = ("maintenance", "reboot", "evacuating-reboot", "shutdown", "upgrade")
PAUSES_SECONDS = (0, 8, 25)  # less than an alert waits; more than that; more than a lost quorum goes unreported


class PlannedWork:
    def __init__(self, world):
        self.world, self.plan = world, world.plan
        self.operator = Operator(world)
        self.goals = Goals(world, self.operator)

    def pause(self):
        time.sleep(self.plan.dice.choice(PAUSES_SECONDS))

    def shut_down(self, names):
        hosts = [self.world.hosts.named(name) for name in names]
        for host in hosts:
            host.expected_down = True
            host.process.send_signal(signal.SIGPWR)
        for host in hosts:
            host.process.wait(self.world.seconds)
            self.world.hosts.power_off(host, clean=True)
        self.world.away |= set(names)

    def maintenance(self, name):
        self.operator.insist(["cluster", "evacuate", name, "--force", "--allow-stop"])
        self.pause()
        self.operator.insist(manual.RESTORE_MEMBER.fill({"node2": name}))

    def reboot(self, name, action="stop"):
        self.world.covey(f"config set cluster.shutdown_action={action}")
        self.shut_down([name])
        self.pause()
        disasters.boot(self.world, [name])

    def evacuating_reboot(self, name):
        self.reboot(name, "evacuate")

    def shutdown(self, first):
        """Each host is shut down directly, because `covey cluster shutdown` needs systemd. That would also keep the
        instances of a late host from failing over."""
        threshold = self.world.rest.get("/1.0")["config"].get("cluster.healing_threshold", "0")
        self.operator.accepted.add(("failover-off", ""))
        self.world.covey("config set cluster.shutdown_action=stop cluster.healing_threshold=0")
        self.shut_down(self.plan.members)
        disasters.boot(self.world, [first])
        self.pause()
        disasters.boot(self.world, sorted(self.world.away))
        self.goals.wait_for_leader()
        self.world.covey(f"config set cluster.healing_threshold={threshold}")

    def upgrade(self, first):
        for name in sorted(self.plan.members, key=lambda name: name != first):
            host = self.world.hosts.named(name)
            host.extra_environment = host.extra_environment | {"LXD_ARTIFICIALLY_BUMP_API_EXTENSIONS": "1"}
            host.stop().start(wait=False)
            self.world.eventually(f"{name} does not answer", lambda: host.rest.request("GET", "/1.0") and None)
            if name == first:
                self.pause()

    def run(self):
        """Two members have no quorum while one of them reboots, which is an outage."""
        world, works = self.world, [one for one in WORKS if "reboot" not in one or len(self.plan.members) > 2]
        world.build()
        checks.wait_for_steady_forecast(world, self.plan.victims)
        self.operator.accept_present_problems()
        alerts = Alerts(world, self.operator)
        for work in self.plan.dice.sample(works, 3):
            name = self.plan.dice.choice(self.plan.instances).member
            world.note(f"planned: {work}, with {name}")
            getattr(self, work.replace("-", "_"))(name)
            world.taken.append(work)
            self.goals.wait_for_leader()
            world.covey(f"cluster wait --timeout {world.seconds}")
            alerts.expect_none()
            world.ledger.check()
        checks.check_instances(world)
