/* The raw RBD images that QEMU has open. The supervisor keeps their stand-ins locked (raw_image.h), and lets QEMU reach
 * Ceph meanwhile. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_CEPH_DISKS_H
#define COVEY_SERVER_HELPERS_MACHINE_CEPH_DISKS_H

#include "supervisor.h"

extern const struct supervisor_module ceph_disks_module;

#endif
