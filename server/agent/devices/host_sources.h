/* Finds which sources of devices this host has (server/model/devices/host_facts.h), by the tests that a start makes.
 * Any thread. */
#ifndef COVEY_SERVER_AGENT_DEVICES_HOST_SOURCES_H
#define COVEY_SERVER_AGENT_DEVICES_HOST_SOURCES_H

#include "proto/core/core.h"
#include "server/agent/system/expected_mounts.h"
#include "server/model/device_rules.h"
#include "server/model/devices/host_facts.h"

struct host;

struct host_fact_list {
    struct host_fact *items; /* from arena_grow() */
    size_t count;
};

/* Appends the interfaces under all their names, except those of instances, and the host's addresses. Blocks on the
 * kernel. */
int host_sources_list_interfaces(struct host_fact_list *list, struct arena *arena, struct error *err);
/* Appends the list of the online CPUs, if the kernel has it. */
void host_sources_list_cpus(struct host_fact_list *list, struct arena *arena);
/* Sets the traits of a source of another kind. Returns false if they cannot be found out. Blocks as long as the file
 * system of a path does. */
bool host_sources_test(struct host_fact *source, struct expected_mounts *mounts, struct arena *arena);
/* From now on, calls `changed` on the watcher's thread when the interfaces or their traits may have changed.
 * Changes that are not urgent can be very frequent. Call this once. */
void host_sources_watch(struct host *host, void (*changed)(bool is_urgent));

/* tpms.c: the traits of SOURCE_TPM. May run modprobe. */
uint32_t tpms__traits(void);
/* At the agent's start. The function tells whether a virtual machine can get this device of type pci or gpu. */
void host_sources__init(bool (*has_pci_device)(const struct device *device, struct arena *arena));
/* Handles a readable descriptor of the watcher. Returns false if it is another one. */
bool host_sources__event(int fd);

#endif
