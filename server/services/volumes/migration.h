/* Migrations with other servers: what operations on instances and on volumes ask of the member that does it
 * (server/agent/transfer/migrate.h). */
#ifndef COVEY_SERVER_VOLUMES_MIGRATION_H
#define COVEY_SERVER_VOLUMES_MIGRATION_H

#include "covey/internal/v1/agent.pb-c.h"
#include "server/core/base/settings.h"
#include "server/core/operations/operations.h"

enum { MIGRATION_OPEN_MS = 60000 };

void migration_make_secrets(struct settings *out, struct arena *arena); /* of "control" and "fs" */
/* Where a migration goes: `push` as the request has it, or a new target with secrets for whoever comes for it. NULL: `push` is not
 * complete. */
Covey__V1__MigrationTarget *migration_target(Covey__V1__MigrationTarget *push, struct settings *secrets,
                                             struct arena *arena, struct error *err);
/* An operation's metadata: clients connect its streams by them. */
char *migration_secrets_text(const struct settings *secrets, struct arena *arena);

/* ---- for runs ---- */
Covey__Internal__V1__MigrationSession *migration_session(struct op *op, const struct settings *secrets);
/* Whoever cancels the operation ends its session on this member. */
void migration_may_be_cancelled(struct op *op, uint64_t member);
/* The sender of what was taken hears of success when the database names it, never before: it may remove what it has. */
void migration_settle(struct op *op, uint64_t member, bool stored);
/* Also one that is on its way there. */
void migration_cancel(uint64_t member, const char *operation);

#endif
