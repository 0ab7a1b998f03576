"""The client connects to a daemon that gets no CPU time for some seconds."""
import concurrent.futures
import time

from harness import PASSWORD, Cluster, main, needs_covey, test

STALL_SECONDS = 5


@test(60)
def client_waits_for_a_stalled_daemon():
    needs_covey("covey's own client")
    member = Cluster(1)[1]
    member.covey("remote", "add", "own", member.core_address, "--accept-certificate", "--password", PASSWORD)
    member.pause()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        commands = [pool.submit(member.covey, "profile", "list", remote, check=False) for remote in ("local:", "own:")]
        time.sleep(STALL_SECONDS)
        member.resume()
    results = [command.result() for command in commands]
    assert all("default" in one.stdout for one in results), [one.stderr for one in results]


main()
