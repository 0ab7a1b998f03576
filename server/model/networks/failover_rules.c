/* See failover_rules.h. */
#include "failover_rules.h"

#include "covey/v1/network_forward.pb-c.h"

const struct value_type failover_value = {VALUE_BOOL, "true or false"};

enum { KEY_NAME_BYTES_MAX = 255 };

static const struct config_key forward_rows[] = {
    FAILOVER_KEY_ROW,
    {"target_address", &any_string, NULL, KEY_LIVE, "The target of all traffic that no port of the forward matches."},
    USER_KEYS,
};
const struct key_table forward_keys = {KEY_ROWS(forward_rows), .name_bytes_max = KEY_NAME_BYTES_MAX};

const char *failover_key_value(const void *config, size_t count)
{
    const Covey__V1__NetworkForward__ConfigEntry *const *entries = config; /* all maps of strings have this layout */
    const char *value = NULL;
    for (size_t i = 0; i < count; i++) {
        value = str_eq(entries[i]->key, FAILOVER_KEY) ? entries[i]->value : value;
    }
    return value;
}

bool failover_is_on(const void *config, size_t count)
{
    const char *value = failover_key_value(config, count);
    bool on = false;
    return value != NULL && parse_bool(value, &on) == 0 && on;
}
