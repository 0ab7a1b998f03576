"""In the browser, PostgreSQL is protected, survives its host, and gets one file back; disaster.js has the steps."""
from alert_receivers import MailServer
from background import SHORT_OFFLINE, speed_up
from browser import Host, run_script
from harness import Cluster, main, test
from oci_registry import Registry
from restic_program import use_restic
from service_images import PGDATA, postgres_image

SECONDS = 300
ORDERS = "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id;"


class DisasterHost(Host):
    def __init__(self, cluster):
        super().__init__(cluster)
        self.mail = MailServer()

    def mail_keys(self):
        return self.mail.keys()

    def mails(self):
        return [f"{mail.subject}\n{mail.text}" for mail in self.mail.mails]

    def in_database(self, script):
        return self.cluster[1].covey("exec", "db", "--", "sh", "-ec", script).stdout


@test(1200, cost="long")
def web_ui_disaster():
    use_restic()
    speed_up()
    cluster = Cluster(3, config=SHORT_OFFLINE)
    member, host = cluster[1], DisasterHost(cluster)
    with Registry() as registry:
        registry.push("postgres:1", *postgres_image(), compression="zstd")
        registry.add_remote(member, "hub")
        member.covey("launch", "hub:postgres:1", "db", "--env", "POSTGRES_PASSWORD=secret", "--target", cluster[2].name,
                     "--volume", f"pgdata:{PGDATA}", "--wait", seconds=SECONDS)
    host.in_database(f"psql -U postgres -c '{ORDERS}'")
    run_script(cluster, "disaster.js", host=host)

    # PostgreSQL cannot start without the restored file.
    member.covey("restart", "db", seconds=SECONDS)
    assert host.in_database("until pg_isready -q; do sleep 0.2; done; "
                            "psql -U postgres -Atc 'SELECT count(*) FROM orders'") == "1000\n"
    member.covey("stop", "--force", "db")


main()
