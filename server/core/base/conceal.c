/* See conceal.h. */
#include "conceal.h"

#include "keys.h"
#include "server/model/keys/server_keys.h"

#include <fnmatch.h>
#include <string.h>

void conceal_peer_secrets(struct settings *config)
{
    for (size_t i = 0; i < config->count; i++) {
        const char *key = config->items[i].key;
        if (fnmatch("bgp.peers.*.password", key, 0) == 0 || fnmatch("peers.*.key", key, 0) == 0) {
            config->items[i].value = "true";
        }
    }
}

static bool is_server_secret(const char *name, const char *value)
{
    const struct config_key *key = config_key_find(name);
    const bool has_password = strchr(value, '@') != NULL && (str_prefix(name, "core.proxy_") || strstr(value, "://"));
    if (str_eq(name, "backups.unconfirmed_restore")) { /* it has the paused BGP peers with their passwords */
        return true;
    }
    /* A key of a newer member is unknown here. */
    return key == NULL || server_key_is_secret(key->name) || fnmatch("*.api.key", name, 0) == 0 ||
           fnmatch("*.private_key", name, 0) == 0 || has_password;
}

void conceal_server_secrets(json_t *config)
{
    const char *name = NULL;
    json_t *value = NULL;
    json_object_foreach(config, name, value)
    {
        if (json_is_string(value) && is_server_secret(name, json_string_value(value))) {
            json_string_set(value, "true");
        }
    }
}
