/* The keys and device options of current LXD and Incus versions that covey does not support, with its alternatives.
 * Their refusal must not look like that of a typing error. A key that covey's own table accepts is never refused here.
 * `variant` is the driver, network type or NIC type, or NULL if that is not known. Pure. */
#ifndef COVEY_SERVER_MODEL_PEER_KEYS_H
#define COVEY_SERVER_MODEL_PEER_KEYS_H

#include "key_table.h"

/* For such a key, replaces the error's text by one that says so, and returns true. The error keeps its field. */
bool peer_key_refuse(const struct key_table *table, const char *variant, const char *name, struct error *err);
/* The same as a hint, for errors whose text clients may match. Returns the error's code. */
int peer_key_hint(const struct key_table *table, const char *variant, const char *name, struct error *err);
/* Refuses such a key without other validation. As in the tables' own checks, a key that covey knows may be false. */
int peer_key_check(const struct key_table *table, const char *variant, const char *name, const char *value,
                   struct error *err);

#endif
