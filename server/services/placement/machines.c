/* See machines.h. */
#include "machines.h"

#include "server/core/operations/operations.h"
#include "server/model/instances/key_rules.h"

/* For each machine: its ID, the member that has it or is about to get it, whether it runs or is about to, and its
 * expanded limits.memory. */
static const char machines_query[] =
    "SELECT i.id, coalesce((SELECT p.node_id FROM instances_placements p JOIN operations o ON o.uuid = p.operation"
    "  WHERE p.instance_id = i.id AND p.node_id <> i.node_id AND o.status = ?2), i.node_id),"
    " i.power IN ('starting', 'running', 'stopping', 'overdue') OR (i.last_use_date = 0 AND i.operation <> ''),"
    " coalesce((SELECT value FROM instances_config WHERE instance_id = i.id AND key = 'limits.memory'),"
    "  (SELECT c.value FROM instances_profiles p JOIN profiles_config c ON c.profile_id = p.profile_id"
    "   AND c.key = 'limits.memory' WHERE p.instance_id = i.id ORDER BY p.apply_order DESC LIMIT 1))"
    " FROM instances i WHERE i.type = ?1 ORDER BY i.id";

/* A limit beyond the member's memory counts as just too much, so that sums cannot overflow. */
static int64_t memory_on(const struct placement_member *member, const char *limit)
{
    const int64_t capacity = member->machines.capacity_bytes;
    int64_t bytes = 0;
    if (str_empty(limit) || memory_limit_parse(limit, capacity, &bytes) != 0) {
        bytes = MACHINE_DEFAULT_MEMORY_BYTES;
    }
    return bytes <= capacity ? bytes : capacity + 1;
}

static void take_reports(struct placement_query *query)
{
    const char *limit = query->config != NULL ? settings_get(query->config, "limits.memory") : NULL;
    for (size_t i = 0; i < query->online.host_count; i++) {
        const struct machine_support *support = &query->online.hosts[i].support;
        struct placement_member *member = placement_member_of(query, query->online.hosts[i].id);
        if (member == NULL) {
            continue;
        }
        member->machines = (struct placement_machines){.problem = str_empty(support->problem) ? NULL : support->problem,
                                                       .emulated = support->emulated,
                                                       .capacity_bytes = support->memory_bytes,
                                                       .running_bytes = support->reserved_bytes,
                                                       .assigned_bytes = support->reserved_bytes,
                                                       .runs_now = !query->stays_stopped};
        member->machines.wanted_bytes = memory_on(member, limit);
        member->lost = member->lost || support->memory_bytes == 0; /* it has not reported to this leader yet */
    }
}

/* `*next` is the position in the assumed moves, which are sorted by instance like the rows. */
static uint64_t assumed_member(const struct placement_assumptions *assumed, size_t *next, int64_t instance,
                               uint64_t member)
{
    if (assumed == NULL) {
        return member;
    }
    while (*next < assumed->count && assumed->moves[*next].instance < instance) {
        (*next)++;
    }
    return *next < assumed->count && assumed->moves[*next].instance == instance ? assumed->moves[*next].to : member;
}

int placement__load_machines(struct sql *sql, struct placement_query *query, struct error *err)
{
    bool stopped = false;
    size_t next = 0;
    take_reports(query);
    struct sql_stmt *s = sql_query(sql, machines_query, "ii", (int64_t)INSTANCE_TYPE_MACHINE, (int64_t)OP_RUNNING);
    while (sql_next(s)) {
        const bool runs = sql_int(s, 2) != 0;
        struct placement_member *member =
            placement_member_of(query, assumed_member(query->assumed, &next, sql_int(s, 0), (uint64_t)sql_int(s, 1)));
        if (sql_int(s, 0) == query->instance) {
            stopped = !runs;
        } else if (member != NULL) {
            const int64_t bytes = memory_on(member, sql_text(s, 3));
            member->machines.count++;
            member->machines.assigned_bytes += bytes;
            member->machines.running_bytes += runs ? bytes : 0;
        }
    }
    for (size_t i = 0; stopped && i < query->count; i++) {
        query->members[i].machines.runs_now = false;
    }
    return sql_done(s, err);
}
