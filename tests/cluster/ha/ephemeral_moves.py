"""An ephemeral instance that finishes during its move is deleted, and does not run a second time."""
import concurrent.futures
import pathlib

from crashes import allow_crashes, continue_to, waiting_at
from harness import Cluster, main, needs_covey, test, wait_until

SECONDS = 60


def create_cluster(*settings):
    """The first member leads, and the second runs the instance "job"."""
    needs_covey("crash points")
    cluster = Cluster(3, formed=False)
    allow_crashes(cluster[1]).restart()
    cluster.form()
    cluster.import_image()
    cluster[1].covey("launch", "busybox", "job", "--ephemeral", "--target", cluster[2].name, *settings)
    return cluster


def job_volumes(cluster):
    return [path for member in cluster for path in pathlib.Path(member.dir).glob("storage-pools/default/containers/*")
            if (path / "rootfs/root/job").exists()]


def finish_during(cluster, *command, before_deletion=None):
    """Returns the command's result."""
    leader = cluster[1]
    leader.covey("exec", "job", "--", "touch", "/root/job")
    assert job_volumes(cluster)
    with concurrent.futures.ThreadPoolExecutor() as pool, waiting_at(
            leader, "move:begun", lambda: pool.submit(leader.covey, *command, check=False)) as running:
        assert leader.rest.get("/1.0/instances/job")["status"] == "Running"
        leader.covey("exec", "job", "--", "poweroff", "-n", "-f", check=False)
        wait_until(lambda: leader.rest.get("/1.0/instances/job")["status"] == "Stopped", SECONDS, "the exit")
        if before_deletion:
            continue_to(leader, "ephemeral:ended")
            before_deletion()
    left = {one["name"]: one["status"] for one in leader.rest.get("/1.0/instances?recursion=1")}
    assert "job" not in left, left
    wait_until(lambda: not job_volumes(cluster), SECONDS, "the removal of both copies")
    return running.result()


@test(180)
def ephemeral_instance_ends_during_its_move():
    leader, source, target = cluster = create_cluster("-cvolumes.follow=true")
    leader.covey("storage", "volume", "create", "default", "results", "--target", source.name)
    leader.covey("storage", "volume", "attach", "default", "results", "job", "/results")
    leader.covey("exec", "job", "--", "touch", "/results/done")
    result = finish_during(cluster, "move", "job", "--target", target.name, "--stateless")
    assert result.returncode != 0 and "ephemeral" in result.stderr, result

    leader.covey("launch", "busybox", "reader", "--target", source.name)
    leader.covey("storage", "volume", "attach", "default", "results", "reader", "/results")
    assert leader.covey("exec", "reader", "--", "ls", "/results").stdout == "done\n"


@test(180, cost="long")
def ephemeral_instance_ends_in_an_evacuation():
    cluster = create_cluster()
    result = finish_during(cluster, "cluster", "evacuate", cluster[2].name, "--force")
    assert result.returncode == 0, result


@test(180, cost="long")
def ephemeral_instance_ends_in_the_queue_of_an_evacuation():
    cluster = create_cluster("-ccluster.evacuate=stop")
    cluster[1].covey("launch", "busybox", "first", "--target", cluster[2].name, "-cboot.stop.priority=9")
    result = finish_during(cluster, "cluster", "evacuate", cluster[2].name, "--force")
    assert result.returncode == 0, result


@test(180)
def ephemeral_instance_ends_before_a_request():
    """The stop is accepted after the evacuation has seen the exit."""
    leader, host, _ = cluster = create_cluster()
    result = finish_during(cluster, "cluster", "evacuate", host.name, "--force", before_deletion=lambda:
                           leader.rest.put("/1.0/instances/job/state", {"action": "stop"}, wait=False))
    assert result.returncode == 0, result


main()
