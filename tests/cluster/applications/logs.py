"""`covey logs` selects by lines and time, and follows an application without losing or repeating a byte."""
import datetime
import pathlib
import subprocess
import time

import harness
from application_host import IDLE, SECONDS, application_host, command, output_of, wait_for_log
from harness import Cluster, main, needs_covey, program, test, wait_until
from oci_images import application_file


@test(180)
def application_log_selects():
    member = application_host()
    output_of(member, "a", "seq 100000")
    since = int(time.time()) + 1
    wait_until(lambda: time.time() > since + 0.1, SECONDS, "the next second")
    member.covey("exec", "a", "--", "sh", "-c", "echo later >/dev/console")
    wait_for_log(member, "a", "later")
    moment = datetime.datetime.fromtimestamp(since, datetime.timezone.utc).isoformat()
    whole = [*map(str, range(1, 100001)), "finished", "later"]
    for options, expected in (((), whole), (("--tail", "5000"), whole[-5000:]), (("--tail", "0"), []),
                              (("--since", "2d"), whole), (("--since", moment, "--tail", "3"), ["later"])):
        assert member.covey("logs", "a", *options).stdout.split() == expected, options
    for option in "tail", "since":
        assert option in member.covey("logs", "a", f"--{option}=some", check=False).stderr
    member.rest.delete("/1.0/instances/a/console")
    member.covey("exec", "a", "--", "sh", "-c", "echo cleared >/dev/console")
    wait_until(lambda: member.covey("logs", "a", "--since", moment).stdout == "cleared\n", SECONDS, "the new log")


@test(300, cost="long")
def application_log_follows():
    needs_covey("LXD has no applications")
    cluster = Cluster(2)
    member, path = cluster[1], pathlib.Path(harness.CURRENT.dir, "followed")
    member.covey("image", "import", application_file(["sh"]), "--alias", "app")
    member.covey("launch", "app", "a", "--target", member.name, "-c", "oci.streams=pipes",
                 *command(f"seq 1000000 1400000; {IDLE}"))
    run = b"".join(b"%d\n" % one for one in range(1000000, 1400001))
    with path.open("wb") as out, subprocess.Popen([program("covey"), "logs", "a", "-f"], stdout=out,
                                                  env=member.environment()) as follower:
        def expect(runs):
            wait_until(lambda: path.stat().st_size >= runs * len(run) or follower.poll(), SECONDS, f"run {runs}")
            assert path.read_bytes() == runs * run, runs
        try:
            expect(1)
            member.covey("move", "a", "--stateless", "--target", cluster[2].name)
            if cluster.single:
                member.covey("restart", "a")
            expect(2)
            cluster[2].restart()
            cluster.wait_online()
            member.covey("restart", "a")
            expect(3)
            member.covey("rebuild", "app", "a", "--force")
            expect(4)
            member.covey("delete", "a", "--force")
            follower.wait(SECONDS)
        finally:
            follower.kill()


main()
