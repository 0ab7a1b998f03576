"""A machine that version 0.2 has started on Ceph, through an upgrade of all hosts. vm/ceph_raw_upgrade runs this."""
import os
from unittest import mock

import ceph_machines
import machines
from ceph_machines import POOL, SECONDS, raw_image
from harness import Cluster, Member, main, test, wait_until
from live_moves import Traveller


class Host(Member):
    prefix = os.environ["COVEY_EARLIER_PREFIX"]

    def start(self, *arguments, **options):
        with mock.patch.dict(os.environ, COVEY_PREFIX=self.prefix):
            return super().start(*arguments, **options)


class Hosts(Cluster):
    def member(self, index, host, core_host):
        return Host(index, host, core_host=core_host)


def gets_raw_image(member, name):
    member.covey("init", "--empty", name, "--vm", "--storage", POOL, "--target", member.name, "-d", "root,size=64MiB",
                 stdin="", seconds=SECONDS)
    image = raw_image(member, name)
    member.covey("delete", name, seconds=SECONDS)
    return image is not None


@test(1200)
def earlier_machine_on_ceph_keeps_working():
    ceph_machines.need_ceph()
    cluster = Hosts(2)
    first, second = cluster
    ceph_machines.create_pool(cluster)
    machines.launch(first, "v1", "--target", second.name, "--storage", POOL, "-d", "root,size=512MiB")
    for member in cluster:
        member.stop().prefix = os.environ["COVEY_PREFIX"]
    for member in cluster:
        member.start(wait=False)
    for member in cluster:
        member.wait_ready()
    cluster.wait_online()
    wait_until(lambda: gets_raw_image(first, "late"), SECONDS, "raw images", every=1)

    # The earlier supervisor cannot give QEMU sockets, so that opens the new volume's file.
    first.covey("storage", "volume", "create", POOL, "data", "--type=block", "size=32MiB", "--target", second.name)
    first.covey("storage", "volume", "attach", POOL, "data", "v1", seconds=SECONDS)
    wait_until(lambda: machines.shell(first, "v1", "ls -d /sys/block/sd* | wc -l") == "2", SECONDS, "the disk")
    machine = Traveller(cluster, "v1", ["data"])
    first.covey("snapshot", "v1", "file", seconds=SECONDS)
    assert raw_image(first, "v1") is None
    machine.move(first)
    machine.expect(first)
    assert raw_image(first, "v1")
    first.covey("delete", "v1", "--force", seconds=SECONDS)
    first.covey("storage", "volume", "delete", POOL, "data", seconds=SECONDS)
    ceph_machines.delete_pool(first)


main()
