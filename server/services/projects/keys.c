/* Validates a project's configuration and reads its features. The keys are in model/keys/project_keys.c. Pure. */
#include "projects.h"

#include "server/core/base/keys.h"
#include "server/model/keys/project_keys.h"
#include "server/model/keys/spelling.h"

int projects__check_config(const struct settings *config, struct error *err)
{
    for (size_t i = 0; i < config->count; i++) {
        if (project_key_check(config->items[i].key, config->items[i].value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int projects__check_new(const struct settings *before, const struct settings *after, struct error *err)
{
    for (size_t i = 0; i < after->count; i++) {
        const struct setting *setting = &after->items[i];
        if (!str_eq(setting->value, settings_get(before, setting->key)) &&
            (project_key_check_new(setting->key, setting->value, err) != STATUS_OK ||
             (!config_restore_unconfirmed() &&
              spelling_check_unit(NULL, setting->key, setting->value, err) != STATUS_OK))) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

bool projects__feature(const struct settings *config, const char *key, bool is_default)
{
    const char *value = settings_get(config, key);
    const struct config_key *row = key_find(&project_keys, NULL, key);
    bool on = false;
    if (value != NULL && parse_bool(value, &on) == 0) {
        return on;
    }
    return is_default || (row != NULL && str_eq(row->fallback, "true"));
}
