/* Lookup and validation of the server's keys. See keys.h. */
#include "keys.h"

#include "server/helpers/scriptlet/runner.h"
#include "server/model/keys/server_keys.h"
#include <string.h>

const struct config_key *config_key_find(const char *name)
{
    return key_find(&server_keys, NULL, name);
}

int config_key_check(const struct config_key *key, const char *value, struct error *err)
{
    if (key->type->kind == VALUE_SCRIPTLET && !str_empty(value)) {
        return scriptlet_check(value, err);
    }
    return server_key_check(key->name, value, err);
}

int config_key_refuse(const struct config_key *key, const char *value, const char *reason, struct error *err)
{
    enum { SHOWN_BYTES_MAX = 400 };
    size_t shown = strnlen(value, SHOWN_BYTES_MAX + 1);
    bool cut = shown > SHOWN_BYTES_MAX;
    /* Do not cut inside a UTF-8 character. */
    while (cut && shown > 0 && ((unsigned char)value[--shown] & 0xc0) == 0x80) {
    }
    const bool has_login = strstr(value, "://") != NULL && strchr(value, '@') != NULL; /* a URL with a password */
    const bool secret = key_is_secret(key, value) || has_login;
    const char *format = key->later ? "Cannot set \"%s\" to \"%.*s%s\": %s" : "cannot set '%s' to '%.*s%s': %s";
    return error_set(err, STATUS_INVALID_ARGUMENT, format, key->name, secret ? 0 : (int)shown, value,
                     secret || cut ? "..." : "", reason);
}

int address_canonical(const char *text, char *out, size_t size, struct error *err)
{
    return address_with_port(text, ADDRESS_PORT, out, size, err);
}
