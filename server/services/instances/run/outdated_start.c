/* See outdated_start.h. */
#include "outdated_start.h"

#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
#include "server/model/conditions.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"
#include "server/services/transfer/unsearched.h"
#include "server/services/volumes/devices.h"
#include "server/services/volumes/volumes.h"

struct start_check {
    const struct instance *instance;
    bool is_automatic;
    struct arena *arena;
    const char *warning; /* its UUID, or NULL */
    const char *volume;  /* the attached volume that the warning is about, or NULL */
    const char *awaited; /* the name of a member, or NULL */
};

int outdated_find_warning(struct sql *sql, const char *url, struct arena *arena, const char **uuid, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql, "SELECT uuid FROM warnings WHERE type_code = ?1 AND entity_type = 'url' AND entity = ?2 AND status <> ?3",
        "isi", (int64_t)WARNING_UNLISTED_DATA, url, (int64_t)WARNING_RESOLVED);
    *uuid = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    return sql_done(row, err);
}

/* An instance may have been restored on any member, so all get time to connect. After a restore of the database, those
 * with replicas are awaited even when they count as offline. A rescue presumes them dead. */
static int find_awaited(struct sql *sql, struct start_check *in, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT n.id, n.name, u.name, EXISTS (SELECT 1 FROM instances_replicas r WHERE r.instance_id = ?1"
                  " AND r.node_id = n.id AND r.storage_pool_id = u.storage_pool_id)"
                  " FROM " UNSEARCHED_POOLS " u JOIN nodes n ON n.id = u.node_id ORDER BY 4",
                  "i", in->instance->id);
    while (sql_next(row)) {
        const uint64_t member = (uint64_t)sql_int(row, 0);
        const bool is_online = member_online(the_daemon, member), has_replica = sql_int(row, 3) != 0;
        if (has_replica ? is_online || str_eq(sql_text(row, 2), UNSEARCHED_BY_RESTORE)
                        : is_online && !member_connected(member)) {
            in->awaited = arena_strdup(in->arena, sql_text(row, 1));
        }
    }
    return sql_done(row, err);
}

static int find_outdated_volume(struct sql *sql, struct start_check *in, struct error *err)
{
    const struct instance *instance = in->instance;
    struct volume *volumes = NULL;
    size_t count = 0;
    if (volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, in->arena, &volumes,
                         &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && in->warning == NULL; i++) {
        const struct condition object = {.object = CONDITION_VOLUME,
                                         .project = volumes[i].project,
                                         .pool = volumes[i].pool,
                                         .name = volumes[i].name};
        if (outdated_find_warning(sql, condition_url(&object, in->arena), in->arena, &in->warning, err) != STATUS_OK) {
            return (int)err->code;
        }
        in->volume = in->warning != NULL ? volumes[i].name : NULL;
    }
    return STATUS_OK;
}

static int read_check(struct sql *sql, void *ud, struct error *err)
{
    struct start_check *in = ud;
    const char *url = instance_url(in->arena, "instances", in->instance->project, in->instance->name);
    if (outdated_find_warning(sql, url, in->arena, &in->warning, err) != STATUS_OK ||
        find_outdated_volume(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->is_automatic ? find_awaited(sql, in, err) : STATUS_OK;
}

int outdated_start_check(const struct instance *instance, bool is_automatic, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct start_check in = {.instance = instance, .is_automatic = is_automatic, .arena = &arena};
    unsearched_search_now();
    if (daemon_read(the_daemon, DB_LOCAL, read_check, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.warning != NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The recovered database names an outdated copy of the %s",
                  in.volume != NULL ? arena_printf(&arena, "volume \"%s\"", in.volume) : "instance");
        error_advise(err, REMEDY(ADMIN_RECOVER), ". To continue with the newer data, run {}");
        return error_advise(err, REMEDY(WARNING_DELETE, .name = in.warning), ". To start this copy, first run {}");
    }
    if (in.awaited == NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "Member %s has not been searched since the database was recovered, and may have newer data of the "
              "instance. Start that member",
              in.awaited);
    return error_advise(err, REMEDY(START, .project = instance->project, .instance = instance->name),
                        ". If it is lost, run {}");
}
