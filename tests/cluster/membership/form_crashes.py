"""A host dies at each step of `covey cluster form`. The others report it, every host stays usable, and running the same
commands again finishes the work."""
from forming import Form, assert_formed, state, unattended, write_preseed
from harness import main, test, wait_until
from host_cluster import HostCluster

KILLED = -9
AGAIN = "Run the same commands again to finish"


def assert_usable(members):
    for member in members:
        member.covey("profile", "create", "probe")
        member.covey("profile", "delete", "probe")


def dying(member, path, point):
    return Form(member, "--preseed", path, env={"COVEY_TEST_CRASH_AT": point})


def finish(members, path):
    for command in [Form(member, "--preseed", path) for member in members]:
        command.ends(0)
    assert_formed(members, "dir")


@test(600, cost="long")
def form_first_host_crashes():
    cluster = HostCluster(3, formed=False)
    one, two, three = cluster.members
    path, untouched = write_preseed([one, two]), state(two)

    def interrupt_command(point):
        first, other = dying(one, path, point), Form(two, "--preseed", path)
        first.ends(KILLED)
        other.ends(1, "Lost contact with node1", AGAIN)
        assert state(two) == untouched, point
        assert_usable([one, two])

    def interrupt_daemon(point, text):
        one.crash_at(point)
        first, other = Form(one, "--preseed", path), Form(two, "--preseed", path)
        one.revive()
        first.ends(1, text, AGAIN)
        other.ends(1, "node1 stopped the set-up", text)
        assert_usable([one, two])

    for point in ("form:gathered", "form:confirmed"):
        interrupt_command(point)
        assert state(one) == untouched, point
    interrupt_command("form:configured")
    interrupt_daemon("network:begun", "Failed to create the network on node1")
    interrupt_command("form:network")
    interrupt_daemon("pool:begun", "Failed to create the storage pool on node1")
    for point in ("form:pool", "form:profile", "form:enabled", "form:token"):
        interrupt_command(point)

    # A host that has its token no longer needs the first host's command.
    first, other = dying(one, path, "form:collected"), Form(two, "--preseed", path)
    first.ends(KILLED)
    other.ends(0, "node2 has joined")
    finish(cluster.members, write_preseed([one, two, three]))


@test(600, cost="long")
def form_joining_host_crashes():
    cluster = HostCluster(4, formed=False)
    one, two, three, four = cluster.members
    path, untouched = write_preseed([one, two, three]), state(one)

    # The first host keeps waiting for a host that dies early, and stops if it dies during the checks.
    first = Form(one, "--preseed", path)
    dying(three, path, "form:authenticated").ends(KILLED)
    waiting = Form(three, "--preseed", path)
    first.expect(" is ready")
    waiting.kill()
    first.expect("has disconnected")
    other = Form(two, "--preseed", path)
    dying(three, path, "form:asked").ends(KILLED)
    first.ends(1, "nothing was changed", "node3: the connection was lost")
    other.ends(1, "node3: the connection was lost")
    assert [state(member) for member in cluster] == [untouched] * 4

    # After the question, the other hosts go on without it.
    first, other = Form(one, "--preseed", path), Form(two, "--preseed", path)
    dying(three, path, "form:ordered").ends(KILLED)
    first.ends(1, "node2 has joined", "node3 failed to join: the connection was lost", AGAIN)
    other.ends(0)
    assert_formed([one, two], "dir")
    assert state(three) == untouched

    for point in ("join:introduced", "join:accepted", "join:making"):
        three.crash_at(point)
        first, other = Form(one, "--preseed", path), Form(three, "--preseed", path)
        wait_until(lambda: not three.alive(), 120, point)
        other.kill()
        first.ends(1, "node3 failed to join", AGAIN)
        three.revive()
        assert_usable([one, two, three])
        assert not state(three)["cluster"], point

    # A host that dies after its join is a member, although the first host could not know.
    first = Form(one, "--preseed", path)
    dying(three, path, "form:joined").ends(KILLED)
    first.ends(1, "node3 failed to join")
    finish([one, two, three], path)

    # A host that loses power sends nothing, not even the end of its connection.
    path = write_preseed(cluster.members)
    first = unattended(one, "--expect", "4")
    other = Form(four, "--preseed", path)
    first.expect("Continue?")
    cluster.cut(four)
    first.type("yes").ends(1, "node4 failed to join: the connection was lost")
    other.ends(1, "Lost contact with node1")
    cluster.heal()
    finish(cluster.members, path)


main()
