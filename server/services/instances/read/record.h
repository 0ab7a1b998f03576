/* Writes covey.v1.Instance in protobuf's wire format. Building a message and packing it costs several times as much,
 * which matters in long lists. Every function appends to `out`; a record is its parts in the order below. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_READ_RECORD_H
#define COVEY_SERVER_SERVICES_INSTANCES_READ_RECORD_H

#include "server/services/instances/instance.h"

struct instance_summary {
    const char *name, *project, *location;
    int64_t code, used_ns;
    enum instance_type type;
    bool unreachable; /* its state is unknown */
};

/* The fields from `architecture` to `expanded_devices`, and the pending changes. */
void record_add_settings(struct buf *out, const struct instance *instance);
/* The fields from `name` to `project`, and `state_unknown`. */
void record_add_summary(struct buf *out, const struct instance_summary *summary);
/* The field `full`, up to its snapshots, which take `snapshots_size` bytes. `state` may be NULL. */
void record_add_full(struct buf *out, const Covey__V1__InstanceState *state, size_t snapshots_size);
void record_add_snapshot(struct buf *out, const Covey__V1__InstanceSnapshot *snapshot);

/* Begins one of the `instances` of a packed ListInstancesResponse. A record of `size` bytes must follow. */
void record_begin_in_list(struct buf *list, size_t size);
Covey__V1__Instance *record_unpack(const struct buf *record, struct arena *arena);
const char *instance_code_name(int64_t code);

#endif
