/* Masks the configuration values that a caller is not shown, according to the `secrecy` of the key tables. Pure. */
#ifndef COVEY_SERVER_CORE_BASE_CONCEAL_H
#define COVEY_SERVER_CORE_BASE_CONCEAL_H

#include "covey/v1/instance.pb-c.h"
#include "server/model/keys/key_table.h"
#include "settings.h"

#include <jansson.h>

/* Stands for a value of a KEY_PRIVATE key. */
#define PRIVATE_MASK "(hidden)"

struct reader {
    bool may_change;    /* the object; everyone else is a viewer */
    const char *reveal; /* the key that the request names, or "*" for all; may be NULL */
};

/* Returns `config` with masks. It stays unchanged, and the result borrows from it. */
struct settings conceal_settings(const struct key_table *table, const struct settings *config, struct reader reader,
                                 struct arena *arena);
/* For a viewer. Replaces the snapshot's maps, whose entries stay unchanged. */
void conceal_snapshot(Covey__V1__InstanceSnapshot *snapshot, struct arena *arena);
/* For the server's configuration, as an object, in which the mask is the boolean true. */
void conceal_server_config(json_t *config, struct reader reader);

/* The value that an update means: the stored secret if `value` is its mask, and otherwise `value`. */
const char *conceal_resolve(const struct key_table *table, const struct settings *stored, const char *name,
                            const char *value);

#endif
