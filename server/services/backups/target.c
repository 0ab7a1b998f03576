/* Lists, shows, stores and removes backup targets. They have no table, but are the server's keys. See target.h. */
#include "target.h"

#include "covey/internal/v1/control.pb-c.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/etag.h"
#include "server/core/base/project.h"
#include "server/model/backups/encryption_keys.h"
#include "server/model/keys/spelling.h"
#include "server/services/config/retry.h"
#include "server/services/config/target_references.h"
#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__BackupTarget Target;

const char *target_key(const char *name, const char *field, struct arena *arena)
{
    return arena_printf(arena, "backups.target.%s.%s", name, field);
}

int target_find(const char *name, struct arena *arena, struct settings *out, struct error *err)
{
    *out = bucket_settings(name, arena);
    return out->count > 0 ? STATUS_OK
                          : error_because(err, CAUSE_NO_BACKUP_TARGET, STATUS_NOT_FOUND,
                                          "Backup target \"%.64s\" not found", name);
}

/* ---- showing ---- */

/* Sets the name and the keys, without secrets. */
static Target *show_keys(const char *name, const struct settings *keys, struct arena *arena)
{
    Target *out = arena_alloc(arena, sizeof *out);
    struct settings shown = {0};
    covey__v1__backup_target__init(out);
    for (size_t i = 0; i < keys->count; i++) {
        const struct setting *one = &keys->items[i];
        const bool is_off = str_eq(one->key, "encryption_key") && str_eq(one->value, ENCRYPTION_NONE);
        const bool is_secret = spelling_is_secret(target_key("*", one->key, arena)) && !is_off;
        settings_set(&shown, one->key, is_secret ? TARGET_HIDDEN : one->value, arena);
    }
    out->name = (char *)name;
    out->config = settings_to_map(&shown, &covey__v1__backup_target__config_entry__descriptor, &out->n_config, arena);
    return out;
}

const char *target_etag(const struct settings *keys, struct arena *arena)
{
    return etag_make(arena, &show_keys("", keys, arena)->base, "config");
}

struct users {
    Target *target;
    struct arena *arena;
};

static void add_user(const struct users *in, const char *url)
{
    in->target->used_by = arena_grow(in->arena, in->target->used_by, in->target->n_used_by, sizeof url);
    in->target->used_by[in->target->n_used_by++] = (char *)url;
}

#define USERS(table, column, implied)                                                                                  \
    "(o.id IN (SELECT " column " FROM " table " WHERE key = ?1 AND value = ?2) OR ?3 AND o.id IN (" implied "))"

static int read_users(struct sql *sql, void *ud, struct error *err)
{
    static const char query[] =
        "SELECT 'instances', p.name, o.name, '' FROM instances o JOIN projects p ON p.id = o.project_id"
        " WHERE " USERS("instances_config", "instance_id", TARGET_IMPLIED_INSTANCES) //
        " UNION SELECT 'profiles', p.name, o.name, '' FROM profiles o JOIN projects p ON p.id = o.project_id"
        " WHERE " USERS("profiles_config", "profile_id", TARGET_IMPLIED_PROFILES) //
        " UNION SELECT 'volumes', p.name, o.name, s.name FROM storage_volumes o"
        " JOIN storage_pools s ON s.id = o.storage_pool_id JOIN projects p ON p.id = o.project_id"
        " WHERE " USERS("storage_volumes_config", "storage_volume_id", TARGET_IMPLIED_VOLUMES) " ORDER BY 1, 2, 3";
    const struct users *in = ud;
    const char *only = NULL;
    if (target_find_only(sql, in->arena, &only, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql, query, "sso", TARGET_KEY, in->target->name, str_eq(only, in->target->name));
    in->target->used_by = NULL;
    in->target->n_used_by = 0;
    while (sql_next(s)) {
        const char *project = sql_text(s, 1), *name = sql_text(s, 2), *pool = sql_text(s, 3);
        const char *url = *pool != '\0' ? url_format(in->arena, "/1.0/storage-pools/%s/volumes/custom/%s", pool, name)
                                        : url_format(in->arena, "/1.0/%s/%s", sql_text(s, 0), name);
        add_user(in, project_url(in->arena, url, project));
    }
    if (str_eq(bucket_server_setting(TARGET_DATABASE_KEY, in->arena), in->target->name)) {
        add_user(in, "/1.0");
    }
    return sql_done(s, err);
}

static int show_target(const char *name, struct arena *arena, Target **out, struct error *err)
{
    struct settings keys;
    struct bucket bucket;
    struct error problem = ERROR_INIT;
    if (target_find(name, arena, &keys, err) != STATUS_OK) {
        return (int)err->code;
    }
    Target *target = *out = show_keys(name, &keys, arena);
    target->etag = (char *)target_etag(&keys, arena);
    target->format = (char *)key_value(&server_keys, "backups.target.*.format", settings_get(&keys, "format"));
    target->encrypted = *encryption_keys_of(settings_get(&keys, "encryption_key")) != '\0';
    if (bucket_of_settings(name, &keys, arena, &bucket, &problem) == STATUS_OK) {
        target->location = arena_printf(arena, "%s%s/%s", bucket.url, bucket.directory, bucket.path);
        target->location[strlen(target->location) - 1] = '\0';
    } else {
        target->problem = arena_strdup(arena, problem.text);
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_users, &(struct users){target, arena}, NULL, err);
}

static int list_backup_targets(struct rpc_call *call, const Covey__V1__ListBackupTargetsRequest *request,
                               Covey__V1__ListBackupTargetsResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const char **names = NULL;
    const size_t count = bucket_target_names(arena, &names);
    Covey__V1__ListBackupTargetsResponse *out = arena_alloc(arena, sizeof *out);
    covey__v1__list_backup_targets_response__init(out);
    out->urls = arena_alloc(arena, (count + 1) * sizeof *out->urls);
    out->targets = arena_alloc(arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        const bool full = request->recursion != 0;
        const int status = full ? show_target(names[i], arena, &out->targets[out->n_targets], err) : STATUS_OK;
        if (status == STATUS_NOT_FOUND) { /* it has just been removed */
            *err = (struct error)ERROR_INIT;
            continue;
        }
        if (status != STATUS_OK) {
            return status;
        }
        out->n_targets += full ? 1 : 0;
        out->urls[out->n_urls++] = url_format(arena, "/1.0/backup-targets/%s", names[i]);
    }
    *response = out;
    return STATUS_OK;
}

static int get_backup_target(struct rpc_call *call, const Covey__V1__GetBackupTargetRequest *request, Target **response,
                             struct error *err, void *ud)
{
    return show_target(request->name, rpc_arena(call), response, err);
}

/* ---- storing ---- */

static void add_change(Covey__Internal__V1__SetConfigRequest *request, const char *key, const char *value,
                       struct arena *arena)
{
    Covey__Internal__V1__SetConfigRequest__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
    covey__internal__v1__set_config_request__config_entry__init(entry);
    entry->key = (char *)key;
    entry->value = (char *)value;
    request->config = arena_grow(arena, request->config, request->n_config, sizeof(void *));
    request->config[request->n_config++] = entry;
}

int target_store(struct rpc_call *call, const struct target_update *update, struct error *err)
{
    const char *name = update->name, *forgotten = update->forgotten_keys;
    const struct settings *before = &update->before, *after = &update->after;
    /* Without it, the second of two requests for one name would replace the key that the first has generated. */
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__SetConfigRequest request = COVEY__INTERNAL__V1__SET_CONFIG_REQUEST__INIT;
    for (size_t i = 0; i < before->count; i++) {
        if (settings_get(after, before->items[i].key) == NULL) {
            add_change(&request, target_key(name, before->items[i].key, arena), "", arena);
        }
    }
    const struct settings changed = settings_changed(before, after, arena);
    for (size_t i = 0; i < changed.count; i++) {
        add_change(&request, target_key(name, changed.items[i].key, arena), changed.items[i].value, arena);
    }
    if (forgotten != NULL) {
        add_change(&request, arena_printf(arena, RETIRED_KEYS_PREFIX "%s", name), "", arena);
        request.forgetting_target = (char *)name;
    }
    request.abandoned_target = (char *)(update->abandons_users ? name : "");
    const struct rpc_options options = {.request_id = rpc_request_id(call), .on_behalf_of = call};
    ProtobufCMessage *response = NULL;
    pthread_mutex_lock(&lock);
    const struct settings now = bucket_settings(name, arena);
    const int status =
        settings_same(&now, before) && (forgotten == NULL || str_eq(forgotten, bucket_retired_keys(name, arena)))
            ? call_own_dispatcher(&options, "covey.internal.v1.Control", "SetConfig", &request.base, &response, arena,
                                  err)
            : error_because(err, CAUSE_CONFLICT, STATUS_ABORTED, "Backup target \"%s\" was changed meanwhile", name);
    pthread_mutex_unlock(&lock);
    return status;
}

static int delete_backup_target(struct rpc_call *call, const Covey__V1__DeleteBackupTargetRequest *request,
                                Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    const struct target_update removal = {
        .name = request->name, .before = bucket_settings(request->name, arena), .abandons_users = request->force};
    Target *target = NULL;
    if (show_target(request->name, arena, &target, err) != STATUS_OK) {
        return err->code == STATUS_NOT_FOUND ? config_accept_retry(call, err) : (int)err->code;
    }
    covey_assert(target != NULL);
    if (target->n_used_by == 0 || request->force) {
        return target_store(call, &removal, err);
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Backup target \"%s\" is in use", request->name);
    const size_t objects = target->n_used_by - str_eq(target->used_by[target->n_used_by - 1], "/1.0");
    return objects > 0
               ? error_hint_users(err, target->used_by, objects < HINT_ITEMS_MAX ? objects : HINT_ITEMS_MAX, objects)
               : error_hint(err, "unset backups.database.target first");
}

void backup_targets_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_BackupTargetSettings, ListBackupTargets, list_backup_targets),
        RPC_METHOD(Api_BackupTargetSettings, GetBackupTarget, get_backup_target),
        RPC_METHOD(Api_BackupTargetSettings, CreateBackupTarget, create_backup_target),
        RPC_METHOD(Api_BackupTargetSettings, UpdateBackupTarget, update_backup_target),
        RPC_METHOD(Api_BackupTargetSettings, TestBackupTarget, test_backup_target),
        RPC_METHOD(Api_BackupTargetSettings, DeleteBackupTarget, delete_backup_target),
    };
    static const struct rpc_binding of_members[] = {RPC_METHOD(Internal_BackupTargetAgent, Probe, probe_backup_target)};
    rpc_bind("covey.v1.BackupTargetSettings", bindings, countof(bindings), NULL);
    rpc_bind("covey.internal.v1.BackupTargetAgent", of_members, countof(of_members), NULL);
}
