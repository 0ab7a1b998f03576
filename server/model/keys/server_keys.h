/* Validation of the keys of the server and of cluster members. Thread: any; a time zone is read from its file. */
#ifndef COVEY_SERVER_MODEL_SERVER_KEYS_H
#define COVEY_SERVER_MODEL_SERVER_KEYS_H

#include "key_table.h"

enum { DNS_PORT = 53, BGP_PORT = 179 }; /* the defaults of core.dns_address and core.bgp_address */

/* The types of the server keys that a project can override. */
extern const struct value_type server_boolean, server_count, server_compression, server_architecture;

/* The error has only the reason, without the key. Scriptlets are not validated here: see config_key_check(). */
int server_key_check(const char *name, const char *value, struct error *err);
/* Adds a hint to the complete error for a refused key or value. Returns the error's code. */
int server_key_hint(const char *name, const char *value, struct error *err);
/* Sets the reason for a value of a server key that got KEY_BREAKS_RULE. */
int server_key_explain(const struct value_type *type, const char *value, struct error *err);
/* Whether every value of the key is a secret. */
bool server_key_is_secret(const char *name);
/* Whether a released version stored the key without effect. See server/services/config/watch.h. */
bool server_key_was_ignored(const char *name);

int member_key_check(const char *name, const char *value, struct error *err);

#endif
