"""A receiver of alerts that is down."""
from faults import Finding, fault


@fault("alerts")
def receiver_down(cluster):
    cluster[1].covey("alert", "add", "monitor", "heartbeat", "url=http://127.0.0.1:9/ping")
    yield Finding("alerts", "monitor", "http://127.0.0.1:9", "covey alert test monitor")
    cluster[1].covey("alert", "remove", "monitor")
