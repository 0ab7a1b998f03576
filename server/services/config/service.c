/* covey.v1.Server on the member that is meant: GET /1.0 and the local half of PUT and PATCH. The global half is the leader's (control.c).
 *
 * An update validates everything, moves the listeners, writes the global keys, then stores the local ones; a failure of the global write moves the
 * listeners back. One update at a time on a member. */
#include "proto/rpc/roles.h"
#include "server/core/base/conceal.h"
#include "server/core/base/keys.h"
#include "listen_keys.h"
#include "proto/core/hint.h"
#include "proto/rpc/response_warnings.h"
#include "retry.h"
#include "server.h"
#include "written_addresses.h"
#include "proto/rpc/account.h"
#include "server/core/base/view.h"

#include "covey/internal/v1/control.pb-c.h"
#include "covey/version.h"
#include "server/core/base/etag.h"
#include "server/core/listener/listener.h"
#include "server/core/base/mask.h"
#include "server/core/base/phase.h"
#include "server/agent/system/resources.h"
#include "server/cluster/noun.h"
#include <netdb.h>
#include <stdlib.h>
#include <string.h>

json_t *server__local_config(void)
{
    json_t *out = json_object();
    for (size_t i = 0; i < server_keys.count; i++) {
        const struct config_key *key = &server_keys.keys[i];
        char *value = key->local ? local_config_get(the_daemon->local, key->name) : NULL;
        if (value != NULL && value[0] != '\0') {
            json_object_set_new(out, key->name, json_string(value));
        }
        free(value);
    }
    return out;
}

static json_t *visible_config(void)
{
    json_t *global = json_object(), *stored = server__local_config(), *local = server__as_written(stored);
    json_decref(stored);
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_config; i++) {
        json_object_set_new(global, view->message->config[i]->key, json_string(view->message->config[i]->value));
    }
    view_unref(view);
    json_t *out = server__visible_config(global, local);
    json_decref(global);
    json_decref(local);
    return out;
}

static int list_versions(struct rpc_call *call, const Covey__V1__ListVersionsRequest *request, Covey__V1__ListVersionsResponse **response, struct error *err, void *ud)
{
    Covey__V1__ListVersionsResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__v1__list_versions_response__init(out);
    out->urls = arena_alloc(rpc_arena(call), sizeof *out->urls);
    out->urls[out->n_urls++] = (char *)"/1.0";
    *response = out;
    return STATUS_OK;
}

static int get_server(struct rpc_call *call, const Covey__V1__GetServerRequest *request, Covey__V1__ServerInfo **response, struct error *err, void *ud)
{
    static char *auth_methods[] = {(char *)"tls", (char *)"oidc"};
    const struct caller *caller = rpc_caller(call);
    struct arena *arena = rpc_arena(call);
    Covey__V1__ServerInfo *out = arena_alloc(arena, sizeof *out);
    covey__v1__server_info__init(out);
    out->api_extensions = (char **)api_extensions(&out->n_api_extensions);
    out->api_status = (char *)"stable";
    out->api_version = (char *)"1.0";
    out->auth_methods = auth_methods;
    const struct view *view = view_get();
    out->n_auth_methods = view_oidc_issuer(view) != NULL ? 2 : 1;
    view_unref(view);
    out->auth = (char *)(caller->class == CALLER_NONE ? "untrusted" : "trusted");
    if (caller->class != CALLER_NONE) {
        out->auth_user_name = (char *)caller_name(caller);
        out->auth_user_method = (char *)caller_method(caller);
        out->environment = server__environment(arena, request->project);
        if (request->with_covey_version) {
            out->environment->covey_version = (char *)COVEY_VERSION;
        }
    }
    if (rpc_views_server(caller)) {
        json_t *config = visible_config();
        if (caller->restricted) { /* the ETag would let a viewer test guesses */
            conceal_server_config(config, (struct reader){0});
        }
        out->etag = server__config_etag(arena, config);
        conceal_server_config(config, (struct reader){!caller->restricted, request->reveal});
        if (server__reads_texts_only(request->client)) {
            server__texts_only(config);
        }
        out->config = server__struct(config, arena);
        json_decref(config);
    }
    *response = out;
    return STATUS_OK;
}

/* ---- update ---- */

/* Value of a local key after the change; stored value in `local`. */
static const char *after(const struct config_change *change, const json_t *local, const char *key)
{
    const json_t *set = json_object_get(change->local, key);
    const char *value = set != NULL ? json_string_value(set) : change->replace ? NULL : json_string_value(json_object_get(local, key));
    return value != NULL ? value : "";
}

static const char *before(const json_t *local, const char *key)
{
    const char *value = json_string_value(json_object_get(local, key));
    return value != NULL ? value : "";
}

/* A host name of a listen address must resolve. */
static int check_resolves(const struct config_change *change, const char *key, const char *address, struct error *err)
{
    const char *written = json_string_value(json_object_get(change->written, key));
    int status = address_resolves(address, err);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "cannot set '%s' to '%s'", key, written != NULL ? written : address);
}

static int check_addresses(const struct config_change *change, const json_t *local, struct error *err)
{
    const char *core = after(change, local, "core.https_address"), *cluster = after(change, local, "cluster.https_address");
    if (daemon_clustered(the_daemon) && strcmp(cluster, before(local, "cluster.https_address")) != 0) {
        error_invalid(err, "config.cluster.https_address", "Changing cluster.https_address is currently not supported");
        return error_hint(err, "stop the daemon, and run \"covey admin cluster set-address\"");
    }
    const char *metrics = after(change, local, "core.metrics_address");
    if (strcmp(metrics, before(local, "core.metrics_address")) != 0 && check_resolves(change, "core.metrics_address", metrics, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = strcmp(cluster, before(local, "cluster.https_address")) != 0 ? check_resolves(change, "cluster.https_address", cluster, err) : STATUS_OK;
    bool moved = strcmp(core, before(local, "core.https_address")) != 0; /* a name that does not resolve any more hinders no other change */
    return status == STATUS_OK && moved ? check_resolves(change, "core.https_address", core, err) : status;
}

static int set_global(struct rpc_call *call, const struct config_change *change, const json_t *local, const char *if_match, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    char location[256];
    Covey__Internal__V1__SetConfigRequest request = COVEY__INTERNAL__V1__SET_CONFIG_REQUEST__INIT;
    const char *name;
    json_t *value;
    request.config = arena_alloc(arena, (json_object_size(change->global) + 1) * sizeof *request.config);
    json_object_foreach(change->global, name, value) {
        Covey__Internal__V1__SetConfigRequest__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__set_config_request__config_entry__init(entry);
        entry->key = (char *)name;
        entry->value = (char *)json_string_value(value);
        request.config[request.n_config++] = entry;
    }
    request.local = arena_alloc(arena, (json_object_size(local) + 1) * sizeof *request.local);
    json_t *shown = server__as_written(local); /* the ETag covers that form */
    json_object_foreach(shown, name, value) {
        Covey__Internal__V1__SetConfigRequest__LocalEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__set_config_request__local_entry__init(entry);
        entry->key = arena_strdup(arena, name);
        entry->value = arena_strdup(arena, json_string_value(value));
        request.local[request.n_local++] = entry;
    }
    json_decref(shown);
    request.keep = arena_alloc(arena, (json_array_size(change->keep) + 1) * sizeof *request.keep);
    for (size_t i = 0; i < json_array_size(change->keep); i++) {
        request.keep[request.n_keep++] = (char *)json_string_value(json_array_get(change->keep, i));
    }
    daemon_location(the_daemon, location, sizeof location);
    request.replace = change->replace;
    request.if_match = (char *)if_match;
    request.location = location;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return err->code;
    }
    ProtobufCMessage *response = NULL;
    struct rpc_options options = {.request_id = rpc_request_id(call), .on_behalf_of = call};
    int status = rpc_unary(self, "covey.internal.v1.Control", "SetConfig", &request.base, &response, arena, &options, err);
    rpc_channel_unref(self);
    return status;
}

/* A member's listen addresses are its own, and a wrong one may be the reason why there is no leader. */
static int announce_listeners(struct rpc_call *call, const struct config_change *change, const json_t *local, const char *if_match, struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = set_global(call, change, local, if_match, &why);
    if (status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN || status == STATUS_DEADLINE_EXCEEDED) {
        rpc_warn(call, "The address was changed on this member, but the cluster's leader did not answer.");
        return STATUS_OK;
    }
    *err = why;
    return status;
}

static int store_local(const struct config_change *change, const json_t *local, struct error *err)
{
    for (size_t i = 0; i < server_keys.count; i++) {
        const char *key = server_keys.keys[i].name;
        if (!server_keys.keys[i].local) {
            continue;
        }
        const char *value = after(change, local, key), *stored = before(local, key);
        if (!str_eq(value, stored) && daemon_set_local_config(the_daemon, key, value, err) != STATUS_OK) {
            return err->code;
        }
        const bool named = change->replace || json_object_get(change->local, key) != NULL;
        if (named && server__sets_again(stored, value, change->replace) &&
            server__mark_local(key, !str_empty(value), err) != STATUS_OK) {
            return err->code;
        }
    }
    return server__store_written(change, err);
}

static int apply(struct rpc_call *call, const struct config_change *change, const char *if_match, bool only_listeners, struct error *err)
{
    const bool early = daemon_phase() == DAEMON_STARTING || daemon_phase() == DAEMON_BLOCKED; /* no service runs yet */
    if (early && !only_listeners) {
        return error_set(err, STATUS_UNAVAILABLE, "LXD daemon setup in progress");
    }
    json_t *local = server__local_config();
    char old_core[300], old_cluster[300];
    const char *core = after(change, local, "core.https_address"), *cluster = after(change, local, "cluster.https_address");
    struct watched_update watched = {0};
    int status = check_addresses(change, local, err);
    if (status == STATUS_OK && !early) {
        status = server__check_watched(change, &watched, err);
    }
    bool moved = status == STATUS_OK && (strcmp(core, before(local, "core.https_address")) != 0 || strcmp(cluster, before(local, "cluster.https_address")) != 0);
    if (moved) {
        listener_get(old_core, sizeof old_core, old_cluster, sizeof old_cluster);
        status = listener_set(core, cluster, err);
        moved = status == STATUS_OK;
    }
    const char *metrics = after(change, local, "core.metrics_address"), *former = before(local, "core.metrics_address");
    bool metrics_moved = status == STATUS_OK && strcmp(metrics, former) != 0;
    status = metrics_moved ? listener_set_metrics(metrics, err) : status;
    const struct own_volumes volumes = {before(local, "storage.images_volume"), before(local, "storage.backups_volume")},
                             wanted = {after(change, local, "storage.images_volume"), after(change, local, "storage.backups_volume")};
    const bool places = !str_eq(volumes.images, wanted.images) || !str_eq(volumes.backups, wanted.backups);
    status = status == STATUS_OK && places ? server__place_own(&volumes, &wanted, err) : status;
    const bool placed = status == STATUS_OK && places;
    if (status == STATUS_OK && !early) {
        status = only_listeners ? announce_listeners(call, change, local, if_match, err) : set_global(call, change, local, if_match, err);
    }
    crash_point("config:global-stored");
    status = status == STATUS_OK ? store_local(change, local, err) : status;
    if (placed && (status == STATUS_OK || server__place_own(&wanted, &volumes, ERROR_IGNORED) == STATUS_OK)) {
        server__own_placed();
    }
    if (status != STATUS_OK && metrics_moved && listener_set_metrics(former, ERROR_IGNORED) != STATUS_OK) {
        log_error("server.listeners", "text=\"metrics are not served at the former address\"");
    }
    if (status != STATUS_OK && moved) {
        struct error undo = ERROR_INIT;
        if (listener_set(old_core, old_cluster, &undo) != STATUS_OK) {
            log_error("server.listeners", "error=\"%s\"", undo.text);
        }
    }
    json_decref(local);
    if (!early) {
        server__notify_watchers(&watched);
        server__review_local_inactive();
    }
    return status;
}

/* The request ID does not record whether the first attempt has also stored the member's own keys, so a retry succeeds
 * only if these have the requested values. `err` has the refusal. */
static int accept_retry(struct rpc_call *call, const struct config_change *change, struct error *err)
{
    json_t *local = server__local_config();
    bool stored = true;
    for (size_t i = 0; i < server_keys.count && stored; i++) {
        const char *key = server_keys.keys[i].name;
        stored = !server_keys.keys[i].local || str_eq(after(change, local, key), before(local, key));
    }
    json_decref(local);
    return stored ? config_accept_retry(call, err) : (int)err->code;
}

static int update_server(struct rpc_call *call, const Covey__V1__UpdateServerRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct config_change change;
    if (!mask_has(request->update_mask, "config")) {
        return STATUS_OK;
    }
    json_t *present = visible_config();
    server__keep_shown(request->config, present);
    int status = config_change_read(request->config, present, request->update_mask == NULL, &change, err);
    json_decref(present);
    status = status == STATUS_OK ? server__update_begin(err) : status;
    if (status == STATUS_OK) {
        json_t *now = visible_config();
        status = etag_check(request->if_match, server__config_etag(rpc_arena(call), now), err); /* the leader looks again at the global keys */
        const bool only_listeners = server__changes_only_listeners(&change, now, !str_empty(request->if_match));
        json_decref(now);
        status = status == STATUS_OK ? apply(call, &change, request->if_match, only_listeners, err) : accept_retry(call, &change, err);
        server__update_end();
    }
    config_change_clear(&change);
    return status;
}

static int get_resources(struct rpc_call *call, const Covey__V1__GetResourcesRequest *request, Covey__V1__Resources **response, struct error *err, void *ud)
{
    json_t *found = host_resources("");
    *response = (Covey__V1__Resources *)codec_from_json(&covey__v1__resources__descriptor, found, rpc_arena(call), err);
    json_decref(found);
    return *response != NULL ? STATUS_OK : err->code;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Server, ListVersions, list_versions),
    RPC_METHOD(Api_Server, GetServer, get_server),
    RPC_METHOD(Api_Server, UpdateServer, update_server),
    RPC_METHOD(Api_Server, GetResources, get_resources),
    RPC_METHOD(Api_Server, GetConfigurationMetadata, server__get_key_metadata),
};

static void bind_methods(struct daemon *daemon)
{
    rpc_bind("covey.v1.Server", bindings, sizeof bindings / sizeof *bindings, NULL);
    control__bind();
    server__watch_bind();
    server__inactive_bind();
}

static void start_serving(struct daemon *daemon)
{
    server__own_volumes_ready(daemon);
    server__watch_ready();
    server__review_local_inactive();
}

/* BGP and the name server must run on a blocked member too. */
static void start_waiting(struct daemon *daemon)
{
    server__watch_ready();
}

const struct noun config_noun = {.bind = bind_methods, .ready = start_serving, .blocked = start_waiting};
