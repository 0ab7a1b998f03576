/* Reports which storage drivers this host can use. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_AVAILABLE_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_AVAILABLE_H

#include <stddef.h>

enum { HOST_STORAGE_DRIVERS_MAX = 8 };

struct host_storage_driver {
    const char *name;
    char version[32];
    bool remote; /* all members see the same volumes */
};

/* Returns the number of usable drivers. Checks for missing ones again at most every 30 seconds. */
size_t host_storage_drivers(struct host_storage_driver out[HOST_STORAGE_DRIVERS_MAX]);

#endif
