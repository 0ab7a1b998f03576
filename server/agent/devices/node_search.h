/* Device nodes of the host's hardware, as /sys tells of them: for devices that name a vendor, a product or a kind and not a path. `root`: "" on a host, a folder
 * with a copy of /sys in tests. Thread: any. */
#ifndef COVEY_SERVER_HOST_NODE_SEARCH_H
#define COVEY_SERVER_HOST_NODE_SEARCH_H

#include "server/model/device_rules.h"
#include "proto/core/core.h"

struct node {
    const char *path; /* on the host, and inside */
    bool block;
    unsigned major, minor;
    const char *numbers; /* of a TPM: a file that tells them later (nodes.c); else NULL */
};

/* Of a device of type usb, unix-hotplug or gpu; in the arena, sorted by path. */
struct node *node_search(const char *root, const struct device *device, struct arena *arena, size_t *count);
/* Those of the InfiniBand port that has this interface: for its subnet's manager, for management and for verbs. */
struct node *node_search_infiniband(const char *root, const char *interface, struct arena *arena, size_t *count);

#endif
