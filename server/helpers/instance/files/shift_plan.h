/* Maps each owner of a volume's files to its new owner when the container's UID/GID map changes. The table is built
 * before anything changes, and kept on disk until the end. It lets an interrupted shift continue, because no ID is both
 * an old and a new one. If overlapping ranges make that impossible, the shift has two steps with intermediate IDs. */
#ifndef COVEY_INSTANCE_SHIFT_PLAN_H
#define COVEY_INSTANCE_SHIFT_PLAN_H

#include "server/model/instances/id_ranges.h"
#include <uthash.h>

enum { SHIFT_STEPS = 2, SHIFT_OWNERS_MAX = 100000 /* distinct owners; each takes 30 bytes in the plan on disk */ };

struct id_change {
    uint32_t id, next;
    UT_hash_handle hh;
};
struct shift_plan {
    struct id_ranges from, to;
    struct id_change *steps[SHIFT_STEPS][2]; /* for users and for groups */
    size_t step;                             /* the next step */
};

void shift_plan_free(struct shift_plan *plan);
/* Records that the file `name` has this ID. Returns FAILED_PRECONDITION if its owner would change inside the container.
 */
int shift_plan_note(struct shift_plan *plan, bool group, uint32_t id, const char *name, struct error *err);
/* Call this after all files were recorded. */
int shift_plan_finish(struct shift_plan *plan, struct error *err);
/* Returns the new value of an ID in the current step. */
uint32_t shift_plan_next(const struct shift_plan *plan, bool group, uint32_t id);
json_t *shift_plan_json(const struct shift_plan *plan);
int shift_plan_read(const json_t *json, struct shift_plan *plan, struct error *err);

#endif
