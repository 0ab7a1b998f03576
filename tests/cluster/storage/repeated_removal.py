"""The removal of a former root volume, which the leader may repeat, does not touch the current one."""
import json
import pathlib

from harness import Cluster, main, test, wait_until


@test(120, cost="long")
def former_root_is_removed_twice():
    member = Cluster(1)[1]
    member.covey("init", "--empty", "c1", stdin="")
    link = pathlib.Path(member.dir, "storage-pools/default/containers/c1")
    wait_until(link.exists, 60, "the link to the root")
    former = link.resolve()
    member.covey("rebuild", "--empty", "c1")
    wait_until(lambda: link.exists() and not former.exists(), 60, "the link to the new root")
    member.covey("rpc", "covey.internal.v1.Agent/DeleteInstance", json.dumps({
        "project": "default", "name": "c1", "uuid": former.name, "volume": former.name,
        "pool": {"name": "default", "driver": "dir"}}))
    assert (link / "rootfs").is_dir()


main()
