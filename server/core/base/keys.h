/* The server's configuration keys: lookup, validation and current values. The table is in model/keys/server_keys.c.
 * Thread: any. */
#ifndef COVEY_SERVER_BASE_KEYS_H
#define COVEY_SERVER_BASE_KEYS_H

#include "server/model/address.h"
#include "server/model/expiry.h"
#include "server/model/keys/key_table.h"

const struct config_key *config_key_find(const char *name); /* NULL for an unknown key */
/* Validates a value; the error has only the reason. Blocks while a helper program validates a scriptlet. */
int config_key_check(const struct config_key *key, const char *value, struct error *err);
/* Sets INVALID_ARGUMENT for a value that config_key_check() refused with `reason`. A long value is shortened, so that
 * the reason stays visible. */
int config_key_refuse(const struct config_key *key, const char *value, const char *reason, struct error *err);

/* address_with_port() with the default port of the API. */
int address_canonical(const char *text, char *out, size_t size, struct error *err);

/* The value of a global key in this member's view, or its default. */
int64_t config_int(const char *key);
void config_text(const char *key, char *out, size_t size);
bool config_bool(const char *key);
/* Whether a restore from backups awaits `covey backup confirm`. Schedules and first automatic starts wait for that. */
bool config_restore_unconfirmed(void);

#endif
