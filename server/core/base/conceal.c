/* See conceal.h. */
#include "conceal.h"

#include <string.h>

static bool is_masked(const struct config_key *key, const char *name, const char *value, struct reader reader)
{
    if (key != NULL && key_is_secret(key, value)) {
        const bool is_requested = str_eq(reader.reveal, name) || str_eq(reader.reveal, "*");
        return !reader.may_change || !is_requested || key->secrecy == KEY_WRITE_ONLY;
    }
    return key != NULL && key->secrecy == KEY_PRIVATE && !reader.may_change;
}

struct settings conceal_settings(const struct key_table *table, const struct settings *config, struct reader reader,
                                 struct arena *arena)
{
    struct settings shown = {0};
    for (size_t i = 0; i < config->count; i++) {
        const struct setting *item = &config->items[i];
        const struct config_key *key = key_find(table, NULL, item->key);
        const char *mask = key_is_secret(key, item->value) ? SECRET_MASK : PRIVATE_MASK;
        settings_set(&shown, item->key, is_masked(key, item->key, item->value, reader) ? mask : item->value, arena);
    }
    return shown;
}

static void *conceal_map(void *entries, size_t *count, const ProtobufCMessageDescriptor *entry, struct arena *arena)
{
    struct settings config = {0};
    settings_from_map(&config, entries, *count, arena);
    const struct settings shown = conceal_settings(&instance_keys, &config, (struct reader){0}, arena);
    return settings_to_map(&shown, entry, count, arena);
}

void conceal_snapshot(Covey__V1__InstanceSnapshot *snapshot, struct arena *arena)
{
    snapshot->config = conceal_map((void *)snapshot->config, &snapshot->n_config,
                                   &covey__v1__instance_snapshot__config_entry__descriptor, arena);
    snapshot->expanded_config = conceal_map((void *)snapshot->expanded_config, &snapshot->n_expanded_config,
                                            &covey__v1__instance_snapshot__expanded_config_entry__descriptor, arena);
}

void conceal_server_config(json_t *config, struct reader reader)
{
    const char *name = NULL;
    json_t *value = NULL;
    json_object_foreach(config, name, value)
    {
        const struct config_key *key = key_find(&server_keys, NULL, name);
        const char *text = json_string_value(value);
        if (text == NULL) {
            continue;
        }
        /* The key of a newer member, or a URL in user.*, may be a secret too. */
        const bool is_suspect = key == NULL || (strstr(text, "://") != NULL && strchr(text, '@') != NULL);
        if (is_masked(key, name, text, reader) || (is_suspect && !reader.may_change)) {
            json_object_set_new(config, name, json_true());
        }
    }
}

const char *conceal_resolve(const struct key_table *table, const struct settings *stored, const char *name,
                            const char *value)
{
    const char *secret = str_eq(value, SECRET_MASK) ? settings_get(stored, name) : NULL;
    return secret != NULL && key_is_secret(key_find(table, NULL, name), secret) ? secret : value;
}
