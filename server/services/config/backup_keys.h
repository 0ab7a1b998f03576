/* Guards the encryption keys and the users of backup targets in the transaction that changes the server's
 * configuration, so that the rules hold for every client and method. */
#ifndef COVEY_SERVER_CONFIG_BACKUP_KEYS_H
#define COVEY_SERVER_CONFIG_BACKUP_KEYS_H

#include "storage/db.h"
#include <jansson.h>

struct backup_keys_change {
    const json_t *before, *after; /* all global keys; `after` is stored already */
    const char *forgetting;       /* the target whose retired keys may be deleted, or "" */
    const char *abandoned;        /* the target that may be removed although it is in use, or "" */
    const char *only_before;      /* see target_find_only() */
    struct arena *arena;
};

/* Inside a write: retires each key that has left an encryption_key. Refuses the removal of a retired key or of a
 * target in use, and a target that would store unencrypted backups without saying so. Keeps the
 * references to targets as target_references.h says. */
int backup_keys_guard(struct sql *sql, const struct backup_keys_change *change, struct error *err);

#endif
