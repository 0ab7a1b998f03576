/* What the checks must remember across restarts: the identities of disks, their SMART counters, and scrubs. The records
 * are one file in the state directory, which is written only when one of them changes. Any thread. */
#ifndef COVEY_SERVER_AGENT_DISKS_RECORDS_H
#define COVEY_SERVER_AGENT_DISKS_RECORDS_H

#include "proto/core/core.h"
#include <jansson.h>

/* Reads the file. A missing or damaged one counts as empty. */
void records_open(const char *state_dir);
/* Returns a copy, or NULL. Never blocks on the disk. */
json_t *record_get(const char *key);
/* Takes `value`, which may be NULL after a failed json_pack(). After a failure the record is in memory only, and the
 * next call tries to write it again. */
int record_put(const char *key, json_t *value, struct error *err);
/* Removes the records that nobody has read or put for a day. Call this only after a check that has seen all disks. */
void records_prune(void);

#endif
