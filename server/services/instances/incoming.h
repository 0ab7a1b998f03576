/* Snapshots that come to an instance from elsewhere: another instance, another server. Each has a volume with an id of its
 * own, which is noted before it is made (copies.h), and a row when the instance has all that comes with it. */
#ifndef COVEY_SERVER_INSTANCES_INCOMING_H
#define COVEY_SERVER_INSTANCES_INCOMING_H

#include "snapshots.h"

struct incoming {
    const char *name, *volume;
    int64_t created_ns, expires_ns;
    const Covey__V1__InstanceSnapshot *was;
    Covey__Internal__V1__VolumeSpec *from; /* here in the cluster; NULL: elsewhere */
};
struct incomings {
    struct incoming *items;
    size_t count;
};

/* Adds one, with a new volume. */
struct incoming *incoming_add(struct incomings *list, const char *name, struct arena *arena);
/* Those that come from another server. */
void incomings_of_offer(struct incomings *list, const Covey__Internal__V1__MigrationOffer *offer, struct arena *arena);
/* What an instance that becomes like another one does not need: from `list` those that it has, by name and time; in `gone`
 * ids of its own that the other one has not. */
void incomings_compare(struct incomings *list, const struct snapshot *have, size_t have_count, int64_t *gone,
                       size_t *gone_count);
/* Inside of writes: before their volumes are made, and when they are there. */
int incomings_note(struct sql *sql, const struct incomings *list, const struct instance *instance,
                   const char *operation, struct error *err);
int incomings_store(struct sql *sql, const struct incomings *list, int64_t instance, const char *operation,
                    struct error *err);
/* For the agent that makes them from another server's streams. */
Covey__Internal__V1__MigrationSnapshot **
incomings_request(const struct incomings *list, const Covey__Internal__V1__InstanceSpec *spec, struct arena *arena);

#endif
