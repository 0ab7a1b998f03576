/* The single limits or devices that a host has not applied. The list lives in an arena. */
#ifndef COVEY_SERVER_AGENT_DEVICES_ITEM_FAILURES_H
#define COVEY_SERVER_AGENT_DEVICES_ITEM_FAILURES_H

#include "proto/core/core.h"
#include "proto/core/error.h"

struct item_failure {
    const char *name;
    struct error why; /* STATUS_OK if the item was left to a later call */
    bool is_absent;   /* the instance has nothing of this device */
};

struct item_failures {
    struct item_failure *items;
    size_t count;
};

/* NULL if there is none. */
struct item_failure *item_failures__find(const struct item_failures *list, const char *name);
/* Does nothing if the name is listed. */
void item_failures__add(struct item_failures *list, const char *name, const struct error *why, struct arena *arena);
void item_failures__remove(struct item_failures *list, const char *name);

#endif
