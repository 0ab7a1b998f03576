"""The daemon rewrites a volume's backup.yaml at any time, through a temporary file beside it."""
import glob
import os

from harness import Cluster, main, needs_covey, test


@test(120)
def remap_skips_host_files():
    """Changing the owners of a volume does not visit those files, which may vanish while it runs."""
    needs_covey("LXD has another volume layout")
    cluster = Cluster(1)
    cluster.import_image()
    member = cluster[1]
    member.rest.post("/1.0/instances", {"name": "c", "source": {"type": "image", "alias": "busybox"}})
    member.rest.patch("/1.0/instances/c", {"config": {"security.privileged": "true"}})
    root = os.path.realpath(glob.glob(f"{member.dir}/storage-pools/default/containers/*/rootfs")[0])
    owner = os.stat(root).st_uid
    assert owner != 0
    temporary = f"{os.path.dirname(root)}/backup.yaml.held"  # the daemon would replace backup.yaml.tmp itself
    open(temporary, "wb").close()
    os.chown(temporary, owner, owner)
    member.rest.put("/1.0/instances/c/state", {"action": "start"})
    assert (os.stat(root).st_uid, os.stat(temporary).st_uid) == (0, owner)


main()
