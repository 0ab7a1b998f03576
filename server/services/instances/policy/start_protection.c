/* See start_protection.h. */
#include "start_protection.h"

#include "proto/core/hint.h"
#include "server/model/keys/key_table.h"

bool start_protection_is_on(const struct settings *config)
{
    return key_bool(&instance_keys, START_PROTECTION_KEY, settings_get(config, START_PROTECTION_KEY));
}

int start_protection_check(const struct settings *config, struct error *err)
{
    if (!start_protection_is_on(config)) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_PROTECTED, STATUS_FAILED_PRECONDITION, "Instance is protected from being started");
    return error_hint(err, "unset " START_PROTECTION_KEY " first");
}
