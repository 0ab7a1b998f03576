"""The shop of docs/guide/service.md in Debian's image. cluster/service_stays_available takes a smaller one through the
page's reboots, failover and restore."""
import os
import re
import subprocess

from guide_blocks import blocks, follows_guide
from guide_reader import NETWORK, SECONDS, Reader
from harness import ROOT, main, test, wait_until

PAGE = "service.md"


def set_up(reader):
    """Leaves out the replicas and backups, which would copy Debian nine times."""
    for block in blocks(PAGE):
        if block.heading == "Write the shop":
            reader.execute(block)
        elif block.heading == "Set up the service":
            for line in re.findall(r"^covey (?:storage|launch|expose) .*", block.text, re.MULTILINE):
                reader.shell(reader.first, line)


def order(reader, item):
    return reader.hosts.outside.run("sh", "-c", f"curl --noproxy '*' -sm20 {NETWORK}.50/{item} || true")


@test(1500, cost="long")
@follows_guide
def guide_shop():
    reader = Reader(2, image=False)
    image = reader.home / "debian.tar.gz"
    subprocess.run([os.path.join(ROOT, "deploy", "make-debian-image"), image], check=True, timeout=900)
    reader.first.covey("image", "import", str(image), "--alias", "debian", seconds=SECONDS)
    set_up(reader)
    for name in "web1", "web2":
        wait_until(lambda name=name: order(reader, "cake").startswith(name), SECONDS, f"an order through {name}", 1)
    assert re.search(r"web[12] has taken order \d+\n", reader.follow(PAGE))

    reader.first.covey("restart", "db", seconds=SECONDS)
    wait_until(lambda: "has taken" in order(reader, "milk"), SECONDS, "an order after the restart", 1)
    assert set(reader.covey("file", "pull", "db/data/orders", "-").split()) == {"cake", "tea", "milk"}
    reader.covey("stop", "--all", "--force")


main()
