/* See listen_keys.h. */
#include "listen_keys.h"

#include "server.h"
#include "server/core/base/channels.h"
#include "server/core/listener/listener.h"

static bool is_listen_key(const char *key)
{
    return str_eq(key, "core.https_address") || str_eq(key, "core.metrics_address");
}

bool config_corrects_listeners(const ProtobufCMessage *request)
{
    if (request == NULL || request->descriptor != &covey__v1__update_server_request__descriptor) {
        return false;
    }
    const Covey__V1__UpdateServerRequest *update = (const Covey__V1__UpdateServerRequest *)request;
    if (update->update_mask == NULL || update->config == NULL || update->config->n_fields == 0) {
        return false;
    }
    for (size_t i = 0; i < update->config->n_fields; i++) {
        if (!is_listen_key(update->config->fields[i]->key)) {
            return false;
        }
    }
    char core[ADDRESS_MAX];
    char cluster[ADDRESS_MAX];
    listener_get(core, sizeof core, cluster, sizeof cluster); /* empty until the start has opened the listeners */
    return cluster[0] != '\0';
}

static bool differs(const json_t *present, const char *key, const json_t *value)
{
    const json_t *now = json_object_get(present, key);
    return now != NULL ? !json_equal(now, value) : json_string_length(value) > 0;
}

static bool is_kept(const struct config_change *change, const char *key)
{
    return config_change_keeps(change, key) || json_object_get(change->global, key) != NULL ||
           json_object_get(change->local, key) != NULL;
}

/* Clients of LXD send all keys to change one. */
static bool replaces_only_listeners(const struct config_change *change, const json_t *present)
{
    json_t *const named[] = {change->global, change->local};
    const char *key = NULL;
    json_t *value = NULL;
    size_t listeners = 0;
    size_t changed = 0;
    for (size_t i = 0; i < sizeof named / sizeof(void *); i++) {
        json_object_foreach(named[i], key, value)
        {
            const json_t *written = json_object_get(change->written, key);
            const bool is_changed = differs(present, key, written != NULL ? written : value);
            changed += is_changed;
            listeners += is_changed && is_listen_key(key);
        }
    }
    json_object_foreach((json_t *)present, key, value)
    {
        changed += !is_kept(change, key);
        listeners += !is_kept(change, key) && is_listen_key(key);
    }
    return listeners > 0 && listeners == changed;
}

bool server__changes_only_listeners(const struct config_change *change, const json_t *present, bool conditional)
{
    const char *key = NULL;
    json_t *value = NULL;
    if (change->replace) {
        return conditional && replaces_only_listeners(change, present);
    }
    json_object_foreach(change->local, key, value)
    {
        if (!is_listen_key(key)) {
            return false;
        }
    }
    return json_object_size(change->local) > 0 && json_object_size(change->global) == 0;
}
