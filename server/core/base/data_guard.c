/* See data_guard.h. */
#include "data_guard.h"

#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "quota.h"
#include "server/model/backups/encryption_keys.h"
#include "server/model/keys/key_table.h"
#include "server/model/sql_values.h"
#include "server/model/storage/storage_keys.h"
#include <inttypes.h>
#include <stdlib.h>

/* ---- protection ---- */

static bool is_on(const char *value)
{
    return key_bool(&instance_keys, DELETE_PROTECTION_KEY, value);
}

bool data_guard_protects(const struct settings *expanded)
{
    return is_on(settings_get(expanded, DELETE_PROTECTION_KEY));
}

int data_guard_refuse(const char *project, const char *name, enum data_loss loss, struct error *err)
{
    static const char *const consequences[] = {
        [LOSS_PROJECT] = "it would be deleted with its project",
        [LOSS_REFRESH] = "a refresh would replace its data",
        [LOSS_REBUILD] = "a rebuild would replace its data",
        [LOSS_ROLLBACK] = "the snapshot would replace its data",
        [LOSS_RESTORE] = "the backup would replace its data",
        [LOSS_REPLICAS] = "its replicas would be deleted",
        [LOSS_MEMBER] = "it would be deleted with its member",
        [LOSS_DATABASE] = "it would be discarded with this server's database",
    };
    if (loss == LOSS_DELETION) { /* LXD's words */
        error_because(err, CAUSE_PROTECTED, STATUS_FAILED_PRECONDITION, "Container is protected");
    } else {
        error_because(err, CAUSE_PROTECTED, STATUS_FAILED_PRECONDITION,
                      "Instance \"%s\" is protected by " DELETE_PROTECTION_KEY ", and %s", name, consequences[loss]);
    }
    /* Unsetting the key would not override a profile. A complete command could hit another instance, because the server
     * knows neither the client's name for it nor the client's current project. */
    return error_hint(err, "first set " DELETE_PROTECTION_KEY "=false on instance \"%s\" in project \"%s\"", name,
                      project);
}

#define SELECT_PROTECTION                                                                                              \
    "SELECT p.name, i.name, coalesce((SELECT value FROM instances_config WHERE instance_id = i.id AND key = ?1),"      \
    " (SELECT c.value FROM instances_profiles u JOIN profiles_config c ON c.profile_id = u.profile_id AND c.key = ?1"  \
    "  WHERE u.instance_id = i.id ORDER BY u.apply_order DESC LIMIT 1), '')"                                           \
    " FROM instances i JOIN projects p ON p.id = i.project_id"

static int refuse_protected(struct sql_stmt *rows, enum data_loss loss, struct error *err)
{
    while (sql_next(rows)) {
        if (is_on(sql_text(rows, 2))) {
            const int status = data_guard_refuse(sql_text(rows, 0), sql_text(rows, 1), loss, err);
            sql_done(rows, ERROR_IGNORED);
            return status;
        }
    }
    return sql_done(rows, err);
}

int data_guard_instance(struct sql *sql, int64_t instance, enum data_loss loss, struct error *err)
{
    return refuse_protected(sql_query(sql, SELECT_PROTECTION " WHERE i.id = ?2", "si", DELETE_PROTECTION_KEY, instance),
                            loss, err);
}

int data_guard_member(struct sql *sql, uint64_t member, bool fails_over, struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql,
        SELECT_PROTECTION
        " WHERE i.node_id = ?2 AND i.id NOT IN (SELECT instance_id FROM instances_config WHERE key = '" QUOTA_LEFT "')"
        " AND NOT (?3 AND (i.id IN (SELECT instance_id FROM instances_replicas)"
        "  OR EXISTS (SELECT 1 FROM storage_pools WHERE id = i.storage_pool_id AND " POOL_REMOTE ")))",
        "sii", DELETE_PROTECTION_KEY, (int64_t)member, (int64_t)fails_over);
    return refuse_protected(rows, LOSS_MEMBER, err);
}

static int refuse_backup_keys(struct sql *sql, const char *action, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT key FROM config WHERE key GLOB 'backups.target.*.encryption_key'"
                                     " AND value <> '" ENCRYPTION_NONE "' ORDER BY key",
                                     "");
    if (!sql_next(row)) {
        return sql_done(row, err);
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                  "Cannot %s: that would discard %s, which its backups need", action, sql_text(row, 0));
    sql_done(row, ERROR_IGNORED);
    return error_hint(err, "first save that key and any retired ones outside this server, and remove the target");
}

int data_guard_database(struct sql *sql, const char *action, bool is_confirmed, struct error *err)
{
    int64_t instances = 0, volumes = 0;
    if (is_confirmed) {
        return refuse_protected(sql_query(sql, SELECT_PROTECTION, "s", DELETE_PROTECTION_KEY), LOSS_DATABASE, err);
    }
    if (sql_get_int(sql, &instances, err, "SELECT count(*) FROM instances WHERE phase <> " SQL_PHASE_DELETING, "") !=
            STATUS_OK ||
        sql_get_int(sql, &volumes, err, "SELECT count(*) FROM storage_volumes WHERE type = " SQL_VOLUME_CUSTOM, "") !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (instances == 0 && volumes == 0) {
        return refuse_backup_keys(sql, action, err);
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                  "Cannot %s: that would discard this server's instances (%" PRId64 ") and custom volumes (%" PRId64
                  ")",
                  action, instances, volumes);
    return error_hint(err, "first move, export or delete them, in every project");
}

/* ---- the origins of copies ---- */

/* A copy is younger than its original, and its snapshots keep their creation times. Those that another server has
 * sent have whole seconds. */
#define COMMON_SNAPSHOTS(table, snapshots, owner)                                                                      \
    "SELECT count(*) FROM " snapshots " t JOIN " snapshots " s ON s.name = t.name AND s." owner " = ?2"                \
    " WHERE t." owner " = ?1 AND t.creation_date IN (s.creation_date, s.creation_date / 1000000000 * 1000000000)"      \
    " AND (SELECT creation_date FROM " table " WHERE id = ?1) >= (SELECT creation_date FROM " table " WHERE id = ?2)"

static const struct {
    const char *noun, *store, *load, *name, *common;
} owners[] = {
    [DATA_OF_INSTANCE] = {"Instance", "UPDATE instances SET origin = ?2 WHERE id = ?1",
                          "SELECT origin FROM instances WHERE id = ?1 AND origin IS NOT NULL",
                          "SELECT name FROM instances WHERE id = ?1",
                          COMMON_SNAPSHOTS("instances", "instances_snapshots", "instance_id")},
    [DATA_OF_VOLUME] = {"Storage volume", "UPDATE storage_volumes SET origin = ?2 WHERE id = ?1",
                        "SELECT origin FROM storage_volumes WHERE id = ?1 AND origin IS NOT NULL",
                        "SELECT name FROM storage_volumes WHERE id = ?1",
                        COMMON_SNAPSHOTS("storage_volumes", "storage_volumes_snapshots", "storage_volume_id")},
};

const char *data_identity_of_volume(int64_t created_ns, struct arena *arena)
{
    return arena_printf(arena, "%" PRId64, created_ns);
}

int data_origin_store(struct sql *sql, enum data_owner owner, int64_t id, const char *identity, struct error *err)
{
    return identity != NULL ? sql_exec(sql, err, owners[owner].store, "is", id, identity) : STATUS_OK;
}

int data_origin_load(struct sql *sql, enum data_owner owner, int64_t id, struct arena *arena, const char **identity,
                     struct error *err)
{
    struct sql_stmt *row = sql_query(sql, owners[owner].load, "i", id);
    *identity = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    return sql_done(row, err);
}

static int refuse_unrelated(struct sql *sql, enum data_owner owner, int64_t id, bool is_certain, struct error *err)
{
    char *name = NULL;
    if (sql_get_text(sql, &name, err, owners[owner].name, "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "%s \"%s\" is not %sa copy of the source, and a refresh would erase it",
              owners[owner].noun, name, is_certain ? "" : "known to be ");
    free(name);
    return error_hint_shell(
        err, "copy to another name, or first delete it[; covey's option --replace erases it nevertheless]");
}

static int check_origin(struct sql *sql, enum data_owner owner, int64_t id, const struct refresh_source *source,
                        struct arena *arena, struct error *err)
{
    const char *origin = NULL;
    int64_t common = 0;
    if (data_origin_load(sql, owner, id, arena, &origin, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (origin != NULL && (*origin == '\0' || source->identity != NULL)) {
        return *origin != '\0' && str_eq(origin, source->identity) ? STATUS_OK
                                                                   : refuse_unrelated(sql, owner, id, true, err);
    }
    if (source->row != 0 && sql_get_int(sql, &common, err, owners[owner].common, "ii", id, source->row) != STATUS_OK) {
        return (int)err->code;
    }
    return source->has_snapshot || common > 0 ? STATUS_OK : refuse_unrelated(sql, owner, id, false, err);
}

int data_guard_origin(struct sql *sql, enum data_owner owner, int64_t id, const struct refresh_source *source,
                      struct error *err)
{
    if (source->replaces) {
        return STATUS_OK;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return check_origin(sql, owner, id, source, &arena, err);
}
