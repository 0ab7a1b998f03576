"""A container without an image is not copied as empty after it has lost its root."""
import os
import shutil

import harness
from harness import Cluster, main, needs_covey, test


@test(120)
def lost_root_is_not_copied_as_empty() -> None:
    needs_covey("LXD's empty containers have no root directory")
    cluster = Cluster(2)
    member = cluster[1]
    member.covey("init", "--empty", "new", "--target", member.name)
    member.covey("copy", "new", "copied", "--target", member.name)
    for name in ("new", "copied"):
        volume = os.path.realpath(harness.on_host(f"{member.dir}/storage-pools/default/containers/{name}"))
        shutil.rmtree(f"{volume}/rootfs")
        for command in (f"copy {name} twin --target node1", f"copy {name} twin --target node2", f"snapshot {name}",
                        f"export {name} {harness.CURRENT.dir}/backup.tar.gz", f"move {name} --target node2"):
            result = member.covey(*command.split(), check=False)
            assert result.returncode != 0 and "has lost its files" in result.stderr, (command, result.stderr)


main()
