"""A receiver of alerts that is down, and one whose test has failed."""
from alert_receivers import WebReceiver
from faults import Finding, fault, run_fix
from namespaces import inside


@fault("alerts")
def receiver_down(cluster):
    cluster[1].covey("alert", "add", "monitor", "heartbeat", "url=http://127.0.0.1:9/ping")
    yield Finding("alerts", "monitor", "http://127.0.0.1:9", "covey alert test monitor")
    cluster[1].covey("alert", "remove", "monitor")
    yield
    with inside(cluster.leader()):
        web = WebReceiver()
    web.respond = lambda request: 500 if b'"test"' in request.body else 200
    cluster[1].covey("alert", "add", "hook", "webhook", f"url={web.url}/hook")
    assert cluster[1].covey("alert", "test", "hook", check=False).returncode == 1
    problem = yield Finding("alerts", "hook", "500")
    web.respond = lambda request: 200
    run_fix(cluster[1], problem, ends="alerts", does="alert test")
    yield
    cluster[1].covey("alert", "remove", "hook")
