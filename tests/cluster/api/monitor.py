"""`covey monitor` prints the events of all types that its flags name."""
import itertools
import os
import select
import subprocess

from harness import Cluster, main, needs_covey, program, test, wait_until


@test(120)
def monitor_with_many_types():
    needs_covey("covey's own client")
    member = Cluster(1)[1]
    flags = ["--type=operation"] * 20 + ["--type=lifecycle"]
    numbers = itertools.count()
    with subprocess.Popen([program("covey"), "monitor", "--format=json", *flags], env=member.environment(),
                          stdout=subprocess.PIPE) as monitor:
        def has_printed():  # The client does not say when it has connected.
            member.rest.post("/1.0/profiles", {"name": f"p{next(numbers)}"})
            return select.select([monitor.stdout], [], [], 0.5)[0] and \
                b"profile-created" in os.read(monitor.stdout.fileno(), 1 << 16)
        try:
            wait_until(has_printed, 30, "an event of the last type")
        finally:
            monitor.kill()


main()
