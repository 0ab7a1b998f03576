/* Migrations to and from other servers on this member: sessions of two streams each (server/lib/migration), and the volumes
 * that travel on them. */
#ifndef COVEY_SERVER_HOST_MIGRATE_H
#define COVEY_SERVER_HOST_MIGRATE_H

#include "server/agent/system/specs.h"
#include "server/lib/migration/stream.h"

/* What the agent is asked (agent.proto); they block. */
int migrate__send(struct host *host, const Covey__Internal__V1__SendMigrationRequest *request, struct error *err);
int migrate__open(struct host *host, const Covey__Internal__V1__MigrationSession *request, struct arena *arena,
                  Covey__Internal__V1__MigrationOffer **out, struct error *err);
int migrate__take(struct host *host, const Covey__Internal__V1__TakeMigrationRequest *request, struct arena *arena,
                  Covey__Internal__V1__TakenMigration **out, struct error *err);
/* Of a volume that was taken and waits for it. */
void migrate__confirm(struct host *host, const char *operation);
int migrate__cancel(struct host *host, const char *operation, struct error *err);

/* The stream of this operation's session that has the secret, with a reference; NULL: none. */
struct migration_stream *migrate__stream(struct host *host, const char *operation, const char *secret);
bool migrate__has(struct host *host, const char *operation);
/* About every second, on the watcher thread: ends sessions that nobody goes on with (all of them at the end). */
void migrate__tick(struct host *host, bool all);

#endif
