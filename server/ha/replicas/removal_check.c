/* See removal_check.h. */
#include "removal_check.h"

#include "failover.h"
#include "server/model/refusals.h"
#include "server/services/instances/policy/rest_mark.h"

struct unfenced_search {
    uint64_t member;
    struct arena *arena;
    const char *name;
};

/* It does not matter whether a replica can start at this moment, because its member may return during the removal. */
static int examine_replicated(struct sql *sql, const struct instance *instance, struct unfenced_search *in,
                              struct error *err)
{
    struct followers volumes;
    struct sharers sharers = {0};
    bool fenced = false;
    if (lost_host_fences(sql, instance, &fenced, err) != STATUS_OK ||
        followers_load(sql, instance, in->arena, &volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < volumes.count; i++) {
        if (lost_host_add_sharers(sql, &volumes.volumes[i], instance->id, &sharers, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    in->name = !fenced && rest_mark(&instance->power) == 0 ? instance->name : sharers.unfenced;
    return STATUS_OK;
}

static int search_replicated(struct sql *sql, struct unfenced_search *in, struct error *err)
{
    struct sql_stmt *row = sql_query(sql, "SELECT i.id FROM instances i WHERE" TO_BE_TAKEN " ORDER BY i.name", "ii",
                                     (int64_t)in->member, (int64_t) true);
    while (in->name == NULL && sql_next(row)) {
        struct instance *instance = NULL;
        if (instance_load_id(sql, sql_int(row, 0), in->arena, &instance, err) != STATUS_OK ||
            examine_replicated(sql, instance, in, err) != STATUS_OK) {
            sql_done(row, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(row, err);
}

/* Ceph shuts the host out, but the original would keep its addresses and its other storage. */
static int search_shared(struct sql *sql, struct unfenced_search *in, struct error *err)
{
    int64_t lease_ms = 0, *ids = NULL;
    size_t count = 0;
    if (lease_read_longest(sql, in->member, &lease_ms, err) != STATUS_OK ||
        shared_list(sql, in->member, true, in->arena, &ids, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && lease_ms == 0 && in->name == NULL; i++) {
        struct instance *instance = NULL;
        if (instance_load_id(sql, ids[i], in->arena, &instance, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->name = rest_mark(&instance->power) == 0 ? instance->name : NULL;
    }
    return STATUS_OK;
}

static int read_unfenced(struct sql *sql, void *ud, struct error *err)
{
    struct unfenced_search *in = ud;
    in->name = NULL;
    return search_replicated(sql, in, err) == STATUS_OK ? search_shared(sql, in, err) : (int)err->code;
}

int removal_find_unfenced(struct sql *sql, uint64_t member, struct arena *arena, const char **name, struct error *err)
{
    struct unfenced_search in = {.member = member, .arena = arena};
    const int status = read_unfenced(sql, &in, err);
    *name = in.name;
    return status;
}

/* Nothing fails over from a member that answers; see replicas_secure(). */
int removal_check_lost(uint64_t member, const char *name, bool host_is_off, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct unfenced_search in = {.member = member, .arena = &arena};
    const bool answers = failover_member_answers(member, &arena);
    if (answers && host_is_off) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Cluster member %s is online, so its host is not off", name);
        return error_hint_shell(err, "evacuate it to keep its instances, and remove it[ without --host-is-off]");
    }
    if (answers || host_is_off) {
        return STATUS_OK;
    }
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_unfenced, &in, NULL, err);
    if (status != STATUS_OK || in.name == NULL) {
        return status;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "Instance %s may still be running on %s, because no lease has stopped it", in.name, name);
    error_blame_member(err, name);
    return error_offer(err, OPTION_HOST_IS_OFF,
                       "turn that host off, and confirm it with {}, or with lxc query -X DELETE "
                       "\"/1.0/cluster/members/%s?force=1&host_is_off=1\"",
                       name);
}
