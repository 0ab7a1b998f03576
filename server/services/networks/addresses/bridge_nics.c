/* See bridge_nics.h. */
#include "bridge_nics.h"

#include "proto/rpc/response_warnings.h"
#include "proto/rpc/roles.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"

#include <stdlib.h>
#include <strings.h>

/* The options of instances' own devices, and of those of their profiles that nothing overrides. */
#define WITH_DEVICE_OPTIONS                                                                                            \
    "WITH own AS (SELECT instance_id, d.name, key, value FROM instances_devices AS d"                                  \
    "  JOIN instances_devices_config ON instance_device_id = d.id),"                                                   \
    " inherited AS (SELECT u.instance_id, d.name, key, value FROM profiles_devices AS d"                               \
    "  JOIN profiles_devices_config ON profile_device_id = d.id"                                                       \
    "  JOIN instances_profiles AS u ON u.profile_id = d.profile_id"                                                    \
    "  WHERE NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = u.instance_id AND name = d.name)"         \
    "  AND NOT EXISTS (SELECT 1 FROM instances_profiles AS later JOIN profiles_devices AS other"                       \
    "   ON other.profile_id = later.profile_id AND other.name = d.name"                                                \
    "   WHERE later.instance_id = u.instance_id AND later.apply_order > u.apply_order))"

/* The NICs of instances in the network. */
static const char nics_query[] = WITH_DEVICE_OPTIONS
    " SELECT i.name, p.name, coalesce(max(iif(key = 'hwaddr', value, NULL)), (SELECT c.value FROM instances_config AS c"
    "  WHERE c.instance_id = i.id AND c.key = 'volatile.' || o.name || '.hwaddr'), ''),"
    "  max(iif(key = 'ipv4.address', value, '')), max(iif(key = 'ipv6.address', value, '')), i.node_id"
    " FROM (SELECT * FROM own UNION ALL SELECT * FROM inherited) AS o JOIN instances AS i ON i.id = o.instance_id"
    " JOIN projects AS p ON p.id = i.project_id WHERE ?2 IS NULL OR p.name = ?2 GROUP BY i.id, o.name"
    " HAVING max(value = ?1 AND (key = 'parent' OR (key = 'network' AND NOT EXISTS"
    "  (SELECT 1 FROM networks WHERE project_id = p.id AND name = ?1 AND id <> ?3)))) ORDER BY 2, 1";

static int compare_hwaddrs(const void *a, const void *b)
{
    return strcasecmp((*(const struct bridge_nic *const *)a)->hwaddr, (*(const struct bridge_nic *const *)b)->hwaddr);
}

int bridge_nics_read(struct sql *sql, const struct stored_network *network, const struct caller *caller,
                     const char *project, struct bridge_nics *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *rows = sql_query(sql, nics_query, "ssi", network->row.name, project, network->row.id);
    *out = (struct bridge_nics){0};
    while (sql_next(rows)) {
        if (!rpc_sees(caller, sql_text(rows, 1))) {
            continue;
        }
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = (struct bridge_nic){
            .instance = arena_strdup(arena, sql_text(rows, 0)),
            .project = arena_strdup(arena, sql_text(rows, 1)),
            .hwaddr = arena_strdup(arena, sql_text(rows, 2)),
            .fixed = {arena_strdup(arena, sql_text(rows, 3)), arena_strdup(arena, sql_text(rows, 4))},
            .member = (uint64_t)sql_int(rows, 5)};
    }
    out->by_hwaddr = arena_alloc(arena, (out->count + 1) * sizeof(void *));
    for (size_t i = 0; i < out->count; i++) {
        out->by_hwaddr[i] = &out->items[i];
    }
    qsort(out->by_hwaddr, out->count, sizeof(void *), compare_hwaddrs);
    return sql_done(rows, err);
}

const struct bridge_nic *bridge_nics_find(const struct bridge_nics *nics, const char *hwaddr)
{
    const struct bridge_nic wanted = {.hwaddr = hwaddr}, *key = &wanted;
    if (str_empty(hwaddr) || nics->count == 0) {
        return NULL;
    }
    const struct bridge_nic *const *found =
        bsearch(&key, nics->by_hwaddr, nics->count, sizeof(void *), compare_hwaddrs);
    return found != NULL ? *found : NULL;
}

int bridge_nic_read_options(struct sql *sql, int64_t instance, const char *device, struct settings *out,
                            struct arena *arena, struct error *err)
{
    static const char query[] =
        WITH_DEVICE_OPTIONS " SELECT key, value FROM own WHERE instance_id = ?1 AND name = ?2"
                            " UNION ALL SELECT key, value FROM inherited WHERE instance_id = ?1 AND name = ?2";
    struct sql_stmt *rows = sql_query(sql, query, "is", instance, device);
    *out = (struct settings){0};
    while (sql_next(rows)) {
        settings_set(out, sql_text(rows, 0), sql_text(rows, 1), arena);
    }
    return sql_done(rows, err);
}

static bool is_silent(const struct lease_survey *survey, uint64_t member)
{
    for (size_t i = 0; i < survey->silent_count; i++) {
        if (survey->silent[i] == member) {
            return true;
        }
    }
    return false;
}

size_t lease_survey_ask(struct lease_survey *survey, const struct phased_task *members, size_t member_count,
                        struct member_lease **out)
{
    struct arena *arena = rpc_arena(survey->call);
    struct agent_get_network_leases_question *questions = arena_alloc(arena, (member_count + 1) * sizeof *questions);
    const char **names = arena_alloc(arena, (member_count + 1) * sizeof *names);
    size_t asked = 0, count = 0;
    *out = NULL;
    for (size_t i = 0; i < member_count; i++) {
        if (!is_silent(survey, members[i].member)) {
            names[asked] = members[i].name;
            questions[asked++] = (struct agent_get_network_leases_question){
                .member = members[i].member, .request = (const Covey__Internal__V1__NetworkSpec *)members[i].spec};
        }
    }
    agent_get_network_leases_each(to_agents(arena, survey->timeout_ms), questions, asked);
    for (size_t i = 0; i < asked; i++) {
        const Covey__V1__ListNetworkLeasesResponse *answer = questions[i].answer;
        const struct error *failure = &questions[i].err;
        for (size_t k = 0; answer != NULL && k < answer->n_leases; k++) {
            *out = arena_grow(arena, *out, count, sizeof **out);
            (*out)[count++] = (struct member_lease){questions[i].member, answer->leases[k]};
        }
        if (answer == NULL) {
            rpc_warn(survey->call, "The DHCP leases on %s are missing: %s.", names[i],
                     rpc_views_server(rpc_caller(survey->call)) ? failure->text : "it has not listed them");
        }
        if (failure->code == STATUS_UNAVAILABLE || failure->code == STATUS_DEADLINE_EXCEEDED) {
            survey->silent = arena_grow(arena, survey->silent, survey->silent_count, sizeof *survey->silent);
            survey->silent[survey->silent_count++] = questions[i].member;
        }
    }
    return count;
}
