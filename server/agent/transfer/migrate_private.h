/* The session of a migration, for migrate.c, migrate_send.c and migrate_receive.c. Only the call that has opened or
 * claimed a session uses it, until that call leaves or ends it. */
#ifndef COVEY_SERVER_AGENT_TRANSFER_MIGRATE_PRIVATE_H
#define COVEY_SERVER_AGENT_TRANSFER_MIGRATE_PRIVATE_H

#include "migrate.h"
#include "rsync.h"
#include "server/lib/migration/offer.h"
#include "server/lib/migration/watch.h"

enum { MIGRATE_CONTROL, MIGRATE_FS, MIGRATE_STREAMS };

struct migration_session {
    struct migration_session *next; /* protected by the transfers lock */
    char *operation, *secrets[MIGRATE_STREAMS];
    struct migration_stream *streams[MIGRATE_STREAMS];
    bool busy; /* a call is using the session; protected by the transfers lock */
    int64_t left_ms;
    struct migration_watch watch;
    struct arena arena; /* holds the offer */
    struct migration_offer offer;
};

/* Adds a session to the table, and blocks until both streams are connected. */
int migrate__open_session(struct host *host, const Covey__Internal__V1__MigrationSession *request,
                          struct migration_session **out, struct error *err);
/* Claims an open, idle session, or returns NULL. */
struct migration_session *migrate__claim_session(struct host *host, const char *operation);
/* Leaves the session for its next call. */
void migrate__leave_session(struct host *host, struct migration_session *session);
/* Removes the session from the table and frees it. */
void migrate__end_session(struct host *host, struct migration_session *session);

/* Replaces the session's offer. A carried volume uses "fs", because the watch is reading "control" by then. */
int migrate__receive_offer(struct migration_session *session, int stream, struct error *err);
/* LXD and Incus use none of rsync's features for the files of a machine, whatever their messages say. */
void migrate__decline_features(struct migration_offer *offer);

/* rsync runs on the stream "fs", with the options of the session's offer. */
struct rsync_lane migrate__lane(const struct migration_session *session);
struct rsync_options migrate__rsync_options(const struct migration_session *session);
int migrate__run_rsync(struct host *host, const struct migration_session *session, struct rsync_job job,
                       struct error *err);

#endif
