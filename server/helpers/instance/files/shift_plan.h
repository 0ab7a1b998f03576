/* Which owner of a volume's files becomes which when the container gets other ids: a table of the owners that there are, made before anything is changed
 * and kept on disk until all is done. With it a shift that was broken off goes on: no id in the left column is in the right one. Where that cannot be, as
 * the ranges overlap, there are two steps, by ids in between. */
#ifndef COVEY_INSTANCE_SHIFT_PLAN_H
#define COVEY_INSTANCE_SHIFT_PLAN_H

#include "server/model/id_ranges.h"
#include <uthash.h>

enum { SHIFT_STEPS = 2, SHIFT_OWNERS_MAX = 100000 /* different ones; each takes 30 bytes on the disk meanwhile */ };

struct id_change {
    uint32_t id, next;
    UT_hash_handle hh;
};
struct shift_plan {
    struct id_ranges from, to;
    struct id_change *steps[SHIFT_STEPS][2]; /* of users, of groups */
    size_t step;                             /* that is next */
};

void shift_plan_free(struct shift_plan *plan);
/* The file `name` belongs to this id. FAILED_PRECONDITION when it would come to belong to somebody else inside. */
int shift_plan_note(struct shift_plan *plan, bool group, uint32_t id, const char *name, struct error *err);
/* After all were noted. */
int shift_plan_finish(struct shift_plan *plan, struct error *err);
/* What becomes of an id in the present step. */
uint32_t shift_plan_next(const struct shift_plan *plan, bool group, uint32_t id);
json_t *shift_plan_json(const struct shift_plan *plan);
int shift_plan_read(const json_t *json, struct shift_plan *plan, struct error *err);

#endif
