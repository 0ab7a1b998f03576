/* The role database-client, which keeps a member out of the database. role_clients.c plans the changes of roles. */
#ifndef COVEY_SERVER_CLUSTER_DATABASE_CLIENTS_H
#define COVEY_SERVER_CLUSTER_DATABASE_CLIENTS_H

#include "server/core/base/daemon.h"

enum { VOTERS_WITH_RESERVE = 3 }; /* the fewest voters that survive the loss of one */

/* According to the view. Thread: any. */
bool member_is_database_client(uint64_t id);

/* ---- inside a transaction ---- */

/* Counts the members that may hold the database, without the member `except`, which may be 0. */
int database_clients_count_others(struct sql *sql, uint64_t except, int64_t *count, struct error *err);
/* Checks that the member can get the role. Sets *warning, in `arena`, if that costs the quorum its reserve. */
int database_clients_admit(struct sql *sql, uint64_t member, struct arena *arena, const char **warning,
                           struct error *err);
/* Refuses to remove the last member that may hold the database. */
int database_clients_check_removal(struct sql *sql, uint64_t member, struct error *err);

#endif
