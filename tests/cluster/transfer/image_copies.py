"""An import succeeds although a member has just died, and that member gets its copy when it returns."""
import os
import subprocess

import harness
from harness import Cluster, Member, busybox_image, main, needs_covey, test, wait_until


def holds(member: Member, fingerprint: str) -> bool:
    return os.path.exists(os.path.join(member.dir, "images", fingerprint))


def recompressed(*command: str) -> str:
    path = os.path.join(harness.CURRENT.dir, f"busybox.{command[0]}")
    plain = subprocess.run(["zcat", busybox_image()], check=True, capture_output=True).stdout
    with open(path, "wb") as file:
        subprocess.run(command, input=plain, stdout=file, check=True)
    return path


@test(150)
def image_import_after_a_death() -> None:
    """The threshold is so long that no member counts as offline."""
    needs_covey("it looks at files of each member")
    cluster = Cluster(3, config={"cluster.offline_threshold": "600"})
    for alias, choose, path in (("follower", lambda: cluster.followers()[0], busybox_image()),
                                ("leader", cluster.leader, recompressed("pzstd", "-c"))):
        dead = choose().kill()
        asked = cluster.running()[0]
        cluster.leader()
        asked.covey("image", "import", path, "--alias", alias)
        fingerprint = asked.rest.get(f"/1.0/images/aliases/{alias}")["target"]
        assert [holds(member, fingerprint) for member in cluster] == [member is not dead for member in cluster]
        dead.start()
        wait_until(lambda: holds(dead, fingerprint), 60, "the deferred copy")
        asked.covey("launch", alias, alias, "--target", dead.name)
        asked.covey("delete", "--force", alias)


if __name__ == "__main__":
    main()
