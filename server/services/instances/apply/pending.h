/* What a host may still lack of an instance's stored configuration. Each change raises the generation, so a pass can
 * tell whether the configuration that it has applied is still the current one. All functions run in a transaction. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_APPLY_PENDING_H
#define COVEY_SERVER_SERVICES_INSTANCES_APPLY_PENDING_H

#include "items.h"
#include "server/model/instances/change_parts.h"
#include "server/services/instances/instance.h"

/* The statement of pending_add_all_limits(), for a database that is not open yet. */
#define PENDING_ADD_ALL_LIMITS                                                                                         \
    "INSERT INTO instances_changes (instance_id, generation, parts) SELECT id, 1, 1 FROM instances"                    \
    " WHERE power = 'running' ON CONFLICT (instance_id) DO UPDATE SET generation = generation + 1, parts = parts | 1"

struct pending {
    int64_t instance;
    int64_t generation;
    unsigned parts;            /* enum change_part */
    const char *known_devices; /* JSON, or "" unless the guest's events are waiting for the host */
    const char *error;         /* of the last pass, or "" */
};

int pending_read(struct sql *sql, int64_t instance, struct arena *arena, struct pending *out, struct error *err);
/* Adds parts to what pending_read() has returned in this transaction, and stores that with a new generation. `known`
 * has the devices before the change, or is NULL if the caller emits the guest's events itself. */
int pending_raise(struct sql *sql, struct pending *pending, unsigned parts, const struct device_set *known,
                  struct arena *arena, struct error *err);
/* Both steps together. */
int pending_add(struct sql *sql, int64_t instance, unsigned parts, const struct device_set *known, struct error *err);
/* The same for a change between these expanded configurations, whose items it records too. Without `emits` the caller
 * emits the guest's events itself, because the devices would not fit into the write. */
int pending_add_change(struct sql *sql, int64_t instance, const struct spec *before, const struct spec *after,
                       unsigned parts, bool emits, struct error *err);
/* For a change that the instance's host may not learn of for a long time: makes the reservations (reservations.h), and
 * records a change of the guest's socket, which is otherwise sent at once. Call it before the change is stored. */
int pending_add_missed(struct sql *sql, const struct instance *before, struct instance *after, struct error *err);
/* After the database has lost writes: instances that keep running may have the limits of a later configuration. */
int pending_add_all_limits(struct sql *sql, struct error *err);

struct pending_result {
    struct item_outcome items; /* with the generation that the pass has applied */
    unsigned parts;            /* that the host now has completely */
    const char *error;         /* unless the items have errors; NULL keeps the stored one while any part is left */
};
/* Whether pending_record() would change anything, if `pending` and the instance's items are still current. Pure. */
bool pending_result_is_new(const struct pending *pending, const struct instance *instance,
                           const struct pending_result *result, struct arena *arena);
/* Records a pass, and emits the guest's events for the devices that it has got. A newer generation stays pending. */
int pending_record(struct sql *sql, const struct instance *instance, const struct pending_result *result,
                   struct arena *arena, struct error *err);

/* The columns are the ID, the member, the generation, the error, the project and the name. */
struct sql_stmt *pending_query_all(struct sql *sql);

#endif
