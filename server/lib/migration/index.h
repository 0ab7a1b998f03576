/* The first exchange on `fs`, if both servers support it: the sender's JSON text with the settings of the volumes, and
 * the receiver's answer. */
#ifndef COVEY_SERVER_MIGRATION_INDEX_H
#define COVEY_SERVER_MIGRATION_INDEX_H

#include "covey/internal/v1/agent.pb-c.h"
#include "stream.h"
#include <jansson.h>

/* Sends the index and waits for the answer. `settings` may be NULL. `inner` maps "" (the volume) and each snapshot's
 * name to the list of subvolumes inside it; only covey reads this part. */
int migration_index_send(struct migration_stream *fs, const Covey__Internal__V1__VolumeSettings *settings,
                         Covey__Internal__V1__MigrationSnapshot *const *snapshots, size_t count, const json_t *inner,
                         struct error *err);
/* With `refresh`, the answer says that the volume already exists. The caller releases *inner. */
int migration_index_receive(struct migration_stream *fs, bool refresh, struct arena *arena,
                            Covey__Internal__V1__TakenMigration *out, json_t **inner, struct error *err);

#endif
