/* Guards the encryption keys of backup targets in the transaction that changes the server's configuration, so that the
 * rules hold for every client and method. */
#ifndef COVEY_SERVER_CONFIG_BACKUP_KEYS_H
#define COVEY_SERVER_CONFIG_BACKUP_KEYS_H

#include "storage/db.h"
#include <jansson.h>

/* The key with which an object uses a target. SetConfig may remove a target in use if `keep` names this key. */
#define TARGET_USERS_KEY "backups.target"

struct backup_keys_change {
    const json_t *before, *after; /* all global keys; `after` is stored already */
    const char *forgetting;       /* the target whose retired keys may be deleted, or "" */
    bool keeps_users;             /* a target may be removed although it is in use */
    struct arena *arena;
};

/* Inside a write: retires each key that has left an encryption_key. Refuses the removal of a retired key or of a
 * target in use, and a target that would store unencrypted backups without saying so. */
int backup_keys_guard(struct sql *sql, const struct backup_keys_change *change, struct error *err);

#endif
