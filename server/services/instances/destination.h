/* Where an instance goes, and what becomes of it there: member, pool, project, name, configuration. Inside of transactions. */
#ifndef COVEY_SERVER_INSTANCES_DESTINATION_H
#define COVEY_SERVER_INSTANCES_DESTINATION_H

#include "covey/internal/v1/move.pb-c.h"
#include "move.h"

struct destination {
    uint64_t member; /* 0 = where it is */
    bool abandoned;  /* where it is now nothing runs, and its pool, which all members see, is closed to that member */
    bool restored;   /* it comes home with its member, and is marked as one that was away until it is started there */
    bool asked;      /* the request has just arrived: protected volatile keys in it are refused, not dropped */
    const char *project, *name;                   /* NULL = as it is */
    const Covey__Internal__V1__MoveRequest *more; /* pool, configuration, devices, profiles; NULL = as they are */
};

/* The instance as it will be; only `volume` is left as it is. Refuses what it may not become. */
int destination_compose(struct sql *sql, const struct instance *now, const struct destination *to, struct arena *arena,
                        struct instance *there, struct error *err);
/* Lets the root of `own` (there->own) be in this pool, whatever the profiles say: it says so itself, then. Expands it anew. */
int destination_keep_pool(struct sql *sql, const struct instance *now, const char *pool, struct instance *there,
                          struct arena *arena, struct error *err);
/* Lets the instance become that. */
int destination_store(struct sql *sql, const struct instance *now, const struct instance *there, struct arena *arena,
                      struct error *err);

/* For a run that will stop the instance and start it again, once it holds the instance; not inside a transaction.
 * *ran is whether it ran when the request came, and becomes whether it must run afterwards: a start or stop may have
 * been ahead of this operation. The answer is stored for later runs, which may find the instance stopped by this one. */
int instance_note_ran(struct op *op, const struct instance *instance, bool runs, bool *ran, struct error *err);

#endif
