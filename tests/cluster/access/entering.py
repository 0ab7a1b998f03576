"""Whatever enters a project, by copy, move, import or restore, passes that project's rules and its placement."""
import pathlib

import harness
from grants import holder
from harness import Cluster, main, needs_covey, test

SCHEDULES = {"backups.schedule": "@yearly", "snapshots.schedule": "@yearly"}


def run(member, *lines):
    """Returns all that the last command has printed."""
    results = [member.covey(*line.split()) for line in lines]
    return results[-1].stdout + results[-1].stderr


def create_project(member, name, keys=""):
    run(member, f"project create {name} -c features.images=false -c restricted=true {keys}",
        f"profile device add default root disk path=/ pool=default --project {name}")


def schedules(member, path, project):
    config = member.rest.get(f"/1.0/{path}?project={project}")["config"]
    return {key: config[key] for key in SCHEDULES if key in config}


@test(180)
def copies_leave_out_forbidden_schedules():
    needs_covey("LXD has no backup schedules")
    cluster = Cluster(1)
    cluster.import_image()
    member, directory = cluster[1], pathlib.Path(harness.CURRENT.dir)
    keys = " ".join(f"{key}={value}" for key, value in SCHEDULES.items())
    (directory / "target").mkdir()
    create_project(member, "team")
    create_project(member, "free", "-c restricted.backups=allow -c restricted.snapshots=allow")
    run(member, f"backup target add off {directory}/target format=archive", "init busybox db", f"config set db {keys}",
        f"storage volume create default data {keys}", "storage volume attach default data db /data",
        "backup create off db", f"export db {directory}/db.tar")

    for line in ("backup restore off db twin", "copy db twin", "copy db"):
        plan = run(member, f"{line} --dry-run")
        assert 'The copy inherits backups.schedule="@yearly", snapshots.schedule="@yearly"' in plan, plan
    assert "does not get" in run(member, "copy db twin --target-project team --dry-run")
    assert "cannot be used" in member.covey("copy", "db", "twin", "--refresh", "--dry-run", check=False).stderr
    assert member.rest.get("/1.0/instances?all-projects=true") == ["/1.0/instances/db"]
    for name, line in (("restored", "backup restore off db restored --target-project team"),
                       ("copied", "copy db copied --target-project team"),
                       ("imported", f"import {directory}/db.tar imported --project team")):
        said = run(member, line)
        volume = member.rest.get(f"/1.0/instances/{name}?project=team")["devices"]["data"]["source"]
        assert 'The instance does not get backups.schedule="@yearly", snapshots.schedule=' in said, said
        assert f"{volume} does not get backups.schedule=" in said, said
        assert schedules(member, f"instances/{name}", "team") == {}
        assert schedules(member, f"storage-pools/default/volumes/custom/{volume}", "team") == {}
    assert "does not get" not in run(member, "copy db --target-project free db")
    assert schedules(member, "instances/db", "free") == SCHEDULES

    run(member, f"storage volume create default alone {keys}")
    for line in ("move db", "storage volume move default/alone default/alone"):
        result = member.covey(*line.split(), "--target-project", "team", check=False)
        assert result.returncode != 0 and "unset that key before the move" in result.stderr, result.stderr
    assert schedules(member, "instances/db", "default") == SCHEDULES


@test(180)
def imports_go_to_a_member_that_the_project_may_use():
    needs_covey("LXD imports on the receiving member")
    cluster = Cluster(2)
    cluster.import_image()
    first, second = cluster
    directory = pathlib.Path(harness.CURRENT.dir)
    run(first, "cluster group create lab", f"cluster group add {second.name} lab")
    create_project(first, "team", "-c restricted.cluster.groups=lab")
    run(first, f"init busybox a --target {first.name}", f"export a {directory}/a.tar", "delete a",
        f"storage volume create default v --target {first.name}", f"storage volume export default v {directory}/v.tar")

    tenant = holder(first, "alice", None, ("team",)).client(first)
    for path, file in (("instances", "a.tar"), ("storage-pools/default/volumes/custom", "v.tar")):
        tenant.post(f"/1.0/{path}?project=team", (directory / file).read_bytes(),
                    headers={"Content-Type": "application/octet-stream"})
        assert [one["location"] for one in tenant.get(f"/1.0/{path}?project=team&recursion=1")] == [second.name]

    run(first, f"import {directory}/a.tar stays")
    assert first.rest.get("/1.0/instances/stays")["location"] == first.name
    run(first, f"cluster evacuate {first.name} --force", f"import {directory}/a.tar leaves")
    assert first.rest.get("/1.0/instances/leaves")["location"] == second.name


if __name__ == "__main__":
    main()
