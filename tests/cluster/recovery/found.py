"""Instances and custom volumes survive the loss of the database: they are found in their pools and imported."""
import json
import os

from harness import Cluster, main, refused, test, volumes_in, wait_until

OTHER = {"name": "other", "config": {"features.images": "false", "features.profiles": "false"}}


def about(member, name):
    """The description stored in the instance's volume."""
    try:
        with open(f"{member.dir}/storage-pools/default/containers/{name}/backup.yaml", encoding="utf-8") as file:
            return json.load(file)
    except OSError:
        return {}


def find(member, pools=None, action="validate"):
    return member.rest.post(f"/internal/recover/{action}", {"pools": pools or [{"name": "default"}]})


def found(member, **options):
    return sorted((one["type"], one["name"], one["project"], one["snapshotCount"])
                  for one in find(member, **options)["UnknownVolumes"] or [])


@test(150, cost="slow")
def volumes_found_again():
    cluster = Cluster(2)
    first, second = cluster
    cluster.import_image()
    first.rest.post("/1.0/projects", OTHER)
    first.lxc("storage", "volume", "create", "default", "data", "user.colour=red", "--target", "node1")
    custom = f"{first.dir}/storage-pools/default/custom"
    assert os.path.exists(f"{custom}/{volumes_in(custom)[0]}/backup.yaml"), "a new volume does not say what it is"
    first.lxc("launch", "busybox", "c1", "--target", "node1", "-c", "user.note=kept")
    first.lxc("storage", "volume", "attach", "default", "data", "c1", "data", "/data")
    first.covey("exec", "c1", "--", "sh", "-c", "echo inside >/data/text")
    first.covey("snapshot", "c1", "s0", "--disk-volumes=root")
    first.lxc("storage", "volume", "snapshot", "default", "data", "d0")
    first.lxc("init", "busybox", "c2", "--target", "node2", "--project", "other")
    assert about(second, "other_c2"), "a new instance does not say what it is"
    wait_until(lambda: len(about(first, "c1").get("snapshots", [])) == 1, 20, "the description of c1")
    assert found(first) == []

    # A configuration change rewrites the description.
    first.lxc("config", "set", "c1", "user.note", "new")
    wait_until(lambda: about(first, "c1")["container"]["config"]["user.note"] == "new", 20, "the new description")
    wait_until(lambda: "d0" in json.dumps([json.load(open(f"{first.dir}/storage-pools/default/custom/{one}/backup.yaml",
                                                          encoding="utf-8"))
                                           for one in volumes_in(f"{first.dir}/storage-pools/default/custom")]),
               20, "the description of the volume")

    # The rows are lost while the container runs. A pending pool does not prevent recovery.
    first.rest.post("/1.0/storage-pools?target=node1", {"name": "later", "driver": "zfs"})
    first.admin("sql", "global", "DELETE FROM instances; DELETE FROM storage_volumes;"
                                 " DELETE FROM projects WHERE name = 'other'")
    refused(404, "not found", first.rest.get, "/1.0/instances/c1")
    everything = [("container", "c1", "default", 1), ("container", "c2", "other", 0), ("volume", "data", "default", 1)]
    assert found(first) == everything, found(first)
    assert find(second)["DependencyErrors"] == ['Project "other"']
    assert find(second, action="import")["DependencyErrors"] == ['Project "other"']
    assert first.rest.get("/1.0/instances") == []
    first.rest.post("/1.0/projects", OTHER)
    shown = second.admin("recover", stdin="yes\nyes\n").stdout
    assert 'Container "c2" on pool "default" in project "other" (includes 0 snapshots)' in shown, shown
    first.rest.delete("/1.0/storage-pools/later")
    assert found(first) == []

    # Everything is restored.
    assert first.rest.get("/1.0/instances/c1")["config"]["user.note"] == "new"
    wait_until(lambda: first.rest.get("/1.0/instances/c1")["status"] == "Running", 20, "c1 is known to run")
    assert first.covey("exec", "c1", "--", "cat", "/data/text").stdout == "inside\n"
    assert first.rest.get("/1.0/storage-pools/default/volumes/custom/data")["config"] == {"user.colour": "red"}
    assert first.rest.get("/1.0/storage-pools/default/volumes/custom/data/snapshots") != []
    first.lxc("restore", "c1", "s0")
    assert about(first, "c1"), "what is restored says at once what it is"
    assert first.covey("exec", "c1", "--", "cat", "/data/text").stdout == "inside\n"
    first.lxc("start", "c2", "--project", "other")
    first.lxc("delete", "-f", "c2", "--project", "other")

    # The instance moved after the restored backup was taken, so its row names the old location.
    first.lxc("stop", "-f", "c1")
    first.lxc("storage", "volume", "detach", "default", "data", "c1")
    before = first.admin("sql", "global", "SELECT quote(volume) AS volume FROM instances").stdout.split("'")[1]
    first.lxc("move", "c1", "--target", "node2")
    wait_until(lambda: about(second, "c1"), 20, "the description at the new place")
    wait_until(lambda: volumes_in(f"{first.dir}/storage-pools/default/containers") == [], 20, "the former volume goes")
    first.admin("sql", "global", f"UPDATE instances SET node_id = 1, volume = '{before}'")
    assert first.lxc("start", "c1", check=False).returncode != 0
    assert found(first) == [("container", "c1", "default", 1)]
    first.admin("recover", stdin="yes\nyes\n")
    first.lxc("start", "c1")
    assert first.rest.get("/1.0/instances/c1")["location"] == "node2"

    # Volumes that were incomplete in the backup are kept if an object has used them since, and otherwise deleted.
    first.lxc("storage", "volume", "create", "default", "half", "--target", "node1")
    shown = first.admin("sql", "global", "SELECT name || '=' || volume || ';' AS v FROM storage_volumes").stdout
    ids = {name: shown.split(f"{name}=")[1].split(";")[0] for name in ("data", "half")}
    first.admin("sql", "global", "DELETE FROM storage_volumes")  # the description is not written again
    os.remove(f"{custom}/{ids['half']}/backup.yaml")
    rows = [f"('{ids[name]}', 1, 1, '', '', '{name}', '', 0, 1)" for name in ids]
    rows.append("('5c1f4a0e-0f5b-4a59-9d6e-3a3f0f1f7a11', 1, 1, '', '', 'upload', '', 0, 8)")  # an upload
    first.admin("sql", "global", "INSERT INTO volume_copies (volume, node_id, storage_pool_id, project, name, uuid,"
                                 f" operation, epoch, kind) VALUES {', '.join(rows)}")
    wait_until(lambda: volumes_in(custom) == [ids["data"]], 20, "the removal of what nobody has")
    assert found(first) == [("volume", "data", "default", 1)], found(first)
    first.admin("recover", stdin="yes\nyes\n")
    wait_until(lambda: "0" in first.admin("sql", "global", "SELECT count(*) AS n FROM volume_copies").stdout, 10,
               "no word of any")

    # An instance was being created when the backup was taken, and its operation is not resumed.
    first.lxc("stop", "-f", "c1")
    first.covey("snapshot", "c1", "s1", "--disk-volumes=root")
    kept = first.rest.get("/1.0/instances/c1/snapshots")
    # Each statement is a transaction of its own. In this order, no sweep acts before the last one.
    first.admin("sql", "global", "UPDATE instances SET phase = 1, operation = '' WHERE name = 'c1';"
                                 " UPDATE instances_snapshots SET operation = 'of-then';"
                                 " UPDATE instances SET operation = 'of-then' WHERE name = 'c1'")
    wait_until(lambda: "of-then" not in first.admin("sql", "global", "SELECT operation FROM instances").stdout, 20,
               "the sweep")
    wait_until(lambda: "0" in first.admin("sql", "global", "SELECT phase FROM instances WHERE name = 'c1'").stdout, 20,
               "c1 stays")
    assert first.rest.get("/1.0/instances/c1/snapshots") == kept
    first.lxc("start", "c1")
    first.lxc("delete", "-f", "c1")
    first.lxc("storage", "volume", "delete", "default", "data")
    wait_until(lambda: not os.listdir(f"{second.dir}/storage-pools/default/snapshots"), 20, "nothing is left")


if __name__ == "__main__":
    main()
