"""Commands of the client that stop an instance on the way to something else. A stop deletes an ephemeral instance."""
from harness import Cluster, busybox_image, main, needs_covey, test


def check_taken_alias(member):
    def aliases():
        return {one["name"]: one["target"] for one in member.rest.get("/1.0/images/aliases?recursion=1")}

    before, images = aliases(), member.rest.get("/1.0/images")
    pid = member.rest.get("/1.0/instances/c/state")["pid"]
    for command in (("publish", "c", "--force"), ("image", "import", busybox_image())):
        result = member.covey(*command, "--alias", "new", "--alias", "published", check=False)
        assert result.returncode == 1 and "add --reuse" in result.stderr, result
    assert (aliases(), member.rest.get("/1.0/images")) == (before, images)
    assert member.rest.get("/1.0/instances/c/state")["pid"] == pid
    member.covey("publish", "copy", "--alias", "published", "--reuse", "--compression", "none")
    assert aliases()["published"] != before["published"]


@test(200)
def forced_commands_keep_ephemeral_instances():
    needs_covey("covey's own client")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]

    def check_kept():
        found = member.rest.get("/1.0/instances/c")
        assert (found["status"], found["ephemeral"]) == ("Running", True), found

    def read_mark(name):
        return member.covey("file", "pull", f"{name}/root/mark", "-", check=False).stdout

    member.covey("launch", "busybox", "c", "--ephemeral")
    member.covey("file", "push", "-", "c/root/mark", stdin="kept")
    member.covey("publish", "c", "--force", "--alias", "published")
    check_kept()
    member.covey("init", "published", "copy")
    check_taken_alias(member)
    assert read_mark("c") == read_mark("copy") == "kept"

    member.covey("rebuild", "busybox", "c", "--force")
    check_kept()
    assert read_mark("c") == ""

    member.covey("config", "set", "c", "security.protection.delete=true")
    refusal = member.covey("delete", "c", "--force", check=False)
    assert refusal.returncode == 1 and "security.protection.delete" in refusal.stderr, refusal
    check_kept()
    member.covey("config", "unset", "c", "security.protection.delete")
    member.covey("delete", "c", "--force")
    assert member.rest.get("/1.0/instances") == ["/1.0/instances/copy"]


main()
