/* Migrations to and from other servers. Each session has two streams (server/lib/migration). */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MIGRATE_H
#define COVEY_SERVER_AGENT_TRANSFER_MIGRATE_H

#include "server/agent/system/specs.h"
#include "server/lib/migration/stream.h"

/* These implement the methods in agent.proto, and block. */
/* Refuses a volume with metadata that LXD's protocol cannot carry. */
int migrate__send(struct host *host, const Covey__Internal__V1__SendMigrationRequest *request, struct arena *arena,
                  Covey__Internal__V1__SendMigrationResponse *out, struct error *err);
int migrate__open(struct host *host, const Covey__Internal__V1__MigrationSession *request, struct arena *arena,
                  Covey__Internal__V1__MigrationOffer **out, struct error *err);
int migrate__take(struct host *host, const Covey__Internal__V1__TakeMigrationRequest *request, struct arena *arena,
                  Covey__Internal__V1__TakenMigration **out, struct error *err);
/* Reports success to the sender of a volume that was received with `waits`. */
void migrate__confirm(struct host *host, const char *operation);
int migrate__cancel(struct host *host, const char *operation, struct error *err);

/* Returns a referenced stream of this operation that has the secret, or NULL. */
struct migration_stream *migrate__stream(struct host *host, const char *operation, const char *secret);
bool migrate__has(struct host *host, const char *operation);
/* Ends idle sessions, or all of them at shutdown. The watcher thread calls it about every second. */
void migrate__tick(struct host *host, bool all);

#endif
