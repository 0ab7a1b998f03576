"""A rebuild looks for data on the root disk, whatever is mounted above it."""
from harness import Cluster, main, test
from host_cluster import run_inside
from oci_images import application_file


@test(180)
def rebuild_keeps_hidden_data():
    member = Cluster(1)[1]
    member.covey("image", "import", application_file(["sleep", "600"], volumes=["/www/data"]), "--alias", "app")
    member.covey("storage", "volume", "create", "default", "empty")
    member.covey("launch", "app", "db", "-d", "file,type=disk,source=/bin/true,path=/www/data/file,readonly=true")
    member.covey("rebuild", "app", "db", "--force")  # a mount point is no data
    member.covey("config", "device", "remove", "db", "file")
    run_inside(member, "db", "rm -f /www/data/file; mkdir -p /www/data/part; echo precious >/www/data/part/orders")
    for path in ("/www", "/www/data", "/www/data/part"):
        member.covey("storage", "volume", "attach", "default", "empty", "db", path)
        result = member.covey("rebuild", "app", "db", "--force", check=False)
        assert "would delete the data in /www/data:" in result.stderr, (path, result)
        member.covey("storage", "volume", "detach", "default", "empty", "db")
        assert run_inside(member, "db", "cat /www/data/part/orders") == "precious\n"
    member.covey("delete", "db", "--force")


@test(180)
def protected_application_is_rebuilt_only_with_a_volume():
    member = Cluster(1)[1]
    member.covey("image", "import", application_file(["sleep", "600"], volumes=["/www/data"]), "--alias", "app")
    member.covey("launch", "app", "db", "-c", "security.protection.delete=true")

    def check_refused(*arguments):
        result = member.covey("rebuild", *arguments, "--force", check=False)
        assert result.returncode == 1 and "is protected" in result.stderr, result

    check_refused("app", "db")
    member.covey("storage", "volume", "create", "default", "data")
    member.covey("storage", "volume", "attach", "default", "data", "db", "/www/data")
    run_inside(member, "db", "echo precious >/www/data/orders")
    check_refused("app", "db", "--discard-data")
    check_refused("db", "--empty")
    member.covey("rebuild", "app", "db", "--force")
    assert run_inside(member, "db", "cat /www/data/orders") == "precious\n"


main()
