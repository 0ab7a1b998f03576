/* QEMU's connections to Ceph. Its network namespace is empty, so the supervisor creates its TCP sockets in the host's.
 * Each has a filter that QEMU cannot remove, and that admits only answers from Ceph's ports. */
#ifndef COVEY_SERVER_HELPERS_MACHINE_CEPH_SOCKETS_H
#define COVEY_SERVER_HELPERS_MACHINE_CEPH_SOCKETS_H

#include "supervisor.h"

enum { CEPH_PORT_RANGES_MAX = 64 };

struct port_ranges {
    struct port_range {
        uint16_t first, last;
    } items[CEPH_PORT_RANGES_MAX];
    size_t count;
};

/* In this order: before QEMU's process is created, in that process, and in the supervisor. On a host that refuses one
 * of the steps, the last returns false, and QEMU has no network. */
void ceph_sockets__prepare(void);
void ceph_sockets__intercept(void);
bool ceph_sockets__start(uv_loop_t *loop);

/* Applies to QEMU's further sockets. Without any range, they are in its own namespace. */
void ceph_sockets__allow(const struct port_ranges *ports);

#endif
