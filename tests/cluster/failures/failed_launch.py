"""The cleanup after a failed launch waits for its member without keeping anything that a new launch needs."""
import os
import pathlib
from typing import Any

from crashes import allow_crashes, crash_at, wait_for_crash
from harness import Cluster, Member, main, needs_covey, refused, test, wait_until


def sql(member: Member, query: str) -> Any:
    return member.rest.post("/internal/sql", {"database": "global", "query": query})["Results"][0]


def owed(member: Member) -> int:
    return int(sql(member, "SELECT count(*) FROM volume_copies")["rows"][0][0])


@test(240, cost="long")
def failed_launch_frees_its_name() -> None:
    needs_covey("uses covey's crash points")
    cluster = Cluster(3)
    cluster.import_image()
    asked = cluster.leader()
    lost = allow_crashes(next(member for member in cluster if member is not asked))
    lost.restart()
    asked.rest.post("/1.0/profiles", {"name": "own"})
    request = {"name": "web", "source": {"type": "image", "alias": "busybox"}}

    crash_at(lost, "volume:filled")
    refused((400, 500, 503), "", asked.rest.post, f"/1.0/instances?target={lost.name}",
            request | {"profiles": ["default", "own"]})
    wait_for_crash(lost)
    assert owed(asked) == 1
    asked.rest.delete("/1.0/profiles/own")
    asked.rest.post(f"/1.0/instances?target={asked.name}", request)
    asked.covey("start", "web")

    lost.start()
    wait_until(lambda: owed(asked) == 0, 90, "the removal of the unfinished root")
    assert not os.listdir(f"{lost.dir}/storage-pools/default/containers")
    assert asked.rest.get("/1.0/instances/web")["status"] == "Running"

    # A restored database can show a complete instance as unfinished. Its row waits for the member.
    asked.rest.post(f"/1.0/instances?target={lost.name}", request | {"name": "whole"})
    sql(asked, "UPDATE cluster SET epoch = 2")
    asked.rest.post(f"/1.0/instances?target={lost.name}", request | {"name": "newer"})
    lost.kill()
    sql(asked, "UPDATE instances SET phase = 2 WHERE name = 'whole'")
    wait_until(lambda: "can tell whether" in pathlib.Path(asked.logfile).read_text(encoding="utf-8"), 60, "the sweep")
    assert sql(asked, "SELECT phase FROM instances WHERE name = 'whole'")["rows"] == [[2]]

    # A creation that began after the restore is known to be unfinished.
    sql(asked, "UPDATE instances SET phase = 1, operation = 'ended' WHERE name = 'newer'")
    wait_until(lambda: not sql(asked, "SELECT id FROM instances WHERE name = 'newer'")["rows"], 90, "a free name")


main()
