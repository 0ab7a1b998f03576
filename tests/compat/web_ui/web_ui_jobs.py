"""The web UI shows who holds an instance."""
from browser import run_script
from hanging_guests import await_end, hang_in
from harness import Cluster, main, test


@test(200, cost="long")
def web_ui_cancels_the_holder_of_an_instance():
    (member,) = cluster = Cluster(1)
    cluster.import_image()
    member.covey("launch", "busybox", "stuck")
    restart = hang_in(member, "stuck", "restart")
    run_script(cluster, "jobs.js")
    assert await_end(member, restart)["status"] == "Cancelled"


main()
