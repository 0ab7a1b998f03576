/* The order in which an operation handles and starts its instances: by boot.autostart.priority, as at a boot. */
#ifndef COVEY_SERVER_EVACUATION_START_ORDER_H
#define COVEY_SERVER_EVACUATION_START_ORDER_H

#include "server/services/instances/instance.h"

struct start_slot {
    int64_t instance;
    size_t index; /* in the caller's list, which decides between equal priorities */
    int64_t priority, delay_ms;
};

int64_t start_order_priority(const struct instance *instance);
/* Returns `count` sorted slots in `arena`. Reads the database. */
int start_order_load(const int64_t *instances, size_t count, struct arena *arena, struct start_slot **out,
                     struct error *err);
/* Whether the later instance waits for the start and the delay of the earlier one. Others start in parallel. */
bool start_order_waits(const struct start_slot *earlier, const struct start_slot *later);

#endif
