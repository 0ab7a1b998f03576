/* The leader's checks of the members that have virtual machines. */
#include "health.h"

#include "server/model/advice.h"
#include "server/services/placement/candidates.h"

#include <inttypes.h>

enum { BYTES_PER_MIB = 1 << 20 };

static void check_member(struct findings *findings, const struct placement_member *member)
{
    struct arena *arena = findings->arena;
    const struct placement_machines *machines = &member->machines;
    struct condition condition = {.kind = WARNING_MACHINES, .member = member->id};
    if (machines->problem != NULL) {
        condition.part = arena_printf(arena, "support %" PRIu64, member->id);
        condition.cause = arena_printf(arena, "It has virtual machines, but cannot start them: %s.", machines->problem);
        findings_add(findings, condition);
    }
    if (machines->running_bytes > machines->capacity_bytes) {
        condition.part = arena_printf(arena, "memory %" PRIu64, member->id);
        condition.cause = arena_printf(arena,
                                       "Its running virtual machines may use more than its %" PRId64
                                       " MiB of memory. The kernel would then kill one.",
                                       machines->capacity_bytes / BYTES_PER_MIB);
        condition.advice = PLAIN_ADVICE("Move or stop a machine, or lower its limits.memory.");
        findings_add(findings, condition);
    }
}

int check_machines(struct sql *sql, struct findings *findings, struct error *err)
{
    struct placement_query query = {.type = INSTANCE_TYPE_MACHINE};
    online_members(&query.online, findings->arena);
    if (placement_load(sql, &query, findings->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < query.count; i++) {
        if (query.members[i].machines.count > 0 && query.members[i].machines.capacity_bytes > 0) {
            check_member(findings, &query.members[i]);
        }
    }
    return STATUS_OK;
}
