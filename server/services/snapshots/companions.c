/* See companions.h. create.c inserts their rows. */
#include "companions.h"

int64_t snapshot_later_expiry(int64_t first_ns, int64_t second_ns)
{
    if (first_ns <= 0 || second_ns <= 0) {
        return 0;
    }
    return first_ns > second_ns ? first_ns : second_ns;
}

int snapshot_companions_find(const struct snapshot_owner *owner, struct sql *sql, const struct snapshot_target *target,
                             const char *operation, struct snapshot_companions *out, struct error *err)
{
    *out = (struct snapshot_companions){0};
    return owner->find_companions != NULL ? owner->find_companions(sql, target, operation, out, err) : STATUS_OK;
}

void snapshot_companions_add_claims(const struct snapshot_companions *companions, struct job_request *request,
                                    struct arena *arena)
{
    for (size_t i = 0; i < companions->count; i++) {
        const struct job_claim claim = {.kind = companions->owner->job_kind, .id = companions->items[i].object.id};
        job_request_add(request, claim, arena);
    }
}

bool snapshot_companions_match(const struct snapshot_companions *first, const struct snapshot_companions *second)
{
    bool same = first->count == second->count;
    for (size_t i = 0; same && i < first->count; i++) {
        same = first->items[i].object.id == second->items[i].object.id;
    }
    return same;
}
