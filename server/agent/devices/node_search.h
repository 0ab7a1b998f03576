/* Searches /sys for device nodes, for devices that name a vendor, a product or a kind instead of a path. `root` is "",
 * or in tests a directory with a copy of /sys. Any thread. */
#ifndef COVEY_SERVER_AGENT_DEVICES_NODE_SEARCH_H
#define COVEY_SERVER_AGENT_DEVICES_NODE_SEARCH_H

#include "proto/core/core.h"
#include "server/model/device_rules.h"

struct node {
    const char *path; /* both on the host and in the container */
    bool block;
    unsigned major, minor;
    const char *numbers; /* for a TPM, the file that will hold the numbers; otherwise NULL */
};

/* Returns the nodes for a device of type usb, unix-hotplug or gpu, sorted by path and allocated in `arena`. */
struct node *node_search(const char *root, const struct device *device, struct arena *arena, size_t *count);
/* Whether the node of a USB device stands for the host's controller. */
bool node_is_root_hub(const struct node *node);
/* Returns the subnet manager, management and verbs nodes of the InfiniBand port that has this interface. */
struct node *node_search_infiniband(const char *root, const char *interface, struct arena *arena, size_t *count);

#endif
