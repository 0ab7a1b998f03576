/* See move_check.h. */
#include "move_check.h"

#include "nics.h"

int move_check_decide(struct sql *sql, const struct instance *instance, struct placement_query *out,
                      struct arena *arena, struct error *err)
{
    *out = (struct placement_query){.reason = REASON_RELOCATION,
                                    .project = instance->project_id,
                                    .instance = instance->id,
                                    .leaves = instance->member,
                                    .moves_from = instance->member,
                                    .group = settings_get(&instance->own.config, "volatile.cluster.group"),
                                    .type = instance->type,
                                    .architecture = architecture_name((int)instance->architecture),
                                    .config = &instance->expanded.config,
                                    .devices = &instance->expanded.devices};
    online_members(&out->online, arena);
    if (placement_load(sql, out, arena, err) != STATUS_OK ||
        instance_avoid_namesakes(sql, instance, out, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    placement_decide(out);
    return STATUS_OK;
}

bool move_check_accepts(const struct placement_member *member)
{
    return member != NULL && member->verdict < VERDICT_REFUSED && fit_rank(&member->fit) == 0;
}
