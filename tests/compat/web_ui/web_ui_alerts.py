"""The web UI adds, tests, edits and removes the receivers of alerts, and shows none of their secrets."""
from alert_receivers import MailServer, WebReceiver
from background import speed_up
from browser import Host, run_script
from harness import Cluster, main, test


class AlertHost(Host):
    def __init__(self, cluster):
        super().__init__(cluster)
        self.mail, self.web = MailServer(), WebReceiver()
        self.web.respond = lambda request: 404

    def mail_keys(self):
        return self.mail.keys()

    def subjects(self):
        return [mail.subject for mail in self.mail.mails]

    def web_url(self):
        return self.web.url


@test(180, cost="long")
def web_ui_alerts():
    speed_up(10)
    cluster = Cluster(1)
    run_script(cluster, "alerts.js", host=AlertHost(cluster))


main()
