/* Reads which limits, devices and root size of an instance may differ from the stored ones, and what it has instead.
 * apply/items.h writes them. Results live in the arena. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_PENDING_ITEMS_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_PENDING_ITEMS_H

#include "server/model/instances/change_parts.h"
#include "server/services/instances/instance.h"

struct pending_item {
    enum change_part part;
    const char *name;      /* of the key or the device, or CHANGE_SIZE_NAME */
    int64_t generation;    /* of the change that has stored the wanted value */
    const char *wanted;    /* pending_digest() of that value */
    const char *in_effect; /* as from pending_value(); NULL if it is unknown */
    const char *error;     /* of the last attempt, or "" */
    int64_t volume;        /* the binding of a disk in `in_effect`, if that was set since the loading; otherwise 0 */
    bool needs_stop;       /* that attempt failed because the instance was running */
};

/* Inside a transaction. Includes the items of a stopped instance, and those that a later change has made void. */
int pending_items_load(struct sql *sql, int64_t instance, struct arena *arena, struct pending_items *out,
                       struct error *err);
/* NULL if there is none. */
struct pending_item *pending_items_find(const struct pending_items *items, enum change_part part, const char *name);

/* The value of an item in an expanded configuration, or "" if it has none. That of a device is JSON, without the size
 * of the root disk. */
const char *pending_value(const struct spec *expanded, enum change_part part, const char *name, struct arena *arena);
const char *pending_digest(const char *value, struct arena *arena);
/* Whether the configuration has the item's wanted value. Otherwise the item is void. */
bool pending_item_is_wanted(const struct pending_item *item, const struct spec *expanded);
/* Whether reports name the item as not in effect. */
bool pending_item_is_open(const struct pending_item *item, unsigned pending_parts, const struct spec *expanded);
/* Such as "limits.memory", "device web" or "the root disk's size". */
const char *pending_item_title(const struct pending_item *item, struct arena *arena);

enum { PENDING_NAMES_MAX = 3 };
/* Fills `names` with the API's names of the parts, and returns their number. */
size_t pending_names(unsigned parts, const char *names[PENDING_NAMES_MAX]);

/* Returns the size that a new copy of the instance's root needs instead of the stored one, or NULL if that will do.
 * "" means no size. `expanded` is the configuration that the copy will have. */
const char *pending_kept_size(const struct instance *instance, const struct spec *expanded);
/* Returns the devices with another size of the root disk; "" or NULL removes it. They share the other options. */
struct device_set devices_with_root_size(const struct device_set *devices, const char *size, struct arena *arena);
void pending_set_spec_size(Covey__Internal__V1__InstanceSpec *spec, const char *size, struct arena *arena);
/* Returns the instance, or a copy of it whose own root device has the size of pending_kept_size(). */
const struct instance *pending_with_kept_size(const struct instance *instance, struct arena *arena);

#endif
