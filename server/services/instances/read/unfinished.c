/* See unfinished.h. */
#include "unfinished.h"

#include "proto/core/hint.h"
#include "server/model/refusals.h"

int unfinished_refuse(const struct instance *instance, struct error *err)
{
    const bool is_creation = instance->phase == PHASE_CREATING;
    const char *operation = instance->operation;
    const int status = error_because(err, CAUSE_IN_PROGRESS, STATUS_FAILED_PRECONDITION,
                                     "Instance is busy running a \"%s\" operation", is_creation ? "create" : "delete");
    if (str_empty(operation)) {
        return status;
    }
    if (!is_creation) {
        return error_hint(err, "operation %s is deleting it, and cannot be cancelled", operation);
    }
    return error_advise(err, REMEDY(OPERATION_DELETE, .name = operation),
                        "operation %s is creating it[; cancel that with {}]", operation);
}

int unfinished_refuse_row(struct sql *sql, int64_t id, struct error *err)
{
    struct instance *instance = NULL;
    struct arena arena;
    arena_init(&arena);
    int status = instance_load_id(sql, id, &arena, &instance, err);
    if (status == STATUS_OK) {
        status = unfinished_refuse(instance, err);
    }
    arena_clear(&arena);
    return status;
}
