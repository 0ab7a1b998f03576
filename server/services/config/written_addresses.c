/* See written_addresses.h.
 *
 * A written form that differs from the canonical one is a further row of the local configuration, `written:KEY`.
 * It counts only while it means the stored address, because joins and recoveries change
 * addresses without it. */
#include "written_addresses.h"

#include "proto/core/cleanup.h"
#include "server/core/base/channels.h"
#include "server/model/address.h"
#include "server/model/keys/server_keys.h"

#define ROW_FORMAT "written:%s"

static bool is_local_address(const struct config_key *key)
{
    return key->local && key->type->kind == VALUE_ADDRESS;
}

static bool means(const struct config_key *key, const char *written, const char *stored)
{
    char canonical[ADDRESS_MAX];
    const int port = key->port != 0 ? key->port : ADDRESS_PORT;
    return address_with_port(written, port, canonical, sizeof canonical, ERROR_IGNORED) == STATUS_OK &&
           str_eq(canonical, stored);
}

json_t *server__as_written(const json_t *stored)
{
    json_t *shown = json_deep_copy(stored);
    for (size_t i = 0; i < server_keys.count; i++) {
        const struct config_key *key = &server_keys.keys[i];
        const char *value = is_local_address(key) ? json_string_value(json_object_get(stored, key->name)) : NULL;
        if (value == NULL) {
            continue;
        }
        AUTO(free_memory) char *row = xasprintf(ROW_FORMAT, key->name);
        AUTO(free_memory) char *written = local_config_get(the_daemon->local, row);
        if (means(key, written, value)) {
            json_object_set_new(shown, key->name, json_string(written));
        }
    }
    return shown;
}

static int store_one(const struct config_change *change, const char *key, struct error *err)
{
    const char *canonical = json_string_value(json_object_get(change->local, key));
    if (canonical == NULL && !change->replace) {
        return STATUS_OK;
    }
    const char *written = json_string_value(json_object_get(change->written, key));
    const char *wanted = written != NULL && !str_eq(written, canonical) ? written : "";
    AUTO(free_memory) char *row = xasprintf(ROW_FORMAT, key);
    AUTO(free_memory) char *present = local_config_get(the_daemon->local, row);
    if (str_eq(present != NULL ? present : "", wanted)) {
        return STATUS_OK;
    }
    return daemon_set_local_config(the_daemon, row, wanted, err);
}

int server__store_written(const struct config_change *change, struct error *err)
{
    for (size_t i = 0; i < server_keys.count; i++) {
        const struct config_key *key = &server_keys.keys[i];
        if (is_local_address(key) && store_one(change, key->name, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
