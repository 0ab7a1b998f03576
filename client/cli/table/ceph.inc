/* Rows of the command table (../table.c): the Ceph cluster that covey sets up. */
{"ceph", "", "", 0, 0, "",
 "Set up and maintain Ceph on the members", NULL,
 .description = "Ceph keeps three copies of every write, so the loss of a host loses no data. These commands manage "
                "only a Ceph cluster that covey has set up. Each change shows its plan and asks once, and can be "
                "repeated after an interruption."},
{"ceph status", "", "[<remote>:]", 0, 1, "format",
 "Show Ceph's state, monitors and disks", run_ceph_status},
{"ceph add", "", "[<remote>:]<member>=<disk>...", 1, -1, "wipe-disks,ceph-subnet,yes,dry-run",
 "Add disks or hosts to Ceph, or set it up", run_ceph_add,
 .description = "The disks are erased. The first call needs a disk on each of three members; it sets Ceph up and "
                "creates the storage pool \"ceph\". A disk that belongs to Ceph already is only started again. With "
                "--yes, a disk that is not blank must be named by its path in /dev/disk/by-id.",
 .examples = "covey ceph add node1=/dev/sdb node2=/dev/sdb node3=/dev/sdb\n"
             "covey ceph add node4=/dev/disk/by-id/nvme-eui.0025385b71b07e2f --wipe --yes"},
{"ceph add-cephfs", "", "[<remote>:]", 0, 1, "yes,dry-run",
 "Add CephFS, for volumes that instances on several members share", run_ceph_add_cephfs,
 .description = "Starts a metadata server beside each monitor, and creates the storage pool \"cephfs\". These hosts need "
                "the package ceph-mds. Repeating the command starts the servers that are down.",
 .examples = "covey ceph add-cephfs"},
{"ceph replace", "", "[<remote>:]<osd> <disk>", 2, 2, "wipe-disks,yes,dry-run",
 "Replace a disk of Ceph by another on the same host", run_ceph_replace,
 .description = "The new disk is erased. An old disk that still works first hands over its data.",
 .examples = "covey ceph replace osd.1 /dev/sdc"},
{"ceph remove", "rm", "[<remote>:]<osd>", 1, 1, "yes,dry-run",
 "Remove a disk from Ceph", run_ceph_remove,
 .description = "A disk that still works first hands over its data, and three hosts must keep a disk. The disk is not "
                "erased.",
 .examples = "covey ceph remove osd.3"},
{"ceph remove-host", "", "[<remote>:]<member>", 1, 1, "yes,dry-run",
 "Remove the disks and the monitor of a live or dead host from Ceph", run_ceph_remove_host,
 .description = "Another host with a disk takes over the monitor. The host stays a member of the cluster, and can "
                "still use the pool.",
 .examples = "covey ceph remove-host node3"},
