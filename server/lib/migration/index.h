/* What comes first on `fs` when both servers know it: a text in JSON, in which the sender tells the settings of the
 * volumes, and an answer to it. */
#ifndef COVEY_SERVER_MIGRATION_INDEX_H
#define COVEY_SERVER_MIGRATION_INDEX_H

#include "covey/internal/v1/agent.pb-c.h"
#include "stream.h"
#include <jansson.h>

/* `settings` NULL: none. `inner`: volumes that lie in the volume (its name here is "") and in its snapshots, as a list for each name; only servers of covey
 * know this part. Waits for the answer. */
int migration_index_send(struct migration_stream *fs, const Covey__Internal__V1__VolumeSettings *settings,
                         Covey__Internal__V1__MigrationSnapshot *const *snapshots, size_t count, const json_t *inner,
                         struct error *err);
/* `refresh`: the answer says that the volume is there already. Caller releases *inner. */
int migration_index_receive(struct migration_stream *fs, bool refresh, struct arena *arena,
                            Covey__Internal__V1__TakenMigration *out, json_t **inner, struct error *err);

#endif
