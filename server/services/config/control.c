/* covey.internal.v1.Control on the leader: writes the global keys, tells all members, then the event. Also finds operations for the others. */
#include "server/core/operations/connect.h"
#include "server/core/base/change.h"
#include "server/core/base/keys.h"
#include "server/core/base/login_lifetime.h"
#include "backup_keys.h"
#include "target_references.h"
#include "receivers.h"
#include "server.h"

#include "covey/internal/v1/control.rpc.h"
#include "proto/rpc/bearer.h"
#include "server/core/base/etag.h"
#include "server/core/events/events.h"
#include "server/core/operations/operations.h"
#include "server/cluster/members.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/backups/encryption_keys.h"
#include "server/model/keys/login_expiry.h"
#include "server/model/keys/server_keys.h"
#include <stdlib.h>
#include <string.h>

enum { CONFIG_BYTES_MAX = 4 << 20 }; /* every member gets all of it with each change of the cluster */

struct set {
    const Covey__Internal__V1__SetConfigRequest *request;
    struct arena *arena;
};

static json_t *read_global(struct sql *sql, struct error *err)
{
    json_t *out = json_object();
    struct sql_stmt *s = sql_query(sql, "SELECT key, value FROM config ORDER BY key", "");
    while (sql_next(s)) {
        json_object_set_new(out, sql_text(s, 0), json_string(sql_text(s, 1)));
    }
    if (sql_done(s, err) != STATUS_OK) {
        json_decref(out);
        out = NULL;
    }
    return out;
}

static int check_etag(const struct set *in, const json_t *now, struct error *err)
{
    if (str_empty(in->request->if_match)) {
        return STATUS_OK;
    }
    json_t *local = json_object();
    for (size_t i = 0; i < in->request->n_local; i++) {
        json_object_set_new(local, in->request->local[i]->key, json_string(in->request->local[i]->value));
    }
    json_t *visible = server__visible_config(now, local);
    int status = etag_check(in->request->if_match, server__config_etag(in->arena, visible), err);
    json_decref(visible);
    json_decref(local);
    return status;
}

static bool is_named(const Covey__Internal__V1__SetConfigRequest *request, const char *key)
{
    for (size_t i = 0; i < request->n_config; i++) {
        if (strcmp(request->config[i]->key, key) == 0) {
            return true;
        }
    }
    for (size_t i = 0; i < request->n_keep; i++) {
        if (strcmp(request->keep[i], key) == 0) {
            return true;
        }
    }
    return false;
}

static int set_one(struct sql *sql, const json_t *now, const char *key, const char *value, bool replace, struct error *err)
{
    const char *old = json_string_value(json_object_get(now, key));
    if (server__sets_again(old, value, replace) && server__mark_global(sql, key, !str_empty(value), err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(value)) {
        return old != NULL ? sql_exec(sql, err, "DELETE FROM config WHERE key = ?1", "s", key) : STATUS_OK;
    }
    if (str_eq(old, value)) {
        return STATUS_OK;
    }
    return old != NULL ? sql_exec(sql, err, "UPDATE config SET value = ?2 WHERE key = ?1", "ss", key, value)
                       : sql_exec(sql, err, "INSERT INTO config (key, value) VALUES (?1, ?2)", "ss", key, value);
}

static int config_bytes(struct sql *sql, int64_t *out, struct error *err)
{
    return sql_get_int(sql, out, err, "SELECT coalesce(sum(length(CAST(key AS BLOB)) + length(CAST(value AS BLOB))), 0) FROM config", "");
}

/* The keys of a receiver depend on each other, so they are checked after all have been written. */
static int check_receivers(struct sql *sql, const struct set *in, struct error *err)
{
    for (size_t i = 0; i < in->request->n_config; i++) {
        if (str_prefix(in->request->config[i]->key, RECEIVER_PREFIX)) {
            struct receivers receivers = {.arena = in->arena};
            return receivers_read(sql, &receivers, err) == STATUS_OK ? receivers_complete(&receivers, err) : (int)err->code;
        }
    }
    return STATUS_OK;
}

static int guard_backup_keys(struct sql *sql, const struct set *in, const json_t *before, const char *only_target, struct error *err)
{
    json_auto_t *after = read_global(sql, err);
    const struct backup_keys_change change = {before, after, in->request->forgetting_target, in->request->abandoned_target, only_target, in->arena};
    return after != NULL ? backup_keys_guard(sql, &change, err) : (int)err->code;
}

/* The server writes these rows itself, so a client that replaces the configuration need not know them. */
static bool survives_replacement(const char *key)
{
    return server__is_marker(key) || str_prefix(key, RETIRED_KEYS_PREFIX);
}

static int set_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct set *in = ud;
    int64_t before = 0, after = 0, login_seconds = 0;
    const char *only_target = NULL;
    json_t *now = read_global(sql, err);
    if (now == NULL) {
        return err->code;
    }
    int status = check_etag(in, now, err);
    status = status == STATUS_OK ? config_bytes(sql, &before, err) : status;
    status = status == STATUS_OK ? login_lifetime_read(sql, &login_seconds, err) : status;
    status = status == STATUS_OK ? target_find_only(sql, in->arena, &only_target, err) : status;
    for (size_t i = 0; i < in->request->n_config && status == STATUS_OK; i++) {
        status = set_one(sql, now, in->request->config[i]->key, in->request->config[i]->value, in->request->replace, err);
    }
    const char *key;
    json_t *value;
    json_object_foreach(now, key, value) {
        if (status == STATUS_OK && in->request->replace && !survives_replacement(key) && !is_named(in->request, key)) {
            status = set_one(sql, now, key, "", false, err);
        }
    }
    status = status == STATUS_OK ? guard_backup_keys(sql, in, now, only_target, err) : status;
    json_decref(now);
    status = status == STATUS_OK ? check_receivers(sql, in, err) : status;
    status = status == STATUS_OK ? login_lifetime_apply(sql, login_seconds, err) : status;
    status = status == STATUS_OK ? config_bytes(sql, &after, err) : status;
    return status == STATUS_OK && after > CONFIG_BYTES_MAX && after > before /* older versions took more; it may get less */
               ? error_invalid(err, "config", "The server's configuration would be longer than %d bytes", CONFIG_BYTES_MAX) : status;
}

static bool is_stored(const Covey__Internal__V1__SetConfigRequest__ConfigEntry *entry)
{
    const struct view *view = view_get();
    const char *value = view_config(view, entry->key);
    bool stored = value != NULL && strcmp(value, entry->value) == 0;
    view_unref(view);
    return stored;
}

/* Checks again, since the request may come from anybody who may change configuration; hashes what is hidden. */
static int check_request(Covey__Internal__V1__SetConfigRequest *request, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < request->n_config; i++) {
        Covey__Internal__V1__SetConfigRequest__ConfigEntry *entry = request->config[i];
        const struct config_key *key = config_key_find(entry->key);
        struct error reason = ERROR_INIT;
        if (key == NULL || key->local) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "cannot set '%s' to '%s': unknown key", entry->key, entry->value);
        }
        const bool activates = server_key_was_ignored(key->name) && !request->replace;
        if ((!is_stored(entry) || activates) && config_key_check(key, entry->value, &reason) != STATUS_OK) {
            return config_key_refuse(key, entry->value, reason.text, err);
        }
        if (key->hashed && entry->value[0] != '\0') {
            char *hash = password_hash(entry->value);
            entry->value = arena_strdup(arena, hash);
            free(hash);
        }
    }
    return STATUS_OK;
}

static void config_set(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct set *set = ud;
    events_lifecycle("config-updated", "/1.0", "", rpc_caller(call), NULL, str_empty(set->request->location) ? NULL : set->request->location);
}

static int set_config(struct rpc_call *call, const Covey__Internal__V1__SetConfigRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__SetConfigRequest *copy = (Covey__Internal__V1__SetConfigRequest *)codec_copy(&request->base, arena);
    int status = check_request(copy, arena, err);
    struct set set = {.request = copy, .arena = arena};
    static const struct change_kind change = {.step = "config", .write = set_write, .tell = config_set, .then = view_propagated, .then_blocks = true};
    return status == STATUS_OK ? change_start(call, &change, &set, sizeof set, err) : status;
}

static int locate_operation(struct rpc_call *call, const Covey__Internal__V1__LocateOperationRequest *request, Covey__Internal__V1__LocateOperationResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__LocateOperationResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__locate_operation_response__init(out);
    int status = op_locate(request->id, &out->member, &out->project, rpc_arena(call), err);
    out->is_bulk = op_has_bulk_streams(request->id);
    *response = status == STATUS_OK ? out : NULL;
    return status;
}

static char *copy_of(const struct view *view, const char *key, struct arena *arena)
{
    const char *value = view_config(view, key);
    return arena_strdup(arena, value != NULL ? value : "");
}

static int get_browser_access(struct rpc_call *call, const Covey__V1__Empty *request, Covey__Internal__V1__BrowserAccess **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__BrowserAccess *out = arena_alloc(arena, sizeof *out);
    const struct view *view = view_get();
    bool credentials = false;
    covey__internal__v1__browser_access__init(out);
    out->origin = copy_of(view, "core.https_allowed_origin", arena);
    out->methods = copy_of(view, "core.https_allowed_methods", arena);
    out->headers = copy_of(view, "core.https_allowed_headers", arena);
    out->credentials = parse_bool(copy_of(view, "core.https_allowed_credentials", arena), &credentials) == 0 && credentials;
    out->challenge = (char **)bearer_challenge(arena);
    while (out->challenge[out->n_challenge] != NULL) {
        out->n_challenge++;
    }
    view_unref(view);
    *response = out;
    return STATUS_OK;
}

/* The dispatcher has refused untrusted callers already. */
static int check_trust(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    return STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Control, CheckTrust, check_trust),
    RPC_METHOD(Internal_Control, GetBrowserAccess, get_browser_access),
    RPC_METHOD(Internal_Control, SetConfig, set_config),
    RPC_METHOD(Internal_Control, LocateOperation, locate_operation),
};

void control__bind(void)
{
    rpc_bind("covey.internal.v1.Control", bindings, sizeof bindings / sizeof *bindings, NULL);
}
