/* See started_keys.h. */
#include "started_keys.h"

#include <string.h>

int instance_store_started_keys(struct sql *sql, int64_t id, const Covey__Internal__V1__StartInstanceResponse *started,
                                struct error *err)
{
    for (size_t i = 0; i < started->n_volatile_; i++) {
        const char *key = started->volatile_[i]->key, *value = started->volatile_[i]->value;
        if (str_prefix(key, "volatile.") && strlen(key) <= SETTING_KEY_MAX && strlen(value) <= SETTING_VALUE_MAX &&
            config_put(sql, id, key, value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
