/* Records which single limits, devices and root size are not in effect, and what the instance has instead
 * (read/pending_items.h). Nothing is recorded until all members know the table. Inside a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_ITEMS_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_ITEMS_H

#include "server/services/instances/read/pending_items.h"

struct stored_change {
    const struct spec *before, *after; /* expanded */
    unsigned parts;                    /* whose items are recorded */
    int64_t generation;
};
int items__record_change(struct sql *sql, int64_t instance, const struct stored_change *change, struct arena *arena,
                         struct error *err);

/* An item that a host has not applied. */
struct left_item {
    enum change_part part;
    const char *name;  /* of a device, a group of limits or the size */
    const char *error; /* NULL keeps the stored one */
    bool needs_stop;
    bool is_absent; /* the instance has nothing of this device */
};

/* What an instance has after a pass or a start. */
struct item_outcome {
    const struct spec *given; /* the expanded configuration that its host got */
    unsigned parts;           /* of which it has everything, except for `left` */
    const struct left_item *left;
    size_t left_count;
    int64_t generation;
};
/* Returns the items after the outcome. `stored` is the current expanded configuration. Pure. */
struct pending_items items__after(const struct pending_items *before, const struct item_outcome *outcome,
                                  const struct spec *stored, struct arena *arena);
bool items__same(const struct pending_items *a, const struct pending_items *b);
/* Writes the difference. */
int items__replace(struct sql *sql, int64_t instance, const struct pending_items *before,
                   const struct pending_items *after, struct error *err);

/* Returns the distinct errors of the items in these parts as one text, or "". Pure. */
const char *items__errors(const struct pending_items *items, unsigned parts, struct arena *arena);

#endif
