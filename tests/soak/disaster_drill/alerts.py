"""Records all alerts with a webhook on the hosts' link, and compares them with what has happened."""
import dataclasses
import datetime
import json
import re
import time

from alert_receivers import WebReceiver, receiver_config
from harness import RestError
from namespaces import inside
from overlay_cluster import OUTSIDE

LAG_SECONDS = 5  # from covey's last look at the warnings until the drill's
END_SECONDS = 300  # the wait for an end doubles whenever a condition returns
QUIET_SECONDS = 20  # more than a message waits for further news and for the one before it
# What a subject says about a member, and the kind of the warning that must confirm it.
CLAIMS = {r"(node\d) (?:is offline|does not answer|has shut down)": "member",
          r"(node\d) is (?:evacuated$|back, and has not been restored)": "restore"}
RECOVERY_STEPS = ("failover", "restore")


def seconds_of(stamp):
    return datetime.datetime.fromisoformat(stamp).timestamp()


@dataclasses.dataclass
class Delivery:
    message: dict
    time: float
    warnings: list | None  # at that time; None without a leader
    recovers_since: float | None
    failed_hosts: frozenset  # those that have lost power so far

    @property
    def alerts(self):
        return self.message["alerts"]

    def matching(self, alert):
        """A lost quorum has no warning."""
        return [one for one in self.warnings if all(one[key] == alert[key] for key in alert.keys() & {
            "check", "location", "entity_url"})]

    def has_lasted(self, alert):
        return any(one["status"] != "resolved" or seconds_of(one["last_seen_at"]) > self.time - LAG_SECONDS
                   for one in self.matching(alert))

    def has_ended(self, alert):
        return all(one["status"] != "new" or seconds_of(one["last_seen_at"]) > self.time - LAG_SECONDS
                   for one in self.matching(alert) if one["description"] == alert["description"])

    def false_claims(self):
        """A subject that names its time says nothing about the present."""
        label, _, title = self.message["subject"].partition("] ")[2].partition(": ")
        is_over = label in ("Ended", "Began and ended")
        for pattern, check in CLAIMS.items():
            if not (claim := re.match(pattern, title)):
                continue
            if check == "member" and claim[1] not in self.failed_hosts:
                yield f"{claim[1]} has never been away"
            if self.is_verifiable(title) and not is_over and not self.has_lasted(
                    {"check": check, "location": claim[1]}):
                yield f"{claim[1]} is not in that state"
        if self.is_verifiable(title) and is_over and not self.has_ended(self.alerts[0]):
            yield "it has not ended"
        if self.is_verifiable(title) and not is_over and not any(map(self.has_lasted, self.alerts)):
            yield "none of its conditions lasts"

    def is_verifiable(self, title):
        return self.warnings is not None and "(as of " not in title and not is_outage(self.alerts[0])

    def false_worsenings(self):
        for alert in [one for one in self.alerts if one["state"] == "began" and "worse" in one["note"]]:
            is_late = self.recovers_since and seconds_of(alert["changed_at"]) > self.recovers_since
            # The repair of a second disk only makes its earlier loss known.
            if alert["check"] in RECOVERY_STEPS or is_late and alert["check"] != "disk-lost":
                yield f"the recovery has made it worse: {alert['description']}"


def is_outage(alert):
    return (alert["check"], alert["severity"]) == ("quorum", "high")


class Alerts:
    def __init__(self, world, operator):
        self.world, self.operator = world, operator
        self.deliveries = {}  # by the message's ID, because a new leader may repeat it
        self.recovers_since = None  # while no fault is left to repair
        with inside(world.hosts.outside):
            self.web = WebReceiver(host=OUTSIDE)
        self.web.respond = self.receive
        world.request("PATCH", "/1.0", {"config": receiver_config("drill", self.web.keys("webhook", "/"))})

    def receive(self, request):
        message, now = json.loads(request.body), time.time()
        if not any(map(self.is_new, message["alerts"])):
            return 200
        self.world.note(f"alert: {message['subject']}" + "".join(
            f"\n    {one['state']} [{one['check']}] {one['description']} {one['note']}" for one in message["alerts"]))
        warnings = None if is_outage(message["alerts"][0]) else self.read_warnings(message["sender"])
        self.deliveries.setdefault(message["id"], Delivery(message, now, warnings, self.recovers_since,
                                                           frozenset(self.world.failed_hosts)))
        return 200

    def read_warnings(self, sender):
        try:
            return self.world.hosts.named(sender).rest.get("/1.0/warnings?recursion=1&details=true",
                                                           timeout=LAG_SECONDS)
        except (OSError, RestError) as error:
            self.world.note(f"    this alert cannot be compared with the warnings: {error!r}")
            return None

    def is_new(self, alert):
        return is_outage(alert) or self.operator.is_new(alert)

    def lasting(self):
        """The conditions whose beginning has been sent, and whose end has not."""
        last = {one["id"]: one for delivery in list(self.deliveries.values()) for one in delivery.alerts}
        return [one for one in last.values() if one["state"] == "began" and self.is_new(one)]

    def await_report(self, member, *kinds):
        """For a fault that lasts. An alert about a lost quorum stands for all absent members."""
        self.world.eventually(f"no alert reports the fault of {member}", lambda: not any(
            is_outage(one) or one["location"] == member and one["check"].startswith(kinds) for one in self.lasting()),
            2 * self.world.seconds)

    def check_messages(self):
        wrong = [f'"{one.message["subject"]}": {text}' for one in list(self.deliveries.values())
                 for text in (*one.false_claims(), *one.false_worsenings())]
        assert not wrong, f"wrong alerts: {wrong}"

    def check_ends(self):
        """The cluster is healthy again."""
        self.world.eventually("no alert reports the end of", lambda: [one["description"] for one in self.lasting()],
                              END_SECONDS * self.world.plan.slowness)
        self.check_messages()

    def expect_none(self):
        """Waits without the doctor, whose checks would end conditions sooner than users see it."""
        def lasting():
            assert not self.deliveries, f"planned work has sent {[one.message for one in self.deliveries.values()]}"
            return [one["description"] for one in self.world.rest.get("/1.0/warnings?recursion=1&details=true")
                    if one["status"] == "new" and self.is_new(one)]
        self.world.eventually("planned work has left", lasting)
        time.sleep(QUIET_SECONDS)
        lasting()
