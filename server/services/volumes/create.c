/* Creates and deletes custom volumes. While the member creates a volume, a row that is marked with the leader's term
 * reserves the name. The sweep removes unfinished ones of former leaders, and those that a failed request has left.
 * Handlers run on the leader, on worker threads. */
#include "admission.h"
#include "backup_rows.h"
#include "guard.h"
#include "handlers.h"
#include "nfs.h"
#include "replica_parts.h"
#include "server/core/base/strictness.h"
#include "shown_users.h"

#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/core/events/events.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/keys/spelling.h"
#include "server/model/sql_values.h"
#include "server/services/pools/pools.h"
#include "server/services/transfer/copied_sources.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    EARLIER_POLL_MS = 100,
    ABANDONED_TERM = 1, /* no leader has it, because the first election begins term 2 */
};

struct volume_creation {
    struct arena *arena;
    const Covey__V1__CreateStorageVolumeRequest *request;
    struct volume volume;
    Covey__Internal__V1__VolumeSpec *spec;
    int64_t term, found; /* `found`: the term in the row of an earlier try; -1 = no such row */
    bool done;           /* by an earlier try */
    const struct caller *requestor;
    bool strict;
};

int volume_store_config(struct sql *sql, int64_t id, const struct settings *config, struct error *err)
{
    int status = sql_exec(sql, err,
                          "DELETE FROM storage_volumes_config WHERE storage_volume_id = ?1 AND key NOT LIKE"
                          " '" VOLUME_SERVES "%'",
                          "i", id);
    for (size_t i = 0; i < config->count && status == STATUS_OK; i++) {
        status =
            sql_exec(sql, err, "INSERT INTO storage_volumes_config (storage_volume_id, key, value) VALUES (?1, ?2, ?3)",
                     "iss", id, config->items[i].key, config->items[i].value);
    }
    return status;
}

/* ---- creation ---- */

static bool default_applies(const struct volume *volume, const char *key, const char *driver)
{
    if (settings_get(&volume->config, key) != NULL || str_prefix(key, "user.") || !volume_key_supported(key, driver)) {
        return false;
    }
    if (volume_has_directory(volume) && str_prefix(key, "snapshots.")) {
        return false;
    }
    if (!str_eq(key, VOLUME_SHIFTED) && !str_eq(key, VOLUME_UNMAPPED)) {
        return true;
    }
    return !volume->block && !volume_flag(&volume->config, VOLUME_SHIFTED) &&
           !volume_flag(&volume->config, VOLUME_UNMAPPED);
}

int volume_add_defaults(struct sql *sql, struct volume *volume, const char *driver, struct arena *arena,
                        struct settings *defaults, struct error *err)
{
    struct settings shared = {0};
    if (phased_load_config(sql, &pool_kind, volume->pool_id, 0, &shared, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < shared.count; i++) {
        const struct setting *item = &shared.items[i];
        const char *key = str_prefix(item->key, "volume.") ? item->key + strlen("volume.") : NULL;
        if (key != NULL && default_applies(volume, key, driver)) {
            settings_set(&volume->config, key, item->value, arena);
            settings_set(defaults, key, item->value, arena);
        }
    }
    /* A library may be far larger than the backup target, and the server may have its own backups. */
    if (volume_has_directory(volume) && settings_get(&volume->config, "backups.schedule") == NULL) {
        settings_set(&volume->config, "backups.schedule", "@never", arena);
    }
    if (volume->block && settings_get(&volume->config, "size") == NULL) {
        settings_set(&volume->config, "size", "10GiB", arena);
    }
    return volume_config_check(defaults, err) == STATUS_OK ? STATUS_OK
                                                           : error_prefix(err, "Default of the storage pool");
}

static int admit_creation(struct sql *sql, struct volume_creation *in, const struct phased_row *pool, struct error *err)
{
    struct settings defaults = {0};
    const struct volume_admission admission = {.next = &in->volume,
                                               .inherited = &defaults,
                                               .project = project_or_default(in->request->project),
                                               .caller = in->requestor,
                                               .strict = in->strict,
                                               .is_empty = true,
                                               .targeted = !str_empty(in->request->target)};
    if (volume_add_defaults(sql, &in->volume, pool->type, in->arena, &defaults, err) != STATUS_OK ||
        volume_name_free(sql, &in->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_admit(sql, &admission, err);
}

/* Deletes the rows of the volume, its snapshots and its backups, and marks their files for removal. */
static int drop_volume(struct sql *sql, const struct volume *volume, struct error *err)
{
    const struct copy_owner owner = {volume->volume, volume->project, "", volume->pool_id};
    if (backups_drop(sql, &(struct backup_filter){.volume = volume->id}, err) != STATUS_OK ||
        volume_snapshots_drop(sql, &(struct volume_snapshot_filter){.volume = volume->id}, NULL, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM storage_volumes WHERE id = ?1", "i", volume->id) != STATUS_OK) {
        return (int)err->code;
    }
    volume_note_change();
    if (sql_changes(sql) > 0 &&
        copy_add(sql, owner, VOLUME_CUSTOM, volume->member, volume->volume, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    return replica_parts_drop_of(sql, volume->id, err);
}

int volume_drop_named(struct sql *sql, const struct volume *place, int64_t term, struct arena *arena, struct error *err)
{
    struct volume found = {.pool_id = place->pool_id, .project = ""};
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT v.id, v.volume, v.node_id FROM storage_volumes v JOIN storage_pools o"
                  " ON o.id = v.storage_pool_id WHERE o.id = ?1 AND (v.node_id = ?2 OR o." POOL_REMOTE ")"
                  " AND v.project_id = ?3 AND v.type = " SQL_VOLUME_CUSTOM
                  " AND v.name = ?4 AND (?5 = 0 OR v.term NOT IN (0, ?5))",
                  "iiisi", place->pool_id, (int64_t)place->member, place->project_id, place->name, term);
    if (sql_next(s)) {
        found.id = sql_int(s, 0);
        found.volume = arena_strdup(arena, sql_text(s, 1));
        found.member = (uint64_t)sql_int(s, 2);
    }
    const int status = sql_done(s, err);
    if (status != STATUS_OK || found.id == 0) {
        return status;
    }
    return drop_volume(sql, &found, err);
}

int volume_insert(struct sql *sql, struct volume *volume, int64_t term, struct error *err)
{
    volume->created_ns = time_unix_ns();
    if (sql_exec(sql, err,
                 "INSERT INTO storage_volumes (storage_pool_id, node_id, project_id, type, name, description, "
                 "creation_date, volume, term, content_type) VALUES (?1, ?2, ?3, 2, ?4, ?5, ?6, ?7, ?8, ?9)",
                 "iiissisii", volume->pool_id, (int64_t)volume->member, volume->project_id, volume->name,
                 volume->description, volume->created_ns, volume->volume, term,
                 (int64_t)volume_content_number(volume_content(volume))) != STATUS_OK) {
        return (int)err->code;
    }
    volume->id = sql_last_id(sql);
    return volume_store_config(sql, volume->id, &volume->config, err);
}

static int load_names(struct sql *sql, struct volume_creation *in, struct error *err)
{
    char *project = NULL, *member = NULL;
    const bool found = sql_get_text(sql, &project, err, "SELECT name FROM projects WHERE id = ?1", "i",
                                    in->volume.project_id) == STATUS_OK &&
                       sql_get_text(sql, &member, err, "SELECT name FROM nodes WHERE id = ?1", "i",
                                    (int64_t)in->volume.member) == STATUS_OK;
    if (found) {
        in->volume.project = arena_strdup(in->arena, project);
        in->volume.member_name = arena_strdup(in->arena, in->volume.remote ? "" : member);
    }
    free(project);
    free(member);
    return found ? STATUS_OK : (int)err->code;
}

static int write_begin(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_creation *in = ud;
    struct phased_row pool = {0};
    char id[37];
    if (phased_load(sql, &pool_kind, in->request->pool, &pool, in->arena, err) != STATUS_OK ||
        project_using(sql, project_or_default(in->request->project), "features.storage.volumes", &in->volume.project_id,
                      err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pool_takes_custom(&pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->volume.pool_id = pool.id;
    in->volume.remote = pool_driver_remote(pool.type);
    uuid_new(id);
    in->volume.volume = arena_strdup(in->arena, id);
    in->volume.id = 0; /* of an earlier try */
    if (load_names(sql, in, err) != STATUS_OK ||
        volume_drop_named(sql, &in->volume, in->term, in->arena, err) != STATUS_OK ||
        admit_creation(sql, in, &pool, err) != STATUS_OK ||
        volume_insert(sql, &in->volume, in->term, err) != STATUS_OK ||
        data_origin_store(sql, DATA_OF_VOLUME, in->volume.id, "", err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, &in->volume, in->arena, &in->spec, err);
}

static int write_made(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct volume_creation *in = ud;
    int status = sql_exec(sql, err, "UPDATE storage_volumes SET term = 0 WHERE id = ?1 AND term = ?2", "ii",
                          in->volume.id, in->term);
    if (status == STATUS_OK && sql_changes(sql) != 1) {
        return error_set(err, STATUS_ABORTED, "The creation was abandoned meanwhile");
    }
    if (status == STATUS_OK) {
        volume_lifecycle(in->requestor, "storage-volume-created", &in->volume, NULL, NULL);
    }
    return status;
}

static int write_dropped(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return drop_volume(sql, ud, err);
}

/* The IDs of volumes whose creation has failed, and whose rows may exist because a write has timed out. */
static struct {
    pthread_mutex_t lock;
    json_t *ids; /* NULL if there are none */
} abandoned = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void drop_later(const char *id)
{
    pthread_mutex_lock(&abandoned.lock);
    abandoned.ids = abandoned.ids != NULL ? abandoned.ids : json_array();
    json_array_append_new(abandoned.ids, json_string(id));
    pthread_mutex_unlock(&abandoned.lock);
}

static int create_on_member(struct volume_creation *in, struct error *err)
{
    int status = agent_create_volume(to_agent(in->volume.member, in->arena, VOLUME_MAKE_MS), in->spec, NULL, err);
    crash_point("volume:made");
    if (status == STATUS_OK) {
        status = daemon_write(the_daemon, NULL, write_made, in, NULL, NULL, NULL, err);
    }
    if (status == STATUS_OK || err->not_leader) {
        return status; /* the next leader's sweep removes it */
    }
    struct error dropped = ERROR_INIT;
    if (daemon_write(the_daemon, NULL, write_dropped, &in->volume, NULL, NULL, NULL, &dropped) != STATUS_OK) {
        log_warn("volume.create", "volume=%s error=\"%s\"", in->volume.name, dropped.text);
        drop_later(in->volume.volume);
    }
    copies_remove(in->volume.volume);
    return status;
}

static int read_earlier(struct sql *sql, void *ud, struct error *err)
{
    struct volume_creation *in = ud;
    int64_t project = 0;
    int status =
        project_using(sql, project_or_default(in->request->project), "features.storage.volumes", &project, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = sql_get_int(sql, &in->found, err,
                         "SELECT v.term FROM storage_volumes v JOIN storage_pools p ON p.id = v.storage_pool_id "
                         "WHERE p.name = ?1 AND v.name = ?2 AND (v.node_id = ?3 OR p." POOL_REMOTE
                         ") AND v.type = " SQL_VOLUME_CUSTOM " AND v.project_id = ?4",
                         "ssii", in->request->pool, in->volume.name, (int64_t)in->volume.member, project);
    in->found = status == STATUS_NOT_FOUND ? -1 : in->found;
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

/* Inserts the row, once per request and leader. An earlier try of the request may have finished, may still be running,
 * or may have died with its leader. */
static int reserve_name(struct rpc_call *call, struct volume_creation *in, struct error *err)
{
    char step[40];
    bool again = false;
    int64_t until = time_mono_ms() + VOLUME_MAKE_MS;
    int status = daemon_write_call(call, VOLUME_CREATE_STEP, write_begin, in, NULL, &again, err);
    while (status == STATUS_OK && again) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_earlier, in, NULL, err);
        if (status != STATUS_OK || in->found == 0) {
            in->done = true;
            return status;
        }
        if (in->found == -1 || time_mono_ms() > until) {
            return error_set(err, STATUS_ABORTED, "The creation of the volume has failed");
        }
        if (in->found != in->term) {
            snprintf(step, sizeof step, "create-%lld", (long long)in->term);
            status = daemon_write_call(call, step, write_begin, in, NULL, &again, err);
        } else {
            usleep(EARLIER_POLL_MS * 1000);
        }
    }
    return status;
}

static int check_request(const Covey__V1__CreateStorageVolumeRequest *request, struct error *err)
{
    if (!str_empty(request->type) && strcmp(request->type, "custom") != 0) {
        return error_invalid(err, "type", "Currently not allowed to create storage volumes of type \"%.64s\"",
                             request->type);
    }
    if (!str_empty(request->content_type) && strcmp(request->content_type, "filesystem") != 0 &&
        volume_content_number(request->content_type) == CONTENT_FILESYSTEM) {
        return error_invalid_choice(err, "content_type", "filesystem block iso",
                                    "Invalid volume content type: \"%.64s\"", request->content_type);
    }
    const char *source = request->source != NULL ? request->source->type : "";
    if (str_empty(source) && volume_content_number(request->content_type) == CONTENT_ISO) {
        return error_invalid(err, "content_type",
                             "A volume of content type \"iso\" cannot be created empty: import an ISO file");
    }
    if (!str_empty(source) && strcmp(source, "copy") != 0 && strcmp(source, "migration") != 0) {
        return error_invalid_choice(err, "source.type", "copy migration", "Unknown source type \"%.64s\"", source);
    }
    return volume_name_check(request->name, err);
}

int create_storage_volume(struct rpc_call *call, const Covey__V1__CreateStorageVolumeRequest *request,
                          Covey__V1__CreateStorageVolumeResponse **response, struct error *err, void *ud)
{
    struct volume_creation in = {
        .arena = rpc_arena(call),
        .request = request,
        .volume = {.name = request->name, .pool = request->pool, .description = request->description},
        .term = (int64_t)daemon_term(the_daemon),
        .strict = call_is_strict(call),
        .requestor = rpc_caller(call)};
    Covey__V1__CreateStorageVolumeResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__create_storage_volume_response__init(out);
    *response = out;
    volume_set_content(&in.volume, request->content_type);
    if (volume_admit_counts(request->n_config, 0, err) != STATUS_OK || check_request(request, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&in.volume.config, request->config, request->n_config, in.arena);
    if (request->source != NULL && !str_empty(request->source->type)) {
        return volume_copy(call, request, &out->operation, err);
    }
    if (!config_restore_unconfirmed() &&
        spelling_check_size(settings_get(&in.volume.config, "size"), NULL, "GiB", err) != STATUS_OK) {
        return error_prefix(err, "Invalid size");
    }
    if (target_resolve(the_daemon, request->target, &in.volume.member, err) != STATUS_OK ||
        (in.volume.member == 0 && volume_default_member(call, request->project, &in.volume.member, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!member_online(the_daemon, in.volume.member)) {
        return error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "Cluster member %s is offline",
                             request->target);
    }
    const int reserved = reserve_name(call, &in, err);
    if (reserved == STATUS_UNKNOWN && in.volume.volume != NULL) {
        drop_later(in.volume.volume);
    }
    if (reserved != STATUS_OK) {
        return (int)err->code;
    }
    if (in.done) {
        return STATUS_OK;
    }
    if (create_on_member(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    volume_describe(volume_url(&in.volume, "custom", in.arena), in.volume.project);
    volume_name_follow(&in.volume);
    return STATUS_OK;
}

/* ---- removal ---- */

struct removal {
    struct arena *arena;
    const struct caller *requestor;
    struct volume_filter filter;
    struct volume *volume;
    Covey__Internal__V1__VolumeSpec *spec;
    int64_t is_lost_copy; /* its disk may never return, so the deletion does not wait for its pool */
    struct error refusal; /* because of its replicas; that of a volume in use comes first */
};

/* A restricted client learns only about the users in its own projects. */
static int hint_users(const struct removal *in, const struct volume_user *users, size_t count, struct error *err)
{
    char *urls[HINT_ITEMS_MAX];
    size_t named = 0;
    for (size_t i = 0; i < count && named < HINT_ITEMS_MAX; i++) {
        if (volume_user_is_shown(&users[i], in->requestor, in->arena)) {
            urls[named++] = (char *)users[i].url;
        }
    }
    return error_hint_users(err, urls, named, count);
}

static int write_removed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_find(sql, &in->filter, in->arena, &in->volume, err) != STATUS_OK ||
        volume_users(sql, in->volume, in->arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 0) {
        error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "The storage volume is still in use");
        return hint_users(in, users, count, err);
    }
    if (in->refusal.code != STATUS_OK) {
        *err = in->refusal;
        return (int)err->code;
    }
    const struct copied_source source = {.type = JOB_ON_VOLUME, .id = in->volume->id};
    if (copied_source_check_unread(sql, source, in->requestor, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = drop_volume(sql, in->volume, err);
    if (status == STATUS_OK) {
        volume_lifecycle(in->requestor, "storage-volume-deleted", in->volume, NULL, NULL);
    }
    return status;
}

static int read_removal(struct sql *sql, void *ud, struct error *err)
{
    struct removal *in = ud;
    if (volume_find(sql, &in->filter, in->arena, &in->volume, err) != STATUS_OK ||
        sql_get_int(sql, &in->is_lost_copy, err,
                    "SELECT count(*) FROM storage_volumes_config WHERE storage_volume_id = ?1 AND key = ?2", "is",
                    in->volume->id, QUOTA_LEFT) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_spec(sql, in->volume, in->arena, &in->spec, err);
}

/* Deletes the volume in a job. A missing volume is left to the transaction, which knows whether this request has
 * already been done. */
static int delete_locked(struct rpc_call *call, struct removal *in, struct error *err)
{
    bool there = daemon_read(the_daemon, DB_LINEARIZABLE, read_removal, in, NULL, ERROR_IGNORED) == STATUS_OK;
    int64_t id = there ? in->volume->id : 0;
    if (there && in->is_lost_copy == 0 && volume_check_pool_mounted(in->volume->member, in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->volume = NULL;
    AUTO(job_end) struct job *job = NULL;
    const struct copied_source source = {.type = JOB_ON_VOLUME, .id = id};
    if (there && (copied_source_await_unread(source, in->requestor, err) != STATUS_OK ||
                  job_begin_one(JOB_VOLUME_DELETE, id, JOB_WAIT_USER, &job, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (there) {
        volume_guard_replicas(id, in->filter.project, in->arena, &in->refusal);
    }
    return daemon_write_call(call, "delete", write_removed, in, NULL, NULL, err);
}

int delete_storage_volume(struct rpc_call *call, const Covey__V1__StorageVolumeRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct removal in = {
        .arena = rpc_arena(call),
        .requestor = rpc_caller(call),
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->name}};
    if (strcmp(request->type, "custom") != 0) {
        return error_invalid(err, "type", "Storage volumes of type \"%.64s\" cannot be deleted with the storage API",
                             request->type);
    }
    if (target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK ||
        delete_locked(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.volume != NULL) { /* otherwise an earlier try has done it */
        copies_remove(in.volume->volume);
    }
    return STATUS_OK;
}

/* ---- the leader's sweep ---- */

/* The database may be older than the volume, which may have been completed since. Epoch 0 has that examined before the
 * removal (server/ha/recovery/leftovers.c). */
static int write_unfinished(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct volume *volume = ud;
    if (drop_volume(sql, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE volume_copies SET epoch = 0 WHERE volume = ?1", "s", volume->volume);
}

struct sweep {
    struct arena *arena;
    int64_t term;
    struct volume *list;
    size_t count;
};

static int read_unfinished(struct sql *sql, void *ud, struct error *err)
{
    struct sweep *in = ud;
    in->count = 0;
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT id, storage_pool_id, node_id, volume, name FROM storage_volumes WHERE type = " SQL_VOLUME_CUSTOM
        " AND term <> 0 AND term <> ?1",
        "i", in->term);
    while (sql_next(s)) {
        in->list = arena_grow(in->arena, in->list, in->count, sizeof *in->list);
        in->list[in->count++] = (struct volume){.id = sql_int(s, 0),
                                                .pool_id = sql_int(s, 1),
                                                .member = (uint64_t)sql_int(s, 2),
                                                .volume = arena_strdup(in->arena, sql_text(s, 3)),
                                                .name = arena_strdup(in->arena, sql_text(s, 4)),
                                                .project = ""};
    }
    return sql_done(s, err);
}

/* Marks the rows as a former leader's. */
static int write_abandoned(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const json_t *ids = ud;
    for (size_t i = 0; i < json_array_size(ids); i++) {
        if (sql_exec(sql, err, "UPDATE storage_volumes SET term = ?2 WHERE volume = ?1 AND term <> 0", "si",
                     json_string_value(json_array_get(ids, i)), (int64_t)ABANDONED_TERM) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void mark_abandoned(void)
{
    pthread_mutex_lock(&abandoned.lock);
    json_t *ids = abandoned.ids;
    abandoned.ids = NULL;
    pthread_mutex_unlock(&abandoned.lock);
    struct error err = ERROR_INIT;
    if (ids != NULL && daemon_write(the_daemon, NULL, write_abandoned, ids, NULL, NULL, NULL, &err) != STATUS_OK) {
        scheduler_fail(&err);
        for (size_t i = 0; i < json_array_size(ids); i++) {
            drop_later(json_string_value(json_array_get(ids, i)));
        }
    }
    json_decref(ids);
}

void volumes_sweep(void)
{
    mark_abandoned();
    struct arena arena;
    struct error err = ERROR_INIT;
    struct sweep in = {.arena = &arena, .term = (int64_t)daemon_term(the_daemon)};
    arena_init(&arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_unfinished, &in, NULL, &err);
    for (size_t i = 0; i < in.count && status == STATUS_OK; i++) {
        log_info("volume.unfinished", "volume=%s", in.list[i].name);
        status = daemon_write(the_daemon, NULL, write_unfinished, &in.list[i], NULL, NULL, NULL, &err);
    }
    if (status != STATUS_OK) {
        log_info("volumes.sweep", "error=\"%s\"", err.text); /* the next round tries again */
        scheduler_fail(&err);
    }
    arena_clear(&arena);
}
