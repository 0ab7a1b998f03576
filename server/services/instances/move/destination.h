/* The destination of a move, and what the instance becomes there: member, pool, project, name and configuration. The
 * functions run inside transactions. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_MOVE_DESTINATION_H
#define COVEY_SERVER_SERVICES_INSTANCES_MOVE_DESTINATION_H

#include "covey/internal/v1/move.pb-c.h"
#include "move.h"
#include "server/services/instances/admission/change_plan.h"

struct destination {
    uint64_t member; /* 0 = unchanged */
    bool leaves;     /* with `member` 0: it is admitted for any member, because it will not stay on its own */
    bool abandoned;  /* its member is offline, runs nothing, and has been fenced from the shared pool */
    /* it returns to its restored member, and keeps the mark of the evacuation until it has started there */
    bool restored;
    /* The virtual machine is running, and keeps running. After a failure, load the instance again:
     * it usually runs where it was, but the destination can also fail after the switch. */
    bool live;
    bool asked;  /* the request has just arrived: protected volatile keys in it are refused, not dropped */
    bool tenant; /* with `asked`: the caller is no administrator */
    bool strict; /* see struct admission */
    const char *project, *name;                   /* NULL = unchanged */
    const Covey__Internal__V1__MoveRequest *more; /* pool, configuration, devices, profiles; NULL = unchanged */
    const struct spec *began; /* the expanded settings before the copy, or NULL; later changes outrank `more` */
};

/* Computes and admits the instance as it will be. Only `volume` is left unchanged. */
int destination_compose(struct sql *sql, const struct instance *now, const struct destination *to, struct arena *arena,
                        struct instance *there, struct error *err);
/* Loads the instance, and composes the plan's `after` from it. */
int destination_plan(struct sql *sql, int64_t instance, const struct destination *to, struct arena *arena,
                     struct change_plan *plan, struct error *err);
struct volume;
/* Lists the custom volumes that move with the instance to another member. FAILED_PRECONDITION if the name of one is
 * taken there, or if its member is offline. */
int destination_followers(struct sql *sql, const struct instance *now, const struct destination *to,
                          const struct instance *there, struct arena *arena, struct volume **out, size_t *count,
                          struct error *err);
/* Returns a warning if a volume stays behind, and its disk attaches another of the same name, or else NULL. Call it
 * before the move is stored. */
const char *destination_describe_namesakes(struct sql *sql, const struct instance *now, const struct instance *there,
                                           struct arena *arena);
/* Puts the root disk of `there` into this pool, with a device of its own if the profiles name another pool, and expands
 * its settings again. */
int destination_keep_pool(struct sql *sql, const struct instance *now, const char *pool, struct instance *there,
                          struct arena *arena, struct error *err);
/* Stores `there`, except for its member and its root volume, and takes volumes into its new project. */
int destination_store(struct sql *sql, const struct instance *now, const struct instance *there, struct arena *arena,
                      struct error *err);

/* For a run that has locked the instance and will stop and restart it; not inside a transaction. On entry, *ran is
 * whether it ran when the request came. It becomes whether it must run afterwards, because a start or stop may have
 * been ahead of this operation. The answer is stored for later runs, which may find the instance stopped by this one.
 */
int instance_note_ran(struct op *op, const struct instance *instance, bool runs, bool *ran, struct error *err);

#endif
